package importer

import (
	"slices"
	"strings"
)

// Whatever is left out of a file counts as lost, unless harmless.go knows better. So a line that nobody has thought of stops
// the import.

// losses is what the sources say about the lines of a report.
type losses struct {
	harmless map[lineKey]bool    // nothing important is missing without them
	within   map[lineKey]lineKey // the head of each line's section or block
}

func (p position) key() lineKey { return lineKey{p.file, p.line} }

func (i Item) key() lineKey { return lineKey{i.File, i.Line} }

// losePart notes that something important is missing of a line, whatever becomes of the rest of it.
func (b *builder) losePart(at position, what string) { b.lostParts[at.key()] = what }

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
	reasons := map[lineKey]string{} // of the lines that are left out and lost
	for n := range report {
		i := &report[n]
		part := b.lostParts[i.key()]
		if part != "" && i.Became != Left {
			i.Became, i.Note = Changed, strings.TrimPrefix(i.Note+"; "+part, "; ")
		}
		if l.harmless[i.key()] || part == "" && !i.lacksSomething() {
			continue
		}
		headReason, headLost := reasons[l.within[i.key()]]
		withHead := headLost && strings.HasPrefix(i.Note, headReason)
		i.Lost = !withHead && !i.LetsIn && !i.Unserved
		if i.Became == Left {
			reasons[i.key()] = i.Note
		}
	}
	return report
}

// lacksSomething reports whether the line, or one of its options, had an effect that is missing now.
func (i Item) lacksSomething() bool {
	if i.Became == Left {
		return !isHarmlessReason(i.Note)
	}
	return i.Line > 0 && i.Became == Changed && slices.ContainsFunc(strings.Split(i.Note, "; "), isLostOption)
}

// isLostOption reports whether a part of a note says that an option or a check is left out.
func isLostOption(clause string) bool {
	clause, _, _ = strings.Cut(clause, ": ")
	switch option, verdict, _ := strings.Cut(clause, " "); verdict {
	case "is not there", "is not understood", "is not supported":
		return !harmlessOptions.has(option)
	}
	return clause == "there is no such check" || clause == "the PROXY header says nothing about TLS"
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
