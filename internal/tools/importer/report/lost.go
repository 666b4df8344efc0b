package report

import "strings"

// Whatever is left out of a file counts as lost, unless it is recorded as needless or its role is harmless. So a line that
// nobody has thought of stops the import.

// Loss says what is missing without a line that is left out. The worst comes first.
type Loss int

const (
	OwnLoss   Loss = iota // whatever the line did
	BlockLoss             // a part of what its block did, which is left out as a whole
	NoLoss                // see needless
)

// LeaveOut reports a line as left out.
func (log *Log) LeaveOut(at Position, l Loss, why string) {
	log.Record(at, Left, why)
	log.Items[len(log.Items)-1].Loss = l
}

// LossOf returns the loss in the present result for a line.
func (log *Log) LossOf(at Position) Loss {
	if i, is := log.latest[at.Key()]; is {
		return log.Items[i].Loss
	}
	return OwnLoss
}

// Roles is what the sources say about the lines of a report.
type Roles struct {
	Serving  map[LineKey]bool    // they decide where clients connect, and who responds to them
	Harmless map[LineKey]bool    // nothing important is missing without them
	Within   map[LineKey]LineKey // the head of each line's section or block
}

// NewRoles returns roles for no line.
func NewRoles() Roles { return Roles{map[LineKey]bool{}, map[LineKey]bool{}, map[LineKey]LineKey{}} }

// Key identifies the line.
func (p Position) Key() LineKey { return LineKey{p.File, p.Line} }

// Key identifies the item's line.
func (i Item) Key() LineKey { return LineKey{i.File, i.Line} }

// LosePart notes that something important is missing of a line, whatever becomes of the rest of it.
func (log *Log) LosePart(at Position, what string) { log.lostParts[at.Key()] = what }

// LoseOption notes that a line is taken over without an option that matters. The line's own note names the option.
func (log *Log) LoseOption(at Position) { log.lostOptions[at.Key()] = true }

// MarkUnserved notes that some clients are no longer served because of what has become of a line.
func (log *Log) MarkUnserved(at Position) { log.unserved[at.Key()] = true }

// ServesLess is MarkUnserved for a line that matters only if its role is to serve.
func (log *Log) ServesLess(at Position) { log.lessServed[at.Key()] = true }

// markUnservedItems marks the lines without which some clients no longer get what the old tools gave them.
func (log *Log) markUnservedItems(report []Item, roles Roles) []Item {
	for n, i := range report {
		lost := i.Became == Left && i.Loss != NoLoss || log.lessServed[i.Key()]
		report[n].Unserved = lost && roles.Serving[i.Key()] || log.unserved[i.Key()]
	}
	return report
}

// markLost marks the lines that must be accepted, and have no more exact mark. Where a whole block is left out, its head stands
// for all of it.
func (log *Log) markLost(report []Item, roles Roles) []Item {
	gone := map[LineKey]bool{} // the lines that are left out and lost
	for n := range report {
		i := &report[n]
		part := log.lostParts[i.Key()]
		if part != "" && i.Became != Left {
			i.Became, i.Note = Changed, strings.TrimPrefix(i.Note+"; "+part, "; ")
		}
		if roles.Harmless[i.Key()] || part == "" && !log.lacksSomething(i) {
			continue
		}
		withHead := i.Loss == BlockLoss && gone[roles.Within[i.Key()]]
		i.Lost = !withHead && !i.LetsIn && !i.Unserved
		gone[i.Key()] = i.Became == Left
	}
	return report
}

// lacksSomething reports whether a line, or one of its options, had an effect that is missing now.
func (log *Log) lacksSomething(i *Item) bool {
	if i.Became == Left {
		return i.Loss != NoLoss
	}
	return log.lostOptions[i.Key()]
}
