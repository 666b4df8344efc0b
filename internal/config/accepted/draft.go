package accepted

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// KeptSuffix ends the name under which the contents of a replaced file are kept, if they would otherwise be lost.
const KeptSuffix = ".before-apply"

// Manages reports whether the file at path may be replaced: it is in the configuration's directory, and no link leads
// to it. Any other file may belong to another program, such as certbot or git.
func (r *Record) Manages(path string) bool {
	dir := filepath.Dir(r.home)
	if rel, err := filepath.Rel(dir, path); err != nil || !filepath.IsLocal(rel) {
		return false
	}
	if strings.HasPrefix(path+"/", Dir(r.home)+"/") {
		return false
	}
	for ; path != dir; path = filepath.Dir(path) {
		if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return false
		}
	}
	return true
}

// Conflicts returns the files of the draft that are in the way of a version: the edits that it would set aside, and
// the files that it would replace although no accepted configuration has named them.
func (r *Record) Conflicts(v Version) (edits, strangers []string) {
	for _, path := range slices.Sorted(maps.Keys(v.Files)) {
		digest, file := Digest(v.Files[path].Data), r.stamp(path)
		switch was, listed := r.Copies[path]; {
		case file == "" || file.has(digest) || was.Digest == digest:
		case !listed && r.Manages(path):
			strangers = append(strangers, path)
		case listed && was.succeededBy(digest, file, "").SetAside:
			edits = append(edits, path)
		}
	}
	absences := r.absences(v, func(string) string { return "" })
	for _, path := range slices.Sorted(maps.Keys(absences)) {
		if absences[path].SetAside && r.Copies[path].Digest != "" {
			edits = append(edits, path)
		}
	}
	return edits, strangers
}

// UpdateDraft gives the accepted contents to the files that are Behind, so that the operator can edit them, or
// removes them. isStored says whether the former contents of a file can be had elsewhere. If not, they are kept beside
// the file, and its path is returned.
func (r *Record) UpdateDraft(isStored func(path string, data []byte) bool) (kept []string, err error) {
	if r.Sum == "" {
		return nil, nil
	}
	stamps := map[string]stamp{}
	var behind []string
	for _, path := range slices.Sorted(maps.Keys(r.Copies)) {
		if stamps[path] = r.stamp(path); r.Copies[path].state(stamps[path]) == Behind && r.Manages(path) {
			behind = append(behind, path)
		}
	}
	var mu sync.Mutex // protects isStored, kept and stamps
	isStoredInTurn := func(path string, data []byte) bool {
		mu.Lock()
		defer mu.Unlock()
		return isStored(path, data)
	}
	// A file that cannot be replaced, such as a mount point in a container, stays Behind. Neither it nor a folder that
	// cannot be synced holds up the others.
	_ = changeAll(behind, func(path string) error {
		keeps, _ := r.replace(path, isStoredInTurn)
		file := r.stamp(path)
		mu.Lock()
		defer mu.Unlock()
		if stamps[path] = file; keeps {
			kept = append(kept, path)
		}
		return nil
	})
	slices.Sort(kept)
	for path, file := range stamps {
		switch c := r.Copies[path]; {
		case c.state(file) != Clean:
		case c.Digest == "":
			delete(r.Copies, path)
		default:
			r.Copies[path] = Copy{Digest: c.Digest, Over: file}
		}
	}
	r.makeEmptyFolders()
	return kept, errors.Join(r.save(), r.removeUnusedCopies())
}

// replace puts a file's copy in its place, or removes a file that has none. It reports whether it has kept former
// contents.
func (r *Record) replace(path string, isStored func(path string, data []byte) bool) (kept bool, err error) {
	c := r.Copies[path]
	var f File
	if c.Digest != "" {
		if f, err = readFile(r.copyPath(c.Digest)); err != nil {
			return false, err
		}
	}
	old, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe would wait for its writer
	if errors.Is(err, fs.ErrNotExist) && c.Digest != "" {
		return false, errors.Join(statefile.MakeDir(filepath.Dir(path), 0o755), write(path, f, path))
	}
	if err != nil {
		return false, err
	}
	defer old.Close()
	keepOld := func() error {
		data, err := readAll(old)
		if err != nil || isStored(path, data) {
			return err
		}
		kept = true
		return keep(path+KeptSuffix, data)
	}
	if info, err := old.Stat(); err == nil && path == r.home {
		f.Public = isPublic(info) // a version does not say whether its text is secret
	}
	commit := func() error { return os.Remove(path) }
	if c.Digest != "" {
		next, err := prepare(path, f, path)
		if err != nil {
			return false, err
		}
		defer next.Discard()
		commit = next.Rename
	}
	// Writing to the disk takes time, in which somebody may save the file. So this looks again just before the rename.
	if err := keepOld(); err != nil || c.state(r.stamp(path)) != Behind {
		return kept, err
	}
	wrote()
	if err := commit(); err != nil {
		return kept, err
	}
	wrote()
	err = keepOld() // a script may have appended to it in the last moment
	return kept, err
}

// keep stores contents under a name. What was kept there before gets a number.
func keep(as string, data []byte) error {
	if earlier, err := os.ReadFile(as); err == nil && !bytes.Equal(earlier, data) {
		n := 1
		for exists(fmt.Sprint(as, ".", n)) {
			n++
		}
		if err := os.Rename(as, fmt.Sprint(as, ".", n)); err != nil {
			return err
		}
	}
	return errors.Join(write(as, File{Data: data}, as), statefile.SyncDir(filepath.Dir(as)))
}
