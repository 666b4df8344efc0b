package accepted

import (
	"bytes"
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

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
// The caller syncs the directory.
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
	return next.Rename()
}

// filesPerWriter is the number of files that justifies another goroutine, of at most maxWriters.
const filesPerWriter, maxWriters = 16, 16

// changeAll calls change for each path, and then syncs their directories. Each file waits for the disk, so many of them
// are changed side by side, and share the waits.
func changeAll(paths []string, change func(path string) error) error {
	shares := slices.Collect(slices.Chunk(paths, max(filesPerWriter, len(paths)/maxWriters+1)))
	errs := make([]error, len(shares))
	var writers sync.WaitGroup
	for i, share := range shares {
		work := func() {
			for _, path := range share {
				if errs[i] = change(path); errs[i] != nil {
					return
				}
			}
		}
		if i == len(shares)-1 {
			work()
		} else {
			writers.Go(work)
		}
	}
	writers.Wait()
	synced := map[string]bool{}
	for _, path := range paths {
		if dir := filepath.Dir(path); !synced[dir] && exists(dir) {
			synced[dir], errs = true, append(errs, statefile.SyncDir(dir))
		}
	}
	return cmp.Or(errs...)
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
