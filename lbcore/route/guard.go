package route

import (
	"bytes"
	"cmp"
	"iter"
	"regexp"
	"slices"
	"strings"
)

// A protection is a rule or filter that keeps requests from the backends, for example by a refusal, a password or a
// rate limit. This file extends the protection of a path to the other paths that reach the same page of an app: its
// other spellings (see spelling.go), and the paths that a rule rewrites to it. Routing and negated conditions still
// compare paths exactly.

// noRule is the index that stands for the requests that fit no rule.
const noRule = -1

// A guard is a rule or filter that protects some paths.
type guard struct {
	index     int  // position of the rule or filter in its list
	spellings      // its non-negated conditions on the path, widened to all spellings
	others    rule // all its other conditions
}

func newGuard(c rule, index int) guard {
	g := guard{index: index, spellings: newSpellings(&c), others: c}
	g.others.byPath = false
	return g
}

func (g *guard) fits(r *Request, host, path, folded []byte) bool {
	return g.others.mismatch(r, host, path) == matches && g.coversPath(path, folded)
}

// readings yields a path as it is written, and in each other way that a server may read it. The second value is the
// same reading after foldCase. readings does not change s.literal, which AppendPath still needs.
func (s *Scratch) readings(path []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(path, folded []byte) bool) {
		var odd ambiguity
		s.rewritten, odd, _ = literal(s.rewritten[:0], path)
		for how := ambiguity(0); how <= odd; how++ {
			if how&^odd != 0 {
				continue
			}
			s.interpreted, s.tmp = interpret(s.interpreted[:0], s.tmp, s.rewritten, how)
			if s.folded = foldCase(s.folded[:0], s.interpreted); !yield(s.interpreted, s.folded) {
				return
			}
		}
	}
}

// guards reports whether the rule protects the backends: it refuses requests, redirects clients because of who they
// are, or forwards subject to a password, a limit or attached filters.
func (r *Rule) guards() bool {
	restricts := r.Auth != "" || r.Rate != nil || r.BodyLimit > 0 || len(r.Filters) > 0
	return r.refuses() || r.turnsAway() || r.forwards() && restricts
}

// turnsAway reports whether the rule redirects clients because of who they are, for example to a page for signing in.
// Such a redirect counts as a protection, and other redirects do not.
func (r *Rule) turnsAway() bool {
	who := len(r.Sources) + len(r.NotSources) + len(r.NotHeaders) + len(r.NotSubjects) + len(r.NotIssuers) + len(r.NotSANs) + len(r.NotFingerprints)
	return r.Redirect != "" && who > 0 && r.ReplacePrefix+r.Rewrite == ""
}

var schemeAndHost = regexp.MustCompile(`^https?://(\{host\}|\{authority\}|[^/{?])*`)

// redirectsToSpelling reports whether the rule redirects to another spelling of its own paths. Such a rule must not
// become a guard: it would then also fit its own target, and redirect the client in a loop.
func (c *rule) redirectsToSpelling(g *guard) bool {
	target := schemeAndHost.ReplaceAllString(c.Redirect, "")
	target, _, _ = strings.Cut(strings.ReplaceAll(target, "{query}", ""), "?")
	return target != "" && slices.ContainsFunc(c.samplePaths(), func(from sample) bool {
		to := newSample(strings.ReplaceAll(target, "{path}", string(from.path)))
		return g.coversSample(to) && !c.matchesPath(to.path)
	})
}

// guards reports whether the filter can refuse a client.
func (f *Filter) guards() bool {
	return f.Auth != "" || f.ForwardAuth != nil || f.Rate != nil || f.KeyRate != nil || len(f.Allow)+len(f.Deny) > 0
}

// newGap returns a guard for the rule's "gap": the paths that its negated conditions exclude, and so leave to later
// rules. For example, a rule that excludes /admin still fits /ADMIN. If a later rule protects /admin, forwarding /ADMIN
// would bypass that protection.
func newGap(c rule, index int) guard {
	g := newGuard(newRule(&Rule{Paths: c.NotPaths, Prefixes: c.NotPrefixes, Regex: c.NotRegex}), index)
	g.others = *c.withoutPaths()
	return g
}

// findGuards fills t.guards and t.gaps. Both stay empty if the table uses raw paths, since its rules then compare paths
// byte for byte.
func (t *Table) findGuards() {
	if t.raw {
		return
	}
	var places []rule
	var gaps []guard
	for i, c := range t.rules {
		if c.guards() {
			t.gaps = gaps // only the gaps before the last protecting rule matter
		}
		if c.guards() && c.byPath {
			if g := newGuard(c, i); !c.redirectsToSpelling(&g) {
				t.guards, places = append(t.guards, g), append(places, g.place)
			}
		}
		if t.Rewrites(i) {
			t.rules[i].verdicts = newVerdicts(&t.rules[i])
		}
		if t.refusesRest() && len(gaps) > 0 && c.byPath {
			t.afterGaps = append(t.afterGaps, newGuard(c, i))
		}
		if c.forwards() && len(c.NotPaths)+len(c.NotPrefixes)+len(c.NotRegex) > 0 {
			gaps = append(gaps, newGap(c, i))
		}
	}
	if t.refusesRest() {
		t.gaps = gaps
	}
	t.guardIndex = newIndex(places)
}

// refusesRest reports whether the requests that fit no rule are refused, because the frontend has no pool.
func (t *Table) refusesRest() bool { return t.fallback != nil && t.fallback.Pool == "" }

// pool returns the frontend's pool, or "".
func (t *Table) pool() string {
	if t.fallback == nil {
		return ""
	}
	return t.fallback.Pool
}

