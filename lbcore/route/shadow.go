package route

import (
	"cmp"
	"slices"
)

// This file finds rules that do not do together what each of them seems to say.

// Pair names two rules by their indexes.
type Pair struct{ First, Second int }

// maxCompared bounds the rules that are compared with each other, which takes quadratic time.
const maxCompared = 1000

// pairs returns the rules for which is holds with an earlier one, each with the first of these.
func pairs(rules []rule, is func(earlier, later *rule) bool) (all []Pair) {
	for k := 0; k < min(len(rules), maxCompared) && len(all) < maxHidden; k++ {
		for i := range k {
			if is(&rules[i], &rules[k]) {
				all = append(all, Pair{i, k})
				break
			}
		}
	}
	return all
}

// Shadowed returns the rules that never apply, because one earlier rule takes all their requests.
func (t *Table) Shadowed() []Pair { return pairs(t.rules, (*rule).shadows) }

// shadows is covers, but it also judges negated conditions.
func (c *rule) shadows(o *rule) bool {
	plain := *c
	plain.except = nil
	return plain.covers(o) && every(c.except, func(e rule) bool { return !e.overlaps(o) })
}

// Diverted returns the rules for certain paths of one of these pools, from which an earlier rule for any path sends
// requests to another pool.
func (t *Table) Diverted(pools []string) []Pair {
	return pairs(t.rules, func(earlier, later *rule) bool {
		return later.byPath && slices.Contains(pools, later.Pool) && !earlier.byPath && !slices.Contains(pools, earlier.Pool) &&
			earlier.forwards() && earlier.overlaps(later)
	})
}

func (r *Rule) forwards() bool { return r.Status == 0 && r.Redirect == "" }

// Alternating returns pairs of different pools between which one client of one host may go back and forth, because
// paths or methods choose between them. pool is the frontend's. It considers only pairs for which is holds, and leaves
// out those that share a split.
func (t *Table) Alternating(pool string, is func(a, b string) bool) (all [][2]string) {
	rules := append(slices.Clone(t.rules[:min(len(t.rules), maxCompared)]), rule{Rule: &Rule{}})
	pools := make([][]string, len(rules))
	for i, r := range rules {
		for _, s := range r.Split {
			pools[i] = append(pools[i], s.Pool)
		}
		if len(r.Split) == 0 && r.forwards() {
			pools[i] = []string{cmp.Or(r.Pool, pool)}
		}
	}
	judged := map[[2]string]bool{}
	judge := func(a, b string) {
		pair := [2]string{min(a, b), max(a, b)}
		if a == b || !is(a, b) || judged[pair] || len(all) == maxHidden {
			return
		}
		judged[pair] = true
		if !slices.ContainsFunc(pools, func(split []string) bool { return slices.Contains(split, a) && slices.Contains(split, b) }) {
			all = append(all, pair)
		}
	}
	for k := range rules {
		for i := range k {
			first, second := &rules[i], &rules[k]
			byRequest := first.readsPath() || len(first.Methods)+len(first.QueryRegex) > 0 // otherwise it takes all of a client's requests or none
			if !byRequest || first.byHost && second.byHost && !first.sharesHost(second) && !second.sharesHost(first) {
				continue
			}
			for _, a := range pools[i] {
				for _, b := range pools[k] {
					judge(a, b)
				}
			}
		}
	}
	return all
}
