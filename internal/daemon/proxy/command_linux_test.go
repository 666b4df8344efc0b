package proxy

import (
	"errors"
	"fmt"
	"os/exec"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore/check"
)

func TestWhatTheExitCodeOfACheckSays(t *testing.T) {
	if err := commandError(new(ipc.CheckEnded)); err != nil {
		t.Error(err)
	}
	for code, want := range map[int]struct{ answered, full bool }{1: {}, 10: {}, 100: {true, false}, 101: {true, true}, 102: {}} {
		ended := exec.Command("sh", "-c", fmt.Sprint("exit ", code)).Run()
		for _, r := range []ipc.CheckEnded{
			{Error: "any text", ExitCode: code},
			{Error: ended.Error()}, // as from the runner of release 1.0
			{Error: ended.Error() + ": exit status 101: its output"},
		} {
			err := commandError(&r)
			if err == nil || errors.As(err, new(*check.Unwell)) != want.answered || errors.Is(err, check.ErrFull) != want.full {
				t.Errorf("%+v gives %v, want %+v", r, err, want)
			}
		}
	}
}
