package route

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
)

// CompileFor is [Compile] for a frontend with the given default pool, which is "" if the frontend has none. Its table
// is more lenient with a path that servers read in different ways. If the readings match different rules, it refuses
// the path only if those rules protect it differently. Otherwise the request follows the rule that matches the path as
// it is written.
func CompileFor(rules []Rule, pool string) (*Table, error) {
	return CompileFrontend(rules, pool, false)
}

// CompileFrontend is [CompileFor], unless raw is true. Then the table compares and rewrites paths byte for byte as they
// are written, and refuses no path. Its rules can choose a pool, but cannot protect a path, because a client can reach
// the same page with another spelling.
func CompileFrontend(rules []Rule, pool string, raw bool) (*Table, error) {
	return newTable(rules, raw, &rule{Rule: &Rule{Pool: pool}})
}

// interchangeable reports whether a request may follow rule i although another reading of its path matches rule k.
// -1 stands for no rule.
func (t *Table) interchangeable(i, k int) bool {
	if i == k || t.fallback == nil {
		return i == k
	}
	a, b := t.fallback, t.fallback
	if i >= 0 {
		a = &t.rules[i]
	}
	if k >= 0 {
		b = &t.rules[k]
	}
	poolA, poolB := cmp.Or(a.Pool, t.fallback.Pool), cmp.Or(b.Pool, t.fallback.Pool)
	forwards := func(r *rule, pool string) bool {
		return r.Status == 0 && r.Redirect == "" && (pool != "" || len(r.Split) > 0)
	}
	switch {
	case !forwards(a, poolA) || !forwards(b, poolB), !a.protectsLike(b):
		return false
	// Both rules may lead to the same pool. If either rewrites the path, its purpose may be to confine requests to a
	// part of that pool's paths, so the other rule cannot stand in for it.
	case len(a.Split)+len(b.Split) > 0 || poolA == poolB:
		if a.ReplacePrefix+a.Rewrite+b.ReplacePrefix+b.Rewrite != "" {
			return false
		}
		if poolA == poolB && slices.Equal(a.Split, b.Split) {
			return true
		}
	}
	return !a.readsPath() // a rule with conditions on the path may be meant to expose only some paths of its pool
}

// protectsLike reports whether two rules check and change a request in the same way, apart from its path and its pool.
// It is false if either rule has a rate limit, because each rule counts its own requests.
func (c *rule) protectsLike(o *rule) bool {
	return c.Rate == nil && o.Rate == nil && c.Auth == o.Auth && c.BodyLimit == o.BodyLimit &&
		slices.Equal(c.Filters, o.Filters) && slices.Equal(c.URLRedirects, o.URLRedirects) &&
		slices.Equal(c.SetRequest, o.SetRequest) && slices.Equal(c.AddRequest, o.AddRequest) &&
		slices.Equal(c.RemoveRequest, o.RemoveRequest)
}

// Hidden says that an earlier rule takes requests from a later rule, so that they bypass the later rule's protection.
type Hidden struct {
	By, Rule int    // indexes of the earlier and the later rule
	What     string // "password", "limit" or "refusal"
}

// Hidden finds the rules by which requests may bypass a later rule that protects, and pairs each with the first such
// later rule. Two regular expressions are assumed to overlap, unless they are anchored and begin differently.
func (t *Table) Hidden() (all []Hidden) {
	protectors := protectorsOf(t.rules)
	lastTaker := map[int]int{} // as a rule, the same one takes a later rule's requests each time
	for i := range t.rules {
		first := &t.rules[i]
		if !first.forwards() {
			continue
		}
		protecting := protectors.near(first)
		above, _ := slices.BinarySearch(protecting, i)
		for _, k := range protecting[above:] {
			later := &t.rules[k]
			takesCommonRequests := func(j int) bool { return t.rules[j].coversCommon(first, later) }
			what := first.hides(later)
			if k == i || what == "" || !first.overlaps(later) {
				continue
			}
			if j, known := lastTaker[k]; known && takesCommonRequests(j) {
				continue
			}
			taker := slices.IndexFunc(protecting[:above], takesCommonRequests)
			if taker < 0 {
				all = append(all, Hidden{i, k, what})
				break
			}
			lastTaker[k] = protecting[taker]
		}
	}
	return all
}

