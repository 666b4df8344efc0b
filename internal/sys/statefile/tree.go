package statefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// MakeDir makes a directory and its parents with this mode, whatever the umask, and waits until they are on the disk.
func MakeDir(dir string, mode fs.FileMode) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := MakeDir(filepath.Dir(dir), mode); err != nil {
		return err
	}
	if err := os.Mkdir(dir, mode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(os.Chmod(dir, mode), SyncDir(filepath.Dir(dir)))
}

// RemoveOthers removes the files of a directory that have none of these names.
func RemoveOthers(dir string, names []string) error {
	entries, err := os.ReadDir(dir)
	names = slices.Sorted(slices.Values(names))
	for _, e := range entries {
		if _, stays := slices.BinarySearch(names, e.Name()); !stays {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
