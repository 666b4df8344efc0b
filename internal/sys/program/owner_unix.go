//go:build unix

package program

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Replaceable reports whether another user than root could change the file at an absolute path.
func Replaceable(path string) bool {
	target, err := filepath.EvalSymlinks(path)
	return err == nil && (openOnTheWay(path) || openOnTheWay(target))
}

func openOnTheWay(path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	owner := info.Sys().(*syscall.Stat_t)
	writable := info.Mode()&0o002 != 0 || info.Mode()&0o020 != 0 && owner.Gid != 0
	sticky := info.IsDir() && info.Mode()&fs.ModeSticky != 0
	if owner.Uid != 0 || writable && !sticky {
		return true
	}
	parent := filepath.Dir(path)
	return parent != path && openOnTheWay(parent)
}
