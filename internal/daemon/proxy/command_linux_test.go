package proxy

import (
	"errors"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore/check"
)

func TestWhatTheExitCodeOfACheckSays(t *testing.T) {
	if err := commandError(new(ipc.CheckEnded)); err != nil {
		t.Error(err)
	}
	for code, want := range map[int]struct{ answered, full bool }{1: {}, 10: {}, 100: {true, false}, 101: {true, true}, 102: {}} {
		err := commandError(&ipc.CheckEnded{Error: "exit status 101", ExitCode: code}) // the text decides nothing
		if err == nil || errors.As(err, new(*check.Unwell)) != want.answered || errors.Is(err, check.ErrFull) != want.full {
			t.Errorf("exit code %d gives %v, want %+v", code, err, want)
		}
	}
}
