package route

import (
	"bytes"
	"cmp"
	"iter"
	"math/bits"
	"regexp"
	"regexp/syntax"
	"slices"
	"unicode"
	"unicode/utf8"
)

// This file extends a protection to the other paths that reach the same page of an app: those in other letter case,
// those with or without a final slash, and those that a rule rewrites. Routing and exceptions stay exact.

// A guard is a rule or filter that protects some paths.
type guard struct {
	index  int  // of the rule or filter
	place  rule // its conditions on the path that are not negated, in the form of foldCase
	others rule // all its other conditions
}

func newGuard(c rule, index int) guard {
	g := guard{index: index, others: c, place: rule{hosts: c.hosts, hostRegex: c.hostRegex}} // the hosts are for the index
	g.others.byPath = false
	for _, p := range c.paths {
		p = bytes.TrimSuffix(foldCase(nil, p), []byte("/"))
		g.place.paths = append(g.place.paths, p, append(slices.Clone(p), '/'))
	}
	for _, p := range c.prefixes {
		g.place.prefixes = append(g.place.prefixes, foldCase(nil, p))
	}
	for _, p := range c.begins {
		g.place.begins = append(g.place.begins, foldCase(nil, p))
	}
	if c.regex != nil {
		g.place.regex = withFoldedLiterals(c.regex)
	}
	return g
}

// foldCase appends a path in lower case. Letters pass through upper case first, since Java and .NET take "ı" for "i".
func foldCase(dst, path []byte) []byte {
	for i := 0; i < len(path); {
		c, n := path[i], 1
		switch {
		case 'A' <= c && c <= 'Z':
			dst = append(dst, c+'a'-'A')
		case c < utf8.RuneSelf:
			dst = append(dst, c)
		default:
			var r rune
			r, n = utf8.DecodeRune(path[i:])
			dst = utf8.AppendRune(dst, unicode.ToLower(unicode.ToUpper(r)))
		}
		i += n
	}
	return dst
}

// withFoldedLiterals returns an expression whose literal text matches in any case. Classes stay as they are, or a
// refusal of [A-Z] would refuse every path.
func withFoldedLiterals(re *regexp.Regexp) *regexp.Regexp {
	tree, err := syntax.Parse(re.String(), syntax.Perl)
	if err != nil {
		panic(err) // it has been compiled before
	}
	var fold func(*syntax.Regexp)
	fold = func(node *syntax.Regexp) {
		if node.Op == syntax.OpLiteral {
			node.Flags |= syntax.FoldCase
		}
		for _, sub := range node.Sub {
			fold(sub)
		}
	}
	fold(tree)
	return regexp.MustCompile(tree.String())
}

// coversPath reports whether the guard is about a literal path. folded is that path after foldCase.
func (g *guard) coversPath(path, folded []byte) bool {
	if g.place.matchesPath(folded) {
		return true
	}
	re := g.place.regex
	if re == nil {
		return false
	}
	trimmed, hadSlash := bytes.CutSuffix(folded, []byte("/"))
	return !bytes.Equal(path, folded) && re.Match(path) || hadSlash && len(trimmed) > 0 && re.Match(trimmed)
}

func (g *guard) fits(r *Request, host, path, folded []byte) bool {
	return g.others.mismatch(r, host, path) == matches && g.coversPath(path, folded)
}

// decidesBeforeRewrite reports whether the guard names all paths of a rule, as protected or as excepted. Then the file
// has said what holds for that rule's requests, and their rewritten path does not count. Only the configuration decides
// this, so a client cannot choose a path that brings it about.
func (g *guard) decidesBeforeRewrite(c *rule) bool {
	return every(c.samples, func(s sample) bool {
		return g.coversPath(s.path, s.folded) || slices.ContainsFunc(g.others.except, func(e rule) bool { return e.matchesPath(s.path) })
	})
}

// A sample stands for all paths that one item of a rule's conditions fits.
type sample struct{ path, folded []byte }

// samplePaths returns a sample for each item. Where a client can choose the end of the path, the sample ends in a name
// that no file has.
func (c *rule) samplePaths() (all []sample) {
	const anyName = "\x00"
	add := func(path string) { all = append(all, sample{[]byte(path), foldCase(nil, []byte(path))}) }
	for _, p := range c.paths {
		add(string(p))
	}
	for _, p := range c.prefixes {
		add(string(p) + "/" + anyName)
	}
	for _, p := range c.begins {
		add(string(p) + anyName)
	}
	if c.regex != nil || !c.byPath {
		add(cmp.Or(anchoredStart(c.Regex), "/") + anyName)
	}
	return all
}

// readings yields a path as it is written and in each other way that a server may read it, each also after foldCase. It
// leaves s.literal alone, which AppendPath needs.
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

// guards reports whether the rule keeps some requests from the backends.
func (r *Rule) guards() bool {
	return r.refuses() || r.forwards() && (r.Auth != "" || r.Rate != nil || len(r.Filters) > 0)
}

// guards reports whether the filter can refuse a client.
func (f *Filter) guards() bool {
	return f.Auth != "" || f.ForwardAuth != nil || f.Rate != nil || f.KeyRate != nil || len(f.Allow)+len(f.Deny) > 0
}

