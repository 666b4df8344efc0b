package testenv

import (
	"os"

	"golang.org/x/sys/unix"
)

// NeedCapability ends a test whose process lacks a capability, as root does in a container.
func NeedCapability(t T, capability int, name string) {
	t.Helper()
	var sets [2]unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0]); err != nil {
		t.Fatal(err)
	}
	if sets[capability/32].Effective&(1<<(capability%32)) == 0 {
		NeedRoot(t, "have "+name)
		Missing(t, "the capability %s: docker run --cap-add %[1]s", name)
	}
}

// NeedBirthTimes ends a test if the file system of temporary files does not say when a file was made.
func NeedBirthTimes(t T) {
	t.Helper()
	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, os.TempDir(), 0, unix.STATX_BTIME, &stat); err != nil || stat.Mask&unix.STATX_BTIME == 0 {
		Missing(t, "a file system that says when a file was made: set TMPDIR to a folder on ext4")
	}
}
