package rollout

import (
	"slices"
	"time"
)

const (
	// MaxVersions is how many versions a line keeps.
	MaxVersions = 50
	// maxKnown is how many it remembers. A balancer that has missed more counts as changed during a split.
	maxKnown = 500
	// maxChanges limits the lines of a version's difference.
	maxChanges = 100
)

// Version is one configuration in the history.
type Version struct {
	Number  int       `json:"number"`
	ID      string    `json:"id"`  // unique, also among the two sides of a split
	Sum     string    `json:"sum"` // of its files
	Time    time.Time `json:"time"`
	User    string    `json:"user,omitempty"`
	Node    string    `json:"node"`           // where it was applied
	Note    string    `json:"note,omitempty"` // how it came about, unless by an ordinary apply
	Changes []string  `json:"changes,omitempty"`
	File    string    `json:"file,omitempty"` // the path that was applied there

	Rollback bool     `json:"rollback,omitempty"` // it has brought back an earlier version
	Headings []string `json:"headings,omitempty"` // the changes without their values
}

// Line is the history of a balancer. Its methods never change it.
type Line struct {
	Versions []Version `json:"versions,omitempty"` // the oldest first
	Known    []string  `json:"known,omitempty"`    // the IDs of these, of older ones, and of those that were overruled
}

// Head returns the newest version, or the zero value if there is none.
func (l Line) Head() Version {
	if len(l.Versions) == 0 {
		return Version{}
	}
	return l.Versions[len(l.Versions)-1]
}

// Has says whether the line has come past the version with this ID. Every line has come past "".
func (l Line) Has(id string) bool { return id == "" || slices.Contains(l.Known, id) }

// Holds says whether one of the versions has the files with this sum.
func (l Line) Holds(sum string) bool {
	return slices.ContainsFunc(l.Versions, func(v Version) bool { return v.Sum == sum })
}

// Behind says whether other continues this line.
func (l Line) Behind(other Line) bool { return other.Has(l.Head().ID) && !l.Has(other.Head().ID) }

// Parted says whether each line has a version that the other one lacks.
func (l Line) Parted(other Line) bool { return !other.Has(l.Head().ID) && !l.Has(other.Head().ID) }

// with returns the line with one more version.
func (l Line) with(v Version) Line {
	return Line{
		Versions: last(append(slices.Clone(l.Versions), v), MaxVersions),
		Known:    last(append(slices.Clone(l.Known), v.ID), maxKnown),
	}
}

// overruling returns the line as one that has come past all of other.
func (l Line) overruling(other Line) Line {
	l.Known = slices.Clone(l.Known)
	for _, id := range other.Known {
		if !l.Has(id) {
			l.Known = append(l.Known, id)
		}
	}
	return l
}

func last[T any](all []T, n int) []T { return all[max(0, len(all)-n):] }

// Ledger is what a balancer stores. Whatever it points to is replaced, never changed.
type Ledger struct {
	Line    Line    `json:"line"`
	Trial   *Trial  `json:"trial,omitempty"`
	Want    *Want   `json:"want,omitempty"`
	Dropped Dropped `json:"dropped,omitzero"`
}

// Trial is a version that is not committed yet.
type Trial struct {
	Line      Line      `json:"line"`   // after the commit; the version is its head
	Before    string    `json:"before"` // the sum of what was in effect
	Active    bool      `json:"active,omitempty"`
	Edited    bool      `json:"edited,omitempty"`  // part of the format, but not used
	Force     bool      `json:"force,omitempty"`   // restart even if no other balancer can take over
	Follows   bool      `json:"follows,omitempty"` // a peer has committed it, so it needs no coordinator
	ConfirmBy time.Time `json:"confirm_by,omitzero"`
}

// ID returns the ID of the version, or "" if there is no trial.
func (t *Trial) ID() string {
	if t == nil {
		return ""
	}
	return t.Line.Head().ID
}

// Held says whether all balancers have served with the version, which now waits for its confirmation.
func (t *Trial) Held() bool { return t != nil && !t.ConfirmBy.IsZero() }

// Want says which files must be accepted and put into effect. It is stored before the first file is touched.
type Want struct {
	Sum string `json:"sum"`
	// Over is the sum of the trial's files, on the way back from a trial.
	Over string `json:"over,omitempty"`
	// Rejected says that this trial has failed, so that its operator will want to correct the draft. Otherwise the
	// trial has served, and was not confirmed.
	Rejected bool `json:"rejected,omitempty"`
	// Restart says that a reload is not enough, although the settings would allow one.
	Restart bool `json:"restart,omitempty"`
}

// Dropped is the last trial that was given up.
type Dropped struct {
	ID     string    `json:"id"`
	Why    string    `json:"why"`
	At     time.Time `json:"at"`
	Failed bool      `json:"failed,omitempty"` // this balancer could not put it into effect

	Version *Version `json:"version,omitempty"` // nil if an older Tandem has dropped it
	Back    string   `json:"back,omitempty"`    // if set, the sum of what was in effect before, with the present keys
}

// atRest reports whether no version is on its way to the balancer, or back.
func (l *Ledger) atRest() bool { return l.Trial == nil && l.Want == nil }

// GoesBack says whether the balancer is on its way back from the version that it has dropped.
func (l *Ledger) GoesBack() bool {
	return l.Trial == nil && l.Want != nil && l.Dropped.Version != nil && l.Want.Over == l.Dropped.Version.Sum
}

// Sums returns the sums of all files that the ledger refers to.
func (l *Ledger) Sums() (all []string) {
	for _, v := range l.Line.Versions {
		all = append(all, v.Sum)
	}
	if l.Trial != nil {
		all = append(all, l.Trial.Before, l.Trial.Line.Head().Sum)
	}
	if l.Want != nil {
		all = append(all, l.Want.Sum, l.Want.Over)
	}
	return all
}

// activate makes the trial the wanted version.
func (l *Ledger) activate() {
	t := *l.Trial
	t.Active = true
	l.Trial, l.Want = &t, &Want{Sum: t.Line.Head().Sum}
}

// commit makes the trial the newest version.
func (l *Ledger) commit() {
	if !l.Trial.Active {
		l.activate()
	}
	l.Line, l.Trial = l.Trial.Line, nil
}

// Drop gives up the trial, and wants back what was in effect before it.
func (l *Ledger) Drop(why string, failed bool, now time.Time) {
	t := l.Trial
	v := t.Line.Head()
	l.Trial, l.Dropped = nil, Dropped{ID: v.ID, Why: why, At: now, Failed: failed, Version: &v}
	if t.Active {
		l.Want = &Want{Sum: t.Before, Over: v.Sum, Rejected: !t.Held()}
	}
}

// GoBackTo follows [Ledger.Drop], and wants the files with this sum in place of those that were in effect before.
func (l *Ledger) GoBackTo(sum string) {
	w := *l.Want
	w.Sum = sum
	l.Want, l.Dropped.Back = &w, sum
}
