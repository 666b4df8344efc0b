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

func TestEachEngineHasItsOwnFileInTheDefaultStateDirectory(t *testing.T) {
	const usual, podman = "tandem-traefik", "/run/podman/podman.sock"
	t.Setenv(statefile.DirVariable, "/named")
	if got := staticFileName(podman); got != usual {
		t.Errorf("in a named directory, the file is %s", got)
	}
	os.Unsetenv(statefile.DirVariable)
	if got := staticFileName("/var/run/docker.sock"); got != usual {
		t.Errorf("for Docker's own socket, the file is %s", got)
	}
	if a, b := staticFileName(podman), staticFileName("/run/user/0/docker.sock"); a == b || a == usual {
		t.Errorf("two other engines have the files %s and %s", a, b)
	}
}
