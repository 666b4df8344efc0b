package importer

import "strings"

// Whatever is left out of a file counts as lost, unless it is recorded as needless or harmless.go lists it. So a line that
// nobody has thought of stops the import.

// loss says what is missing without a line that is left out. The worst comes first.
type loss int

const (
	ownLoss   loss = iota // whatever the line did
	blockLoss             // a part of what its block did, which is left out as a whole
	noLoss                // see needless
)

// leaveOut reports a line as left out.
func (b *builder) leaveOut(at position, l loss, why string) {
	b.record(at, Left, why)
	b.items[len(b.items)-1].loss = l
}

// lossOf returns the loss in the present result for a line.
func (b *builder) lossOf(at position) loss {
	if i, is := b.latest[at.key()]; is {
		return b.items[i].loss
	}
	return ownLoss
}

// losses is what the sources say about the lines of a report.
type losses struct {
	harmless map[lineKey]bool    // nothing important is missing without them
	within   map[lineKey]lineKey // the head of each line's section or block
}

func (p position) key() lineKey { return lineKey{p.file, p.line} }

func (i Item) key() lineKey { return lineKey{i.File, i.Line} }

// losePart notes that something important is missing of a line, whatever becomes of the rest of it.
func (b *builder) losePart(at position, what string) { b.lostParts[at.key()] = what }

// lostOptions are the lines that are taken over without an option that matters. Their own notes name it.
type lostOptions map[lineKey]bool

// add records that an option of a line is left out.
func (l lostOptions) add(at position, option string) {
	if !harmlessOptions.has(option) {
		l[at.key()] = true
	}
}

// markLost marks the lines that must be accepted, and have no more exact mark. Where a whole block is left out, its head stands
// for all of it.
func (b *builder) markLost(report []Item, sources []Source) []Item {
	l := losses{harmless: map[lineKey]bool{}, within: map[lineKey]lineKey{}}
	for _, sec := range b.all {
		l.addSection(sec, sec.kind == "backend" && !b.anywhere && !b.reached[sec.name])
	}
	for _, s := range sources {
		if isKeepalived(s.Data) {
			all := newBuilder(b.Options).statements(s)
			l.addStatements(&statement{words: []string{""}, body: all}, mailOf(all))
		}
	}
	gone := map[lineKey]bool{} // the lines that are left out and lost
	for n := range report {
		i := &report[n]
		part := b.lostParts[i.key()]
		if part != "" && i.Became != Left {
			i.Became, i.Note = Changed, strings.TrimPrefix(i.Note+"; "+part, "; ")
		}
		if l.harmless[i.key()] || part == "" && !b.lacksSomething(i) {
			continue
		}
		withHead := i.loss == blockLoss && gone[l.within[i.key()]]
		i.Lost = !withHead && !i.LetsIn && !i.Unserved
		gone[i.key()] = i.Became == Left
	}
	return report
}

// lacksSomething reports whether a line, or one of its options, had an effect that is missing now.
func (b *builder) lacksSomething(i *Item) bool {
	if i.Became == Left {
		return i.loss != noLoss
	}
	return b.lostOptions[i.key()]
}

func (l *losses) addSection(sec *section, unreached bool) {
	_, state := lastOf(sec.body, "disabled", "enabled")
	whole := unreached || state == "disabled" && sec.kind != "defaults" || harmlessSections.has(sec.kind)
	l.harmless[sec.key()] = whole
	for _, d := range sec.body {
		l.harmless[d.key()] = whole || isHarmlessDirective(d.words)
		l.within[d.key()] = sec.key()
	}
}

// addStatements adds the contents of a block. A line with several statements is harmless if all of them are.
func (l *losses) addStatements(head *statement, m mail) {
	for _, s := range head.body {
		others, shared := l.harmless[s.key()]
		l.harmless[s.key()] = (others || !shared) && isHarmlessStatement(head.words[0], s, m)
		if !shared {
			l.within[s.key()] = head.key()
		}
		l.addStatements(s, m)
	}
}
