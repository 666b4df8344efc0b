package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
)

// broken lists what Tandem promises at any speed and did not keep in these repetitions. It does not judge
// times, because a busy machine changes them.
func (r Result) broken() (out []string) {
	h := faultSpecOf(r.Fault)
	for i, t := range r.Trials {
		say := func(format string, args ...any) {
			out = append(out, fmt.Sprintf("%s %d of %s: ", r.Fault, i+1, r.Stack)+fmt.Sprintf(format, args...))
		}
		switch {
		case t.Error != "":
			say("%s", t.Error)
			continue
		case !t.Calm:
			say("service did not come back within %v", calmTimeout)
		case t.After == "":
			say("there is not exactly one owner at the end")
		}
		if t.MaxOwners > 1 && h.VIP != fault.TwoOwners {
			say("%d owners at once, for %.0f ms", t.MaxOwners, t.TwoMS)
		}
		for _, what := range t.Unexplained {
			say("%s", what)
		}
		if h.VIP == fault.Stays && t.After != "" && t.After != t.Before {
			say("the VIP moved from %s to %s for no reason", t.Before, t.After)
		}
	}
	return out
}

// A balancer's timeline must tell everything that has happened to it: each change once, and with a reason that
// fits the fault. The machines' own counts are compared with it.

// transition is a change of state in the output of 'tandem timeline --json'.
type transition struct {
	Seq      uint64
	Time     time.Time
	Node     string
	From, To string
	Reason   string
	Peer     string
	Detail   string
	Evidence *struct{ Signals []string }
}

// explanations returns all texts that explain the change.
func (c transition) explanations() string {
	words := []string{c.String(), c.Detail}
	if c.Evidence != nil {
		words = append(words, c.Evidence.Signals...)
	}
	return strings.Join(words, "; ")
}

// unnamed returns a complaint if no change names the fault that led to the changes, and "" if one does.
func unnamed(name string, changes []transition) string {
	words := faultSpecOf(name).Keywords
	if len(words) == 0 || len(changes) == 0 {
		return ""
	}
	var all []string
	for _, c := range changes {
		if slices.ContainsFunc(words, func(w string) bool { return strings.Contains(c.explanations(), w) }) {
			return ""
		}
		all = append(all, c.explanations())
	}
	return fmt.Sprintf("no change names the fault by one of %q: %s", words, strings.Join(all, ", "))
}

func (c transition) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s: %s → %s (%s %s", c.Node, c.From, c.To, c.Reason, c.Peer)) + ")"
}

// groupStatus is a VIP group in the output of 'tandem status --json': its state, and how often it has entered each
// state for each reason since the keeper started.
type groupStatus struct {
	State       string
	Transitions map[string]map[string]int
}

// unexplained lists each change of one balancer that its timeline does not tell exactly once.
func unexplained(changes []transition, now groupStatus) (out []string) {
	first := 0 // change of the present keeper: a balancer begins in init
	for i, c := range changes {
		if c.From == "init" {
			first = i
		}
	}
	missing, state := map[string]int{}, "init"
	for to, why := range now.Transitions {
		for reason, n := range why {
			missing[to+" for "+reason] = n
		}
	}
	for _, c := range changes[first:] {
		if c.From != state {
			out = append(out, fmt.Sprintf("%v follows a change to %s", c, state))
		}
		if c.Evidence == nil {
			out = append(out, fmt.Sprintf("%v has no evidence", c))
		}
		state = c.To
		missing[c.To+" for "+c.Reason]--
	}
	if state != now.State {
		out = append(out, fmt.Sprintf("the last change told is to %s, and the state is %s", state, now.State))
	}
	for _, what := range slices.Sorted(maps.Keys(missing)) {
		if n := missing[what]; n != 0 {
			out = append(out, fmt.Sprintf("the change to %s is told %d times too few", what, n))
		}
	}
	return out
}
