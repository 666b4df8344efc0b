package proxy

import (
	"errors"
	"fmt"
	"os/exec"
	"testing"

	"github.com/tandem-lb/tandem/lbcore/check"
)

func TestWhatTheExitCodeOfACheckSays(t *testing.T) {
	if err := commandError(""); err != nil {
		t.Error(err)
	}
	for code, want := range map[int]struct{ answered, full bool }{1: {}, 10: {}, 100: {true, false}, 101: {true, true}, 102: {}} {
		ended := exec.Command("sh", "-c", fmt.Sprint("exit ", code)).Run()
		for _, output := range []string{"", ": exit status 101: its output"} {
			err := commandError(fmt.Sprint(ended, output))
			if err == nil || errors.As(err, new(*check.Unwell)) != want.answered || errors.Is(err, check.ErrFull) != want.full {
				t.Errorf("exit code %d gives %v, want %+v", code, err, want)
			}
		}
	}
}
