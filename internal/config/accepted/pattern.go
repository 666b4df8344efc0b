package accepted

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// Pattern finds files in one folder. To add such a file or to delete it is an edit, like a change of its contents.
type Pattern struct {
	Dir    string   `json:"dir"`              // empty, or with a final slash; it has no wildcards
	Name   string   `json:"name"`             // of the folder's entries, as for [path.Match]
	Below  string   `json:"below,omitempty"`  // if set, the entries are folders, and this is the file in each
	Except []string `json:"except,omitempty"` // more names to skip, written like Name
}

// leftovers are the names of hidden files, and of the copies that editors, package managers and an apply leave behind.
var leftovers = []string{
	".*", "#*#", "*~", "*.swp", "*.bak", "*.old", "*.orig", "*.rej", "*.tmp", "*.dpkg-*", "*.rpmnew", "*.rpmsave",
	"*" + KeptSuffix, "*" + KeptSuffix + ".*",
}

// Matches reports whether the pattern finds a file of that name, which must be written like Dir.
func (p Pattern) Matches(file string) bool {
	name, ok := strings.CutPrefix(file, p.Dir)
	if ok && p.Below != "" {
		name, ok = strings.CutSuffix(name, "/"+p.Below)
	}
	fits := func(pattern string) bool {
		matched, _ := path.Match(pattern, name) // a malformed pattern finds nothing
		return matched
	}
	isLeftover := func(pattern string) bool {
		literal, _, _ := strings.Cut(strings.TrimPrefix(pattern, "*"), "*")
		return strings.Contains(name, literal) && fits(pattern) // the first is much quicker
	}
	return ok && fits(p.Name) && !slices.ContainsFunc(p.Except, fits) && !slices.ContainsFunc(leftovers, isLeftover)
}

func (p Pattern) equal(o Pattern) bool {
	return p.Dir == o.Dir && p.Name == o.Name && p.Below == o.Below
}

// list returns the files on the disk. One that cannot be read is among them, so that its reader says why.
func (p Pattern) list() (files []string, err error) {
	if info, err := os.Stat(p.Dir); err == nil && !info.IsDir() { // opening a pipe would wait for its writer
		return nil, errors.New("it is not a folder")
	}
	entries, err := os.ReadDir(p.Dir)
	for _, e := range entries {
		file := p.Dir + path.Join(e.Name(), p.Below)
		if !p.Matches(file) || isDir(p.Dir, e) != (p.Below != "") {
			continue
		}
		if p.Below == "" || !isMissing(file) {
			files = append(files, file)
		}
	}
	return files, err
}

func isDir(dir string, e fs.DirEntry) bool {
	if e.Type()&fs.ModeSymlink == 0 {
		return e.IsDir()
	}
	info, err := os.Stat(dir + e.Name())
	return err == nil && info.IsDir()
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// patterns are those of one configuration, with absolute paths.
type patterns []Pattern

func (all patterns) find(path string) bool {
	return slices.ContainsFunc(all, func(p Pattern) bool { return p.Matches(path) })
}

// onDisk returns the files that the patterns find. A folder that cannot be read has none: see [Reading.List].
func (all patterns) onDisk() (files []string) {
	for _, p := range all {
		found, _ := p.list()
		files = append(files, found...)
	}
	return files
}

// List returns the sorted paths of the files that a pattern finds in this reading. p.Dir must be absolute.
func (r Reading) List(p Pattern) ([]string, error) {
	var files []string
	var err error
	if r.view != Only {
		files, err = p.list()
	}
	closed := r.IsAccepted()
	files = slices.DeleteFunc(files, func(path string) bool {
		e, listed := r.Entry(path)
		return listed && !r.Takes(e) || !listed && closed
	})
	known, deletes := slices.ContainsFunc(r.patterns, p.equal), false
	for _, e := range r.Entries {
		if !p.Matches(e.Path) || e.Copy == "" {
			continue
		}
		if known = true; r.Takes(e) {
			deletes = true
		} else {
			files = append(files, e.Path)
		}
	}
	// Only the balancer on which the files are made needs the folder. There, its loss must not pass for their deletion.
	if errors.Is(err, fs.ErrNotExist) && known && !deletes {
		err = nil
	}
	slices.Sort(files)
	return files, err
}
