package configtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
)

// Change is a difference as Tandem names it.
type Change = config.Change

// Pair is two valid configurations.
type Pair struct {
	A, B        string
	Edits       []Edit   // make B from A
	Forth, Back []Change // what Tandem says of the way from A to B, and back

	needed []Edit // those edits without which B would have other settings
}

// DrawPair makes A from a text by up to two edits, and B from A by up to three.
func DrawPair(r *rand.Rand, text string, allow func(Edit) bool) Pair {
	a, _ := Draw(r, Parse(text), r.IntN(3), allow)
	b, edits := Draw(r, a, 1+r.IntN(3), allow)
	p := Pair{A: Text(a), B: Text(b), Edits: edits}
	was, err := Load(p.A)
	must(err)
	is, err := Load(p.B)
	must(err)
	p.Forth, p.Back = config.Diff(was, is), config.Diff(is, was)
	for i, e := range edits {
		without, overlaps := a, false
		for j, other := range edits {
			if j != i {
				without, overlaps = other.Apply(without), overlaps || other.Path[0] == e.Path[0]
			}
		}
		if cfg, err := Load(Text(without)); err == nil && !overlaps && !SameSettings(cfg, is) {
			p.needed = append(p.needed, e) // of two edits of one table, each may undo the other
		}
	}
	if p.needed == nil && !SameSettings(was, is) {
		p.needed = []Edit{{}} // something must be named
	}
	return p
}

// Check compares the lines of a difference, in either direction, with the edits that were made.
func (p Pair) Check(lines []string) error {
	var names []string
	for _, line := range lines {
		if name := strings.TrimSuffix(strings.Fields(line)[1], ":"); name != "comments," {
			names = append(names, name)
		}
	}
	for _, name := range names {
		if !slices.ContainsFunc(p.Edits, func(e Edit) bool { return e.Explains(name) }) {
			return fmt.Errorf("%s is named, and the edits are %v", name, p.Edits)
		}
	}
	for _, e := range p.needed {
		if !slices.ContainsFunc(names, func(name string) bool { return e.Key == "" || e.Explains(name) }) {
			return fmt.Errorf("the edits are %v, and only %q is named", p.Edits, lines)
		}
	}
	return nil
}
