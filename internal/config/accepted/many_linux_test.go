package accepted

import (
	"fmt"
	"os"
	"syscall"
	"testing"
)

func TestManyFilesAreReplacedSideBySide(t *testing.T) {
	d := newDesk(t)
	var names []string
	for i := range 3 * filesPerWriter {
		names = append(names, fmt.Sprintf("sites%d/%d.toml", i%2, i))
	}
	d.commit(d.version("v1\n", names...))
	d.commit(d.version("v2\n", names...))
	for _, name := range names {
		if data, err := os.ReadFile(d.path(name)); string(data) != "v2\n" {
			t.Errorf("%s has %q: %v", name, data, err)
		}
	}
}

func TestAPipeInTheDraftDoesNotHoldUpAVersion(t *testing.T) {
	d := newDesk(t)
	d.must(syscall.Mkfifo(d.path("a.html"), 0o600))
	d.commit(d.version("v1\n", "a.html"))
	if got := d.read(Only); got != "v1\n" {
		t.Errorf("a start reads %q", got)
	}
}

// A socket stands for a folder that this user may not read, or one on a file system without fsync.
func TestAFolderThatCannotBeSyncedDoesNotHoldUpTheDraft(t *testing.T) {
	d := newDesk(t)
	d.commit(d.version("v1\n", "pages/a.html"))
	d.must(os.RemoveAll(d.path("pages")))
	d.must(syscall.Mknod(d.path("pages"), syscall.S_IFSOCK|0o600, 0))
	d.commit(d.version("v2\n", "pages/a.html", "pages/b.html"))
	if data, err := os.ReadFile(d.home); string(data) != "v2\n" {
		t.Errorf("the configuration has %q: %v", data, err)
	}
}
