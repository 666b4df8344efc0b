package route

import (
	"cmp"
	"slices"
)

// This file finds rules that look right one by one, but interfere with each other.

// Pair names two rules by their indexes.
type Pair struct{ First, Second int }

// maxCompared bounds the rules that are compared with each other, which takes quadratic time.
const maxCompared = 1000

// pairs finds each rule for which is(earlier, rule) holds with some earlier rule, and pairs it with the first such
// rule.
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

// shadows reports whether every request that fits o is known to fit c. Unlike covers, it can also be true if c has
// negated conditions, provided that they exclude no request of o.
func (c *rule) shadows(o *rule) bool {
	plain := *c
	plain.except = nil
	return plain.covers(o) && every(c.except, func(e rule) bool { return !e.overlaps(o) })
}

// Diverted finds the rules that send certain paths to one of the given pools, but lose requests to an earlier rule that
// forwards all paths to some other pool. In each Pair, First is that earlier rule.
func (t *Table) Diverted(pools []string) []Pair {
	return pairs(t.rules, func(earlier, later *rule) bool {
		sendsPathsToPools := later.byPath && slices.Contains(pools, later.Pool)
		sendsAllElsewhere := !earlier.byPath && !slices.Contains(pools, earlier.Pool) && earlier.forwards()
		return sendsPathsToPools && sendsAllElsewhere && earlier.overlaps(later)
	})
}

func (r *Rule) forwards() bool { return r.Status == 0 && r.Redirect == "" }

// Alternating returns the pairs of pools between which one client of one host may go back and forth, because the path,
// method or query of each request selects the pool. pool is the frontend's pool. Only pairs for which is(a, b) holds
// are considered, and two pools of the same split are left out.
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
			// A rule without such conditions takes either all requests of a client or none of them.
			byRequest := first.readsPath() || len(first.Methods)+len(first.QueryRegex) > 0
			if !byRequest || first.hasOtherHostsThan(second) {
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
