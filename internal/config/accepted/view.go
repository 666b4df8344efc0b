package accepted

import (
	"cmp"
	"maps"
	"os"
	"slices"
)

// View says which edits of the draft count. The package's overview has the table.
type View int

const (
	// Saved has the edits that nothing has objected to. It is for a start and a reload.
	Saved View = iota
	// Draft has all edits. It is for a command that judges them.
	Draft
	// Only has no edit. It is for all that a balancer does by itself. Without an accepted configuration it is Saved.
	Only
)

// Entry is one file of the draft at one moment.
type Entry struct {
	Path  string
	State State
	Copy  string // the path of the accepted contents; empty: there are none
	Why   string // it is set aside
	Tried bool   // see [Copy]

	deleted bool // a pattern has found the file, and the operator has deleted it

	// Base is set if the file has an edit that lacks a later version's change. It is the path of the contents that both
	// began with.
	Base string
}

// IsEdit reports whether the file has contents of the operator's that are not accepted.
func (e Entry) IsEdit() bool { return e.State == Edited || e.State == SetAside }

// IsNewOrDeleted reports whether the edit is that a pattern finds one file more or less.
func (e Entry) IsNewOrDeleted() bool { return e.Copy == "" || e.deleted }

// Entries compares each file of the draft with its copy. They are sorted by their paths.
func (r *Record) Entries() (all []Entry) {
	for _, path := range r.paths() {
		all = append(all, r.entry(path))
	}
	return all
}

// paths returns those of the files that the record lists, and of the new ones that its patterns find, sorted.
func (r *Record) paths() []string {
	all := slices.AppendSeq(patterns(r.Patterns).onDisk(), maps.Keys(r.Copies))
	slices.Sort(all)
	return slices.Compact(all)
}

func (r *Record) entry(path string) Entry {
	c, file := r.Copies[path], readDraft(path)
	file.stamp = r.stampOf(path, file)
	e := Entry{Path: path, State: c.state(file.stamp), deleted: file.stamp == deleted}
	if c.Digest != "" {
		e.Copy = r.copyPath(c.Digest)
	}
	mustBeRead := c.Digest == "" || r.Manages(path)
	if file.stamp == "" && mustBeRead && (exists(path) || c.Over.has(c.Digest)) {
		e.State = Edited // it was removed, or saved with the wrong owner, as the reader will say
	}
	if e.State == SetAside {
		e.Why, e.Tried = cmp.Or(c.Why, whyOvertaken), c.Tried
	}
	if e.IsEdit() && c.Base != "" {
		base, errBase := os.ReadFile(r.copyPath(c.Base))
		accepted, errCopy := os.ReadFile(e.Copy)
		if errBase == nil && errCopy == nil && lacksChange(file.data, base, accepted) {
			e.State, e.Base, e.Why = SetAside, r.copyPath(c.Base), "it lacks the change of a later version"
		}
	}
	return e
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Reading is the choice between each file of the draft and its copy, for one view at one moment.
type Reading struct {
	Entries []Entry

	view     View
	whole    bool      // there is an accepted configuration
	patterns []Pattern // of that one
}

// Look returns the reading for a view.
func (r *Record) Look(view View) Reading { return r.reading(r.Entries()).As(view) }

// Source is [Reading.Source] for a view. It looks at no other file.
func (r *Record) Source(view View, path string) string {
	return r.reading([]Entry{r.entry(path)}).As(view).Source(path)
}

func (r *Record) reading(entries []Entry) Reading {
	return Reading{Entries: entries, whole: r.Sum != "", patterns: r.Patterns}
}

// As returns the reading of the same moment for another view.
func (r Reading) As(view View) Reading {
	if r.view = view; !r.whole && view == Only {
		r.view = Saved
	}
	return r
}

// Without returns the reading with more edits set aside. refused has the reason for each of their paths.
func (r Reading) Without(refused map[string]string) Reading {
	r.Entries = slices.Clone(r.Entries)
	for i, e := range r.Entries {
		if why, found := refused[e.Path]; found {
			r.Entries[i].State, r.Entries[i].Why = SetAside, why
		}
	}
	return r
}

// Takes reports whether the file of an entry is read, and not its copy.
func (r Reading) Takes(e Entry) bool {
	switch e.State {
	case Clean, Edited:
		return r.view != Only
	case SetAside:
		return r.view == Draft
	}
	return false
}

// IsAccepted reports whether the reading is the accepted configuration and nothing else.
func (r Reading) IsAccepted() bool {
	return r.whole && !slices.ContainsFunc(r.Entries, func(e Entry) bool { return e.IsEdit() && r.Takes(e) })
}

// HasFallback reports whether the reading has edits, and there is an accepted configuration without them.
func (r Reading) HasFallback() bool { return r.whole && !r.IsAccepted() }

// Entry returns the entry for a path. A file that the record does not list counts as Edited.
func (r Reading) Entry(path string) (e Entry, listed bool) {
	i, listed := slices.BinarySearchFunc(r.Entries, path, func(e Entry, path string) int { return cmp.Compare(e.Path, path) })
	if !listed {
		return Entry{Path: path, State: Edited}, false
	}
	return r.Entries[i], true
}

// Source returns where to read the file at path.
func (r Reading) Source(path string) string {
	if e, listed := r.Entry(path); listed && !r.Takes(e) && e.Copy != "" {
		return e.Copy
	}
	return path
}
