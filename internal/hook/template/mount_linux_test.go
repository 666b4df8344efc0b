package template

import (
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestATargetThatIsMountedByItselfIsRefusedWithTheRemedy(t *testing.T) {
	testenv.NeedRoot(t, "mount")
	runtime.LockOSThread() // never unlocked, so the thread and its mounts end with the test
	if err := syscall.Unshare(syscall.CLONE_NEWNS); err != nil {
		testenv.Missing(t, "a mount namespace: %v", err)
	}
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""); err != nil {
		testenv.Missing(t, "private mounts: %v", err)
	}
	b := newFixture(t)
	b.write("a.cfg", "")
	b.write("host.cfg", "old")
	if err := syscall.Mount(filepath.Join(b.dir, "host.cfg"), b.job.Target, "", syscall.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	defer syscall.Unmount(b.job.Target, 0)

	for _, b.job.Keep = range []int{0, 2} { // the rename fails, or the link before it
		if _, err := b.job.Apply(t.Context(), web("x")); err == nil || !strings.Contains(err.Error(), "mount its folder") {
			t.Errorf("keep = %d: the error is %v", b.job.Keep, err)
		}
	}
	b.want("a.cfg=old", "host.cfg=old")
}
