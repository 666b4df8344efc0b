package rollout

import (
	"fmt"
	"slices"
	"time"
)

// show tells the operator what changes: once, if it is the same everywhere.
func (c *Coordinator) show(before, checked answers, sum string) (r Result) {
	alike := true
	for _, node := range c.Nodes {
		report, was := checked[node].Report, before[node]
		p := Plan{
			Node: node, Changes: append([]string{}, report.Changes...), Restart: report.Restart, headings: report.Headings,
		}
		if len(p.Changes) == 0 && was.InEffect != sum {
			p.Changes = []string{"~ comments, layout, or the settings of other balancers"}
			p.headings = p.Changes
		}
		r.Balancers, r.Changed = append(r.Balancers, p), r.Changed || was.InEffect != sum
		alike = alike && slices.Equal(p.Changes, r.Balancers[0].Changes)
	}
	for _, p := range r.Balancers {
		prefix := p.Node + ": "
		if alike {
			prefix = ""
		}
		for _, change := range p.Changes {
			c.Say(prefix + change)
		}
		if alike {
			break
		}
	}
	return r
}

// nextLine returns the line that all balancers have after the commit. If the files in effect here are not the newest
// version, they become one first, so that a rollback can return to them.
func (c *Coordinator) nextLine(all answers, r Result, o Order) Line {
	own := all[c.Self]
	line, number := own.Line, 0
	for _, node := range c.Nodes {
		if other := all[node].Line; line.Behind(other) {
			line = other
		}
	}
	for _, node := range c.Nodes {
		line, number = line.overruling(all[node].Line), max(number, all[node].Line.Head().Number)
	}
	add := func(v Version, diff Report) {
		number++
		v.Number, v.Time, v.Node = number, c.Now().UTC().Truncate(time.Second), c.Self
		v.Changes, v.Headings = abridge(diff.Changes), abridge(diff.Headings)
		line = line.with(v)
	}
	// byHand returns how the files in effect differ from the newest version, if that can still be told.
	byHand := func() Report {
		files, err := c.call(c.Self, Request{Op: OpFetch, Sum: own.InEffect})
		if err != nil || line.Head().Sum == "" {
			return Report{}
		}
		a, _ := c.call(c.Self, Request{Op: OpCheck, Sum: line.Head().Sum, Bundle: files.Bundle})
		return a.Report
	}
	var diff Report
	switch {
	case own.InEffect == line.Head().Sum:
	case own.InEffect == o.Sum:
		diff = byHand()
	default:
		add(Version{ID: o.ID + "-found", Sum: own.InEffect, Note: "found in effect"}, byHand())
	}
	for _, p := range r.Balancers {
		diff.Changes, diff.Headings = append(diff.Changes, p.Changes...), append(diff.Headings, p.headings...)
	}
	add(Version{ID: o.ID, Sum: o.Sum, User: o.User, Note: o.Note, File: o.File, Rollback: o.Rollback}, diff)
	return line
}

// abridge returns the first maxChanges different lines, and a last one that counts the others.
func abridge(lines []string) (short []string) {
	seen := map[string]bool{}
	for _, line := range lines {
		if !seen[line] && len(short) < maxChanges {
			short = append(short, line)
		}
		seen[line] = true
	}
	if more := len(seen) - maxChanges; more > 0 {
		short = append(short, fmt.Sprintf("and %d more", more))
	}
	return short
}
