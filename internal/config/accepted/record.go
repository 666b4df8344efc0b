package accepted

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

const (
	format = 1

	// MaxBytes limits a configuration together with all files that it names.
	MaxBytes = 24 << 20
)

// Record lists the copies of one configuration.
type Record struct {
	Format int             `json:"format"`
	Copies map[string]Copy `json:"copies"` // by the absolute paths of the draft's files

	// Patterns find some of those files.
	Patterns []Pattern `json:"patterns,omitempty"`

	// Sum identifies the accepted configuration. If it is empty, there is none, and the copies only stand in for
	// single files.
	Sum string `json:"sum,omitempty"`

	home string
}

// File is the contents of one file of a configuration.
type File struct {
	Data   []byte `json:"data"`
	Public bool   `json:"public,omitempty"` // every user may read it
}

// Version is a whole configuration.
type Version struct {
	Sum   string
	Files map[string]File // by their absolute paths, with the configuration's own file

	Patterns []Pattern // with absolute paths
}

// Dir returns the directory with all that is stored for the configuration at home, which is an absolute path.
func Dir(home string) string { return home + ".applied" }

// New returns an empty record for the configuration at home.
func New(home string) *Record { return &Record{Format: format, Copies: map[string]Copy{}, home: home} }

// Read returns the record of the configuration at home. A user who may not read it gets an empty one, and so does
// the caller of a Read that fails.
func Read(home string) (*Record, error) {
	r := New(home)
	data, err := os.ReadFile(r.Path())
	for _, none := range []error{fs.ErrNotExist, fs.ErrPermission, syscall.ENOTDIR, syscall.ENAMETOOLONG} {
		if errors.Is(err, none) {
			return r, nil
		}
	}
	if err == nil {
		err = json.Unmarshal(data, r)
	}
	if err == nil && r.Format != format {
		err = fmt.Errorf("it has format %d, and this Tandem knows %d", r.Format, format)
	}
	if err != nil {
		return New(home), err
	}
	if _, listed := r.Copies[home]; !listed { // the directory was copied from another place
		r.Sum, r.Patterns = "", nil
	}
	return r, nil
}

// Path returns the file of the record.
func (r *Record) Path() string { return filepath.Join(Dir(r.home), "copies.json") }

func (r *Record) copiesDir() string { return filepath.Join(Dir(r.home), "copies") }

func (r *Record) copyPath(digest string) string { return filepath.Join(r.copiesDir(), digest) }

// save stores the record atomically, unless it is stored already.
func (r *Record) save() error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if stored, err := os.ReadFile(r.Path()); err == nil && bytes.Equal(stored, data) {
		return nil
	}
	defer wrote()
	return statefile.Replace(r.Path(), data, 0o600)
}

// wrote is called after each change to the disk, so that a test can cut the power there.
var wrote = func() {}

// draftFile is a file of the draft as it was read. The zero value is one that is missing or cannot be read.
type draftFile struct {
	data  []byte
	stamp stamp
}

func readDraft(path string) draftFile {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() { // opening a pipe would wait for its writer
		return draftFile{}
	}
	f, err := os.Open(path)
	if err != nil {
		return draftFile{}
	}
	defer f.Close()
	data, err := readAll(f)
	if err != nil {
		return draftFile{}
	}
	return draftFile{data, stamp(fmt.Sprint(Digest(data), " ", info.ModTime().Unix()))}
}

// readAll reads an open file from its beginning.
func readAll(f *os.File) ([]byte, error) { return io.ReadAll(io.NewSectionReader(f, 0, MaxBytes)) }

// Accept makes a version the accepted configuration. failure returns why the present contents of a file are given up,
// or "" if they are simply succeeded. isNewer says whether a file that the record does not list yet is newer than the
// version's. Any other such file counts as left over.
func (r *Record) Accept(v Version, failure func(path string) string, isNewer func(path string) bool) error {
	return r.replaceCopies(v, r.absences(v, failure), func(path, digest string) Copy {
		file := r.stamp(path)
		was, listed := r.Copies[path]
		switch {
		case listed:
			return was.succeededBy(digest, file, failure(path))
		case file != "" && !file.has(digest) && isNewer(path):
			return Copy{Digest: digest}
		}
		return Copy{Digest: digest, Over: file}
	})
}

// Adopt makes a configuration the accepted one that a start or a reload has read. An edit that was saved since then
// stays Edited.
func (r *Record) Adopt(v Version) error {
	return r.replaceCopies(v, r.lastingAbsences(v), func(path, digest string) Copy {
		if file := readDraft(path).stamp; file.has(digest) {
			return Copy{Digest: digest, Over: file}
		}
		if was := r.Copies[path]; was.Digest == digest {
			return was
		}
		return Copy{Digest: digest}
	})
}

// replaceCopies stores the files of a version, and then the record with their entries added to copies.
func (r *Record) replaceCopies(v Version, copies map[string]Copy, entry func(path, digest string) Copy) error {
	if err := cmp.Or(statefile.MakeDir(Dir(r.home), 0o711), statefile.MakeDir(r.copiesDir(), 0o711)); err != nil {
		return err
	}
	origins := map[string]string{} // by the path of the copy, which files with the same contents share
	for path, f := range v.Files {
		copies[path] = entry(path, Digest(f.Data))
		if to := r.copyPath(copies[path].Digest); origins[to] == "" || !f.Public {
			origins[to] = path
		}
	}
	store := func(to string) error { return write(to, v.Files[origins[to]], origins[to]) }
	if err := changeAll(slices.Collect(maps.Keys(origins)), store); err != nil {
		return err
	}
	r.Copies, r.Patterns, r.Sum = copies, v.Patterns, v.Sum
	return r.save()
}

// SetAside keeps a start and a reload from reading those edits of the draft that a refused version has.
// For tried, see [Copy].
func (r *Record) SetAside(refused Version, why string, tried bool) error {
	found := false
	for _, path := range r.paths() {
		c, file := r.Copies[path], r.stamp(path)
		f, named := refused.Files[path]
		isRefused := named && file.has(Digest(f.Data)) || !named && file == deleted
		if state := c.state(file); isRefused && (state == Edited || state == SetAside) {
			c = c.setAside(file, why)
			c.Tried = c.Tried || tried
			r.Copies[path], found = c, true
		}
	}
	if !found {
		return nil
	}
	return r.save()
}

// Forget ends the record of a balancer that no longer takes part in 'tandem apply'. Nobody would keep it up to date,
// so a start must not fall back on it. Only the copies that stand in for a file remain.
func (r *Record) Forget() error {
	if r.Sum == "" {
		return nil
	}
	for path, c := range r.Copies {
		if c.state(r.stamp(path)) != Behind {
			delete(r.Copies, path)
		}
	}
	r.Sum, r.Patterns = "", nil
	return errors.Join(r.save(), r.removeUnusedCopies())
}

func (r *Record) removeUnusedCopies() error {
	var used []string
	for _, c := range r.Copies {
		used = append(used, c.Digest, c.Base)
	}
	return statefile.RemoveOthers(r.copiesDir(), used)
}
