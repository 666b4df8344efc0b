package accepted

import (
	"bytes"
	"io/fs"
	"os"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

func isPublic(info fs.FileInfo) bool { return info.Mode()&0o004 != 0 }

func readFile(path string) (File, error) {
	info, err := os.Stat(path)
	if err != nil {
		return File{}, err
	}
	data, err := os.ReadFile(path)
	return File{data, isPublic(info)}, err
}

// write gives a file these contents, unless it has them and is as private as they are. See [prepare] for like.
func write(path string, f File, like string) error {
	if old, err := readFile(path); err == nil && bytes.Equal(old.Data, f.Data) && (f.Public || !old.Public) {
		return nil
	}
	next, err := prepare(path, f, like)
	if err != nil {
		return err
	}
	defer wrote()
	defer next.Discard()
	return next.Commit()
}

// prepare writes the next contents of a file beside it. They get the mode and the group of the file at like, if there
// is one. Private contents never become public.
func prepare(path string, f File, like string) (statefile.Draft, error) {
	return statefile.NewDraft(path, f.Data, func(next *os.File) error {
		mode := fs.FileMode(0o644)
		if info, err := os.Stat(like); err == nil {
			if mode = info.Mode().Perm(); keepGroup(next, info) != nil {
				mode &^= 0o070
			}
		} else if !f.Public {
			mode = 0o600
		}
		if !f.Public {
			mode &^= 0o007
		}
		return next.Chmod(mode | 0o400)
	})
}
