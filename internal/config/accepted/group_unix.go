//go:build unix

package accepted

import (
	"io/fs"
	"os"
	"syscall"
)

// keepGroup gives f the group of another file.
func keepGroup(f *os.File, of fs.FileInfo) error {
	return f.Chown(-1, int(of.Sys().(*syscall.Stat_t).Gid))
}