// newGap describes the paths that a rule leaves to later ones by its negated conditions. If a later rule protects them,
// the earlier one must not take their other spellings past it.
func newGap(c rule, index int) guard {
	g := newGuard(newRule(&Rule{Paths: c.NotPaths, Prefixes: c.NotPrefixes, Regex: c.NotRegex}), index)
	g.others = c
	g.others.except = slices.DeleteFunc(slices.Clone(c.except), func(e rule) bool { return e.byPath })
	return g
}

// findGuards fills t.guards and t.gaps. With raw paths there are none, since rules then compare byte for byte.
func (t *Table) findGuards() {
	if t.raw {
		return
	}
	var places []rule
	var gaps []guard
	for i, c := range t.rules {
		if c.guards() {
			t.gaps = gaps // those after the last protection do not matter
		}
		if c.guards() && c.byPath {
			t.guards = append(t.guards, newGuard(c, i))
			places = append(places, t.guards[len(t.guards)-1].place)
		}
		if c.forwards() && len(c.NotPaths)+len(c.NotPrefixes)+len(c.NotRegex) > 0 {
			gaps = append(gaps, newGap(c, i))
		}
	}
	t.guardIndex = newIndex(places)
}

// HasGuards reports whether [Table.Protect] can find anything.
func (t *Table) HasGuards() bool { return len(t.guards)+len(t.gaps) > 0 }

// Protect finds the rules that protect the request although it does not follow them: they fit its path in other letter
// case or with another final slash, or fit the path that its own rule rewrites it to. i is the result of the last Match
// with s.
//
// If one of these rules refuses, the request follows it instead of rule i. Otherwise follows is i, and the request
// must also meet Auth, Rate and Filters of the rules in also. Protect allocates only for that list.
func (t *Table) Protect(i int, r *Request, s *Scratch) (follows int, also []int) {
	if !t.HasGuards() || len(r.Path) == 0 || r.Path[0] != '/' || i >= 0 && !t.rules[i].forwards() {
		return i, nil
	}
	for path, folded := range s.readings(r.Path) {
		t.eachProtection(r, s.host, path, folded, i, func(k int, _ *guard) { also = append(also, k) })
	}
	if i >= 0 && t.Rewrites(i) {
		own := &t.rules[i]
		s.sent, _ = t.AppendPath(s.sent[:0], i, r, s) // if it fails, the request is refused anyway
		for path, folded := range s.readings(s.sent) {
			t.eachProtection(r, s.host, path, folded, i, func(k int, by *guard) {
				if (t.rules[k].refuses() || t.sharePool(own, &t.rules[k])) && !by.decidesBeforeRewrite(own) {
					also = append(also, k)
				}
			})
		}
	}
	slices.Sort(also)
	for _, k := range also {
		if t.rules[k].refuses() {
			return k, nil
		}
	}
	return i, slices.Compact(also)
}

// eachProtection calls found with each rule but own that protects one reading of a path, and with the guard or gap that names
// the path. A rule that forwards exactly this path is an exception to the guards after it.
func (t *Table) eachProtection(r *Request, host, path, folded []byte, own int, found func(rule int, by *guard)) {
	var gap *guard
	for k := range t.gaps {
		if t.gaps[k].fits(r, host, path, folded) {
			gap = &t.gaps[k]
			break
		}
	}
	if gap != nil { // it may leave the path to a rule that protects all remaining requests
		if k := t.firstBesideGaps(r, host, path, folded); k > gap.index && k != own && t.rules[k].guards() && !t.rules[k].byPath {
			found(k, gap)
		}
	}
	try := func(g *guard) {
		if g.index == own || !g.fits(r, host, path, folded) {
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

// firstBesideGaps is [Table.first], but passes over the rules that exclude another spelling of the path.
func (t *Table) firstBesideGaps(r *Request, host, path, folded []byte) int {
	for k := t.first(r, host, path); k >= 0 && k < len(t.rules); k++ {
		excludes := func(g guard) bool { return g.index == k && g.coversPath(path, folded) }
		if t.rules[k].mismatch(r, host, path) == matches && !slices.ContainsFunc(t.gaps, excludes) {
			return k
		}
	}
	return -1
}

// sharePool reports whether two rules that forward can reach the same pool. A path means something else in another one.
func (t *Table) sharePool(a, b *rule) bool {
	pool := ""
	if t.fallback != nil {
		pool = t.fallback.Pool
	}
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

// AfterRewrite returns the filters that protect paths, and so must see the path to which rule i of a table rewrites a
// request. It is empty for most rules.
func (t *Filters) AfterRewrite(rules *Table, i int) (set uint64) {
	if i < 0 || !rules.Rewrites(i) || !rules.rules[i].forwards() {
		return 0
	}
	for k, g := range t.guards {
		if g != nil && !g.decidesBeforeRewrite(&rules.rules[i]) {
			set |= 1 << k
		}
	}
	return set
}

// MatchRewritten returns those of the filters from [Filters.AfterRewrite] that fit a reading of the rewritten path. ok is
// false if the request must be refused, because that path has a dot segment.
func (t *Filters) MatchRewritten(among uint64, r *Request, rewritten []byte, s *Scratch) (set uint64, ok bool) {
	s.host = plainHost(s.host[:0], r.Host)
	for path, folded := range s.readings(rewritten) {
		if hasDotSegment(path) {
			return 0, false
		}
		for rest := among; rest != 0; rest &= rest - 1 {
			if k := bits.TrailingZeros64(rest); t.guards[k].fits(r, s.host, path, folded) {
				set |= 1 << k
			}
		}
	}
	return set, true
}
