package report

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// Verdict says what has become of a line.
type Verdict string

// The verdicts of a report.
const (
	Taken   Verdict = "taken"   // it has the same meaning in the new configuration
	Changed Verdict = "changed" // it was taken over, with a slightly different meaning
	Left    Verdict = "left"    // it was left out
)

// Needless is the verdict for a line that is left out without a loss: it had no effect before either, Tandem does its job, or
// another line reports the loss. The report shows it as Left.
const Needless Verdict = "needless"

// Item is the result for one line of a source.
type Item struct {
	File   string  `json:"file"`
	Line   int     `json:"line"` // counted from 1; 0: not from a line, but added by the import
	Text   string  `json:"text"` // its first 200 characters, without secrets
	Became Verdict `json:"became"`
	Note   string  `json:"note,omitempty"`    // its new form, or the reason why it was left out
	LetsIn bool    `json:"lets_in,omitempty"` // it refused requests that are no longer refused

	Unserved bool `json:"unserved,omitempty"` // some of what it served is no longer served, or not by the same servers
	Lost     bool `json:"lost,omitempty"`     // something else of it is missing, which is not known to be harmless

	Loss Loss `json:"-"` // if it is left out
}

// NeedsAccept reports whether somebody must agree to what has become of the line.
func (i Item) NeedsAccept() bool { return i.LetsIn || i.Unserved || i.Lost }

// LetsIn begins the reason for leaving out a line that refused something.
const LetsIn = "the traffic that it refused is now allowed: "

// Position is a line of a source.
type Position struct {
	File string
	Line int
	Text string
}

// maxText limits how much of a line the report repeats.
const maxText = 200

func (p Position) item(became Verdict, note string) Item {
	i := Item{
		File: p.File, Line: p.Line, Text: p.Text, Became: became, Note: note,
		LetsIn: strings.HasPrefix(note, LetsIn),
	}
	if became == Needless {
		i.Became, i.Loss = Left, NoLoss
	}
	return i
}

func cut(s string) string {
	if r := []rune(s); len(r) > maxText {
		return string(r[:maxText]) + "…"
	}
	return s
}

// sorted returns the items in order, with only the last result for each line.
func sorted(all []Item, files []string) []Item {
	slices.SortStableFunc(all, func(a, b Item) int {
		return cmp.Or(cmp.Compare(slices.Index(files, a.File), slices.Index(files, b.File)), cmp.Compare(a.Line, b.Line))
	})
	var out []Item
	for _, i := range all {
		if n := len(out); n > 0 && i.Line > 0 && out[n-1].Line == i.Line && out[n-1].File == i.File {
			out[n-1] = i
			continue
		}
		out = append(out, i)
	}
	return out
}

// JoinNotes makes one note of two, each of which may be empty.
func JoinNotes(a, b string) string { return a + phrase.Either(a != "" && b != "", "; ", "") + b }
