package agent

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

func TestTheDefaultStateDirectoryIsUsedOnlyByItsOwner(t *testing.T) {
	log, own := slog.New(slog.DiscardHandler), filepath.Join(t.TempDir(), "agent")
	foreign := "/"
	if dir := t.TempDir(); os.Chown(dir, os.Geteuid()+1, -1) == nil {
		foreign = dir
	} else if os.Geteuid() == 0 { // in a user namespace, which has no second user
		foreign = "/proc/tandem"
	}
	for _, named := range []string{"", "/named"} {
		t.Setenv(statefile.DirVariable, named)
		if got := FindStateDir(own, log); got != named {
			t.Errorf("the variable says %q, and the directory is %q", named, got)
		}
	}
	os.Unsetenv(statefile.DirVariable)
	for byDefault, want := range map[string]string{own: own, foreign: "", "/proc/tandem": ""} {
		if got := FindStateDir(byDefault, log); got != want {
			t.Errorf("the default is %s, and the directory %q", byDefault, got)
		}
	}
}
