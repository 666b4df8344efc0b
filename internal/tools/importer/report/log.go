package report

import (
	"strings"
)

// Log collects the verdicts on the lines while they are imported. A later verdict on a line replaces an earlier one.
type Log struct {
	Items []Item

	latest      map[LineKey]int    // the index of each line's last item
	lostParts   map[LineKey]string // see LosePart
	lostOptions map[LineKey]bool   // see LoseOption
	unserved    map[LineKey]bool   // see MarkUnserved
	lessServed  map[LineKey]bool   // see ServesLess
}

// NewLog returns an empty log.
func NewLog() *Log {
	return &Log{latest: map[LineKey]int{}, lostParts: map[LineKey]string{}, unserved: map[LineKey]bool{}, lessServed: map[LineKey]bool{}, lostOptions: map[LineKey]bool{}}
}

// LineKey identifies a line of a source.
type LineKey struct {
	File string
	Line int
}

// Record gives a line its verdict.
func (log *Log) Record(p Position, became Verdict, note string) {
	log.latest[LineKey{p.File, p.Line}] = len(log.Items)
	log.Items = append(log.Items, p.item(became, note))
}

// LastResult returns the present result for a line.
func (log *Log) LastResult(p Position) (became Verdict, note string) {
	if i, is := log.latest[LineKey{p.File, p.Line}]; is {
		return log.Items[i].Became, log.Items[i].Note
	}
	return Left, "it listens nowhere"
}

// AddDifference adds a difference to the present result for a line.
func (log *Log) AddDifference(at Position, how string) {
	_, note := log.LastResult(at)
	log.Record(at, Changed, strings.TrimPrefix(note+"; "+how, "; "))
}

// Remark reports a difference that comes from no line.
func (log *Log) Remark(note string) { log.Items = append(log.Items, Item{Became: Changed, Note: note}) }

// Report returns the last verdict on each line, in the order of the files, with the marks of what must be accepted. It may
// still contain secrets: see [Sanitize].
func (log *Log) Report(files []string, roles Roles) []Item {
	return log.markLost(log.markUnservedItems(sorted(log.Items, files), roles), roles)
}
