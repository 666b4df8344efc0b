package control

import (
	"context"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// A keeper outlives its control processes, and may still run a command of an earlier one.
func TestCommandsOfTwoControlProcessesDiffer(t *testing.T) {
	ours, theirs, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	conn, err := ipc.New(ours)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	unheard, cancel := context.WithCancel(t.Context())
	cancel()
	ids := make(map[uint64]bool)
	for range 2 {
		o := keeperCommands{keeper: conn, waiting: make(map[uint64]chan *ipc.Outcome)}
		_, _ = o.run(unheard, func(id uint64) ipc.Message {
			ids[id] = true
			return &ipc.Maintain{ID: id, On: true}
		})
	}
	if len(ids) != 2 || ids[0] {
		t.Errorf("the first orders of both have the numbers %v; want two, and not 0", ids)
	}
}
