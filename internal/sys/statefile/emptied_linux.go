package statefile

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Emptied reports whether f is empty although it was modified after its creation. That tells a file which has lost its
// content from one that never had any. It is false on a file system that does not record when files were created.
func Emptied(f *os.File) bool {
	const want = unix.STATX_SIZE | unix.STATX_BTIME | unix.STATX_MTIME
	var st unix.Statx_t
	if unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, want, &st) != nil || st.Mask&want != want {
		return false
	}
	return st.Size == 0 && time.Unix(st.Mtime.Sec, int64(st.Mtime.Nsec)).After(time.Unix(st.Btime.Sec, int64(st.Btime.Nsec)))
}
