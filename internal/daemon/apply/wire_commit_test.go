package apply

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
)

func TestACommitHasTimeToWriteThousandsOfFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		command, applier := net.Pipe()
		defer command.Close()
		go func() {
			readMessage(applier, new(rollout.Request))
			time.Sleep(2 * shortCall)
			writeMessage(applier, rollout.Response{})
		}()
		if err := exchange(command, rollout.Request{Op: rollout.OpCommit}, new(rollout.Response)); err != nil {
			t.Error(err)
		}
	})
}