// HasGuards reports whether [Table.Protect] can find anything.
func (t *Table) HasGuards() bool { return len(t.guards)+len(t.gaps) > 0 }

// Protect finds the rules whose protection applies to the request although Match did not choose them. Such a rule fits
// the request's path in other letter case, or with a final slash added or removed, or fits the path to which rule i
// rewrites the request. i is the result of the last Match with s.
//
// The result follows is the rule that handles the request. It is normally i, and the request must then meet Auth, Rate,
// BodyLimit and Filters of the rules in the result also. But if one of the rules found refuses or redirects, follows is
// that rule. follows is -1 if the frontend has no pool and another spelling of the path fits no rule. Protect allocates
// only if it finds a rule.
func (t *Table) Protect(i int, r *Request, s *Scratch) (follows int, also []int) {
	if !t.HasGuards() || len(r.Path) == 0 || r.Path[0] != '/' || i >= 0 && !t.rules[i].forwards() {
		return i, nil
	}
	for path, folded := range s.readings(r.Path) {
		routed := bytes.Equal(folded, s.literal) && bytes.Equal(path, folded) && !bytes.HasSuffix(path, []byte("/"))
		t.eachProtection(r, s.host, path, folded, i, routed, func(k int, _ *guard) { also = append(also, k) })
	}
	if i >= 0 && t.Rewrites(i) {
		s.sent, _ = t.AppendPath(s.sent[:0], i, r, s) // on failure, the request is refused anyway
		if !bytes.Equal(s.sent, r.Path) {
			for path, folded := range s.readings(s.sent) {
				t.eachProtection(r, s.host, path, folded, i, false, func(k int, by *guard) {
					if t.rules[i].verdicts.sees(t, k, by) {
						also = append(also, k)
					}
				})
			}
		}
	}
	slices.Sort(also)
	for _, k := range also {
		if k == noRule || !t.rules[k].forwards() {
			return k, nil
		}
	}
	return i, slices.Compact(also)
}

// eachProtection calls found for each rule that protects path, with the guard or gap that covers the path. It skips
// own, the rule that the request matched. It also skips the guards that come after a rule which forwards exactly this
// path.
//
// folded is path after foldCase. routed allows a shortcut: it says that Match has already tried this very path, and
// that the path is in lower case and has no final slash.
func (t *Table) eachProtection(r *Request, host, path, folded []byte, own int, routed bool, found func(rule int, by *guard)) {
	var gap *guard
	for k := range t.gaps {
		if t.gaps[k].fits(r, host, path, folded) {
			gap = &t.gaps[k]
			break
		}
	}
	// An earlier rule excludes this path, or another spelling of it. So the path may fall through to a later rule that
	// protects all paths, or be refused because it fits no rule.
	if gap != nil {
		switch k := t.firstBesideGaps(r, host, path, folded); {
		case k == own:
		case k > gap.index && t.rules[k].guards() && !t.rules[k].byPath,
			k == noRule && t.refusesRest() && !slices.ContainsFunc(t.afterGaps, func(g guard) bool { return g.fits(r, host, path, folded) }):
			found(k, gap)
		}
	}
	try := func(g *guard) {
		decidedByMatch := routed && g.plain && gap == nil
		if g.index == own || decidedByMatch || !g.fits(r, host, path, folded) {
			return
		}
		if first := t.firstBesideGaps(r, host, path, folded); first < 0 || g.index <= first || !t.rules[first].forwards() {
			found(g.index, g)
		}
	}
	if t.guardIndex == nil {
		for k := range t.guards {
			try(&t.guards[k])
		}
		return
	}
	t.guardIndex.candidates(host, folded, func(list []int32) {
		for _, k := range list {
			try(&t.guards[k])
		}
	})
}

// firstBesideGaps returns the first rule that fits the request, like [Table.first]. But it skips a rule whose negated
// conditions exclude another spelling of the path (see newGap).
func (t *Table) firstBesideGaps(r *Request, host, path, folded []byte) int {
	for k := t.first(r, host, path); k >= 0 && k < len(t.rules); k++ {
		excludes := func(g guard) bool { return g.index == k && g.coversPath(path, folded) }
		if t.rules[k].mismatch(r, host, path) == matches && !slices.ContainsFunc(t.gaps, excludes) {
			return k
		}
	}
	return -1
}

// sharePool reports whether two forwarding rules can send requests to the same pool. This matters because the same path
// names a different page in a different pool.
func (t *Table) sharePool(a, b *rule) bool {
	pool := t.pool()
	if len(a.Split) == 0 {
		return b.reaches(cmp.Or(a.Pool, pool), pool)
	}
	return slices.ContainsFunc(a.Split, func(s Share) bool { return b.reaches(s.Pool, pool) })
}

// reaches reports whether a rule that forwards sends requests to a pool. fallback is the frontend's pool.
func (r *Rule) reaches(pool, fallback string) bool {
	if len(r.Split) == 0 {
		return cmp.Or(r.Pool, fallback) == pool
	}
	return slices.ContainsFunc(r.Split, func(s Share) bool { return s.Pool == pool })
}

// Targets returns the pools to which a rule sends requests. fallback is the frontend's pool, and a nil rule stands for the
// requests that fit none.
func (r *Rule) Targets(fallback string) (all []string) {
	switch {
	case r == nil:
		return []string{fallback}
	case !r.forwards():
		return nil
	case len(r.Split) == 0:
		return []string{cmp.Or(r.Pool, fallback)}
	}
	for _, s := range r.Split {
		all = append(all, s.Pool)
	}
	return all
}