// protectors are the indexes of the rules with a protection, in ascending order.
type protectors struct {
	all     []int
	byHost  map[string][]int // those that are only for exact hosts
	general []int            // the others
}

func protectorsOf(rules []rule) protectors {
	p := protectors{byHost: map[string][]int{}}
	for k := range rules {
		r := &rules[k]
		if r.Auth == "" && r.Rate == nil && r.Status < 400 {
			continue
		}
		if p.all = append(p.all, k); !r.hasOnlyExactHosts() {
			p.general = append(p.general, k)
			continue
		}
		for _, h := range r.hosts {
			p.byHost[string(h.name)] = append(p.byHost[string(h.name)], k)
		}
	}
	return p
}

// near leaves out rules that are for other hosts than r, so that many sites are not compared with each other.
func (p protectors) near(r *rule) []int {
	if !r.hasOnlyExactHosts() {
		return p.all
	}
	near := slices.Clone(p.general)
	for _, h := range r.hosts {
		near = append(near, p.byHost[string(h.name)]...)
	}
	slices.Sort(near)
	return slices.Compact(near)
}

func (c *rule) hasOnlyExactHosts() bool {
	return len(c.hosts) > 0 && c.hostRegex == nil && every(c.hosts, func(h host) bool { return !h.wildcard })
}

// HiddenFor returns the protections that a request bypasses by matching rule i: the later rules that also fit the
// request, and have a protection that rule i lacks.
func (t *Table) HiddenFor(r *Request, i int) (all []Hidden) {
	var path []byte
	if bytes.HasPrefix(r.Path, []byte("/")) {
		path = compared(r.Path, t.raw)
	}
	host := plainHost(nil, r.Host)
	for k := i + 1; i >= 0 && k < len(t.rules); k++ {
		if what := t.rules[i].hides(&t.rules[k]); what != "" && t.rules[k].mismatch(r, host, path) == matches {
			all = append(all, Hidden{i, k, what})
		}
	}
	return all
}

// hides names a protection that the rule later has and c does not: "password", "limit" or "refusal". It returns "" if
// there is none. A rule for a part of the later one may lift its refusal, or ask for another password.
func (c *rule) hides(later *rule) string {
	isException := func() bool { return later.covers(c) && !c.shadows(later) }
	switch {
	case !c.forwards():
		return ""
	case later.Auth != "" && c.Auth != later.Auth && (c.Auth == "" || !isException()):
		return "password"
	case later.Rate != nil && c.Rate == nil:
		return "limit"
	case later.Status/100 == 4 && !isException():
		return "refusal"
	}
	return ""
}

// overlaps reports whether a request may fit both rules.
func (c *rule) overlaps(o *rule) bool {
	excludes := func(a, b *rule) bool {
		return slices.ContainsFunc(a.except, func(e rule) bool { return e.covers(b) })
	}
	switch {
	case c.hasOtherHostsThan(o),
		c.byPath && o.byPath && !c.sharesPath(o) && !o.sharesPath(c),
		len(c.Methods) > 0 && len(o.Methods) > 0 && !slices.ContainsFunc(c.Methods, func(m string) bool { return slices.Contains(o.Methods, m) }),
		len(c.Sources) > 0 && len(o.Sources) > 0 && !c.sharesSource(o):
		return false
	}
	return !excludes(c, o) && !excludes(o, c)
}

// hasOtherHostsThan reports whether both rules have conditions on the host, and no host can fit both.
func (c *rule) hasOtherHostsThan(o *rule) bool {
	return c.byHost && o.byHost && !c.sharesHost(o) && !o.sharesHost(c)
}

// sharesHost reports whether one of c's hosts may fit o.
func (c *rule) sharesHost(o *rule) bool {
	regexesOverlap := c.hostRegex != nil && o.hostRegex != nil && startAlike(c.HostRegex, o.HostRegex)
	return regexesOverlap || slices.ContainsFunc(c.hosts, func(h host) bool {
		return o.coversHost(h) || h.wildcard && o.hostRegex != nil
	})
}

