package importer

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// Results for a line.
const (
	Taken   = "taken"   // it has the same meaning in the new configuration
	Changed = "changed" // it was taken over, with a slightly different meaning
	Left    = "left"    // it was left out
)

// needless is the result for a line that is left out without a loss: it had no effect before either, Tandem does its job, or
// another line reports the loss. The report shows it as Left.
const needless = "needless"

// Item is the result for one line of a source.
type Item struct {
	File   string `json:"file"`
	Line   int    `json:"line"` // counted from 1; 0: not from a line, but added by the import
	Text   string `json:"text"` // its first 200 characters, without secrets
	Became string `json:"became"`
	Note   string `json:"note,omitempty"`    // its new form, or the reason why it was left out
	LetsIn bool   `json:"lets_in,omitempty"` // it refused requests that are no longer refused

	Unserved bool `json:"unserved,omitempty"` // some of what it served is no longer served, or not by the same servers
	Lost     bool `json:"lost,omitempty"`     // something else of it is missing, which is not known to be harmless

	loss loss // if it is left out
}

// NeedsAccept reports whether somebody must agree to what has become of the line.
func (i Item) NeedsAccept() bool { return i.LetsIn || i.Unserved || i.Lost }

// letsIn begins the reason for leaving out a line that refused something.
const letsIn = "the traffic that it refused is now allowed: "

// Result is a configuration, with a report about its sources.
type Result struct {
	TOML   string `json:"toml"`
	Report []Item `json:"report"` // in the order of the sources
}

// position is a line of a source.
type position struct {
	file string
	line int
	text string
}

// maxText limits how much of a line the report repeats.
const maxText = 200

func (p position) item(became, note string) Item {
	i := Item{
		File: p.file, Line: p.line, Text: p.text, Became: became, Note: note,
		LetsIn: strings.HasPrefix(note, letsIn),
	}
	if became == needless {
		i.Became, i.loss = Left, noLoss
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

// joinNotes makes one note of two, each of which may be empty.
func joinNotes(a, b string) string { return a + phrase.Either(a != "" && b != "", "; ", "") + b }
