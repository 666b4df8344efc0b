// Package statefile stores files atomically: after a kill or a power cut at any moment, a file has either its old
// content or its new one.
//
// [Replace] writes a new file and renames it. [Write] and [Read] are for a process that may not create files, and only
// has an open one.
package statefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Replace makes data the content of the file at path.
func Replace(path string, data []byte, perm fs.FileMode) error {
	d, err := NewDraft(path, data, func(f *os.File) error { return f.Chmod(perm) })
	if err != nil {
		return err
	}
	defer d.Discard()
	return d.Commit()
}

// Draft is the next content of a file, in a temporary file beside it. It can be checked before it takes effect.
type Draft struct {
	Path   string // of the temporary file
	target string
}

// NewDraft writes data beside target. setup gives the new file its mode and owner; until then only its owner may read it.
func NewDraft(target string, data []byte, setup func(*os.File) error) (Draft, error) {
	f, err := os.CreateTemp(filepath.Dir(target), "."+filepath.Base(target)+".*.new")
	if err != nil {
		return Draft{}, err
	}
	d := Draft{f.Name(), target}
	if err = setup(f); err == nil {
		_, err = f.Write(data)
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		d.Discard()
		return Draft{}, err
	}
	return d, nil
}

// Commit puts the draft in the place of its target, and waits until that is on the disk.
func (d Draft) Commit() error {
	if err := d.Rename(); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(d.target))
}

// Rename is Commit for one of many files in a directory. After the last one, the caller calls [SyncDir].
func (d Draft) Rename() error { return os.Rename(d.Path, d.target) }

// SyncDir waits until the names in a directory are on the disk.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Discard removes the draft. After Commit it does nothing.
func (d Draft) Discard() { os.Remove(d.Path) }