func (c *rule) coversHost(h host) bool {
	if !h.wildcard {
		return c.matchesHost(h.name)
	}
	return slices.ContainsFunc(c.hosts, func(o host) bool { return o.wildcard && bytes.Equal(o.name, h.name) })
}

// sharesPath reports whether one of c's paths may fit o.
func (c *rule) sharesPath(o *rule) bool {
	below := func(p []byte) bool {
		if o.regex == nil {
			return o.matchesPath(p) || len(p) == 0
		}
		start := anchoredStart(o.Regex)
		return o.matchesPath(p) || strings.HasPrefix(start, string(p)) || strings.HasPrefix(string(p), start)
	}
	regexesOverlap := c.regex != nil && o.regex != nil && startAlike(c.Regex, o.Regex)
	return regexesOverlap || slices.ContainsFunc(c.paths, o.matchesPath) ||
		slices.ContainsFunc(c.prefixes, below) || slices.ContainsFunc(c.begins, below)
}

// startAlike reports whether the anchored starts of two expressions leave room for a text that matches both.
func startAlike(a, b string) bool {
	const dot = "\x00" // stands for an escaped dot, at which anchoredStart would stop
	a, b = anchoredStart(strings.ReplaceAll(a, `\.`, dot)), anchoredStart(strings.ReplaceAll(b, `\.`, dot))
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// anchoredStart returns the literal text with which every match of an anchored expression begins: "/v" for "^/v[0-9]".
// It returns "" if it finds no such text.
func anchoredStart(expr string) string {
	rest, anchored := strings.CutPrefix(expr, "^")
	if !anchored || strings.Contains(rest, "|") {
		return ""
	}
	i := strings.IndexAny(rest, `\.+*?()[]{}^$`)
	switch {
	case i < 0:
		return rest
	case strings.Contains("*?{", rest[i:i+1]): // a quantifier, which may make the preceding character optional
		return rest[:max(0, i-1)]
	}
	return rest[:i]
}

// covers reports whether every request that fits o is known to fit c.
func (c *rule) covers(o *rule) bool { return c.coversCommon(o, o) }

// coversCommon reports whether every request that fits both a and b is known to fit c.
func (c *rule) coversCommon(a, b *rule) bool {
	for _, covers := range conditionsCovered {
		if !covers(c, a) && (a == b || !covers(c, b)) {
			return false
		}
	}
	return len(c.except) == 0 && !c.byCertificate
}

// conditionsCovered reports, for each kind of condition, whether every request that fits o's is known to fit c's.
var conditionsCovered = []func(c, o *rule) bool{
	(*rule).coversHosts,
	(*rule).coversPaths,
	(*rule).coversMethods,
	func(c, o *rule) bool { return subset(c.Headers, o.Headers) },
	func(c, o *rule) bool { return subset(c.HeaderRegex, o.HeaderRegex) },
	func(c, o *rule) bool { return subset(c.QueryRegex, o.QueryRegex) },
	func(c, o *rule) bool { return len(c.Sources) == 0 || len(o.Sources) > 0 && c.coversSources(o) },
}

func (c *rule) coversHosts(o *rule) bool {
	return !c.byHost || o.byHost && (o.HostRegex == "" || o.HostRegex == c.HostRegex) && every(o.hosts, c.coversHost)
}

func (c *rule) coversPaths(o *rule) bool {
	below := func(p []byte) bool { return c.prefix(p) >= 0 || c.begin(p) }
	return !c.byPath || o.byPath && every(o.paths, c.matchesPath) && every(o.prefixes, below) &&
		(o.Regex == c.Regex || o.regex == nil && every(o.begins, below))
}

// coversMethods reports whether c's list of methods allows every method that o's list allows. An empty list allows all.
func (c *rule) coversMethods(o *rule) bool {
	return len(c.Methods) == 0 || len(o.Methods) > 0 && subset(o.Methods, c.Methods)
}

func every[T any](list []T, is func(T) bool) bool {
	return !slices.ContainsFunc(list, func(v T) bool { return !is(v) })
}

func subset[T comparable](a, b []T) bool {
	return every(a, func(v T) bool { return slices.Contains(b, v) })
}
