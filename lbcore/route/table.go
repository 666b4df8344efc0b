package route

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Table is a list of rules, ready for use. Its results never change, and it may be used by many goroutines.
type Table struct {
	rules []rule
	paths bool // some rule looks at paths, or has an expression that rewrites them
	hosts bool // some rule looks at hosts
	raw   bool // paths are compared as they are written

	sources bool // some rule looks at the clients' addresses

	index *index // nil if there are no more than fewRules rules

	guards     []guard // the rules that protect some paths, in order
	gaps       []guard // paths that a rule excludes, and that a later rule may protect; see newGap
	afterGaps  []guard // the rules with path conditions that come after a gap; filled only if the frontend has no pool
	guardIndex *index  // an index of guards; nil if there are no more than fewRules

	// fallback stands for the requests that fit no rule, and holds the frontend's pool. If it is nil, all readings of a
	// path must match the same rule. See CompileFor.
	fallback *rule
}

// rule is a compiled Rule.
type rule struct {
	*Rule         // the rule as it was given; matching mostly uses the fields below
	hosts         []host
	hostRegex     *regexp.Regexp
	methods       [][]byte
	paths         [][]byte       // decoded by the function literal, unless Table.raw is set
	prefixes      [][]byte       // like paths, but without a final slash
	begins        [][]byte       // the prefixes of a Regex such as "^/api|^/shop"; see literalPrefixes
	regex         *regexp.Regexp // the compiled Regex; nil if there is none, or if the field begins stands in for it
	rewrite       *regexp.Regexp // supplies the groups for Rewrite; nil if the rule has no Rewrite
	headers       []header
	queries       []*regexp.Regexp
	sources       Networks
	except        []rule    // the negated conditions
	verdicts      *verdicts // which protections apply to the rewritten paths; nil if the rule does not rewrite
	byHost        bool
	byPath        bool
	byCertificate bool
	refusal       bool // the rule refuses the requests that fit, so it also sees forged headers; see fields
}

type host struct {
	name     []byte // for a wildcard, the name from its first dot on
	wildcard bool
}

type header struct {
	name, value []byte
	regex       *regexp.Regexp // if not nil, the value must match this expression instead of being equal

	refuses bool // a request with the header is refused, so every spelling of the name counts; see SameVariable
}

// Compile makes a Table. The error has all [Problem]s of all rules.
func Compile(rules []Rule) (*Table, error) { return newTable(rules, false, nil) }

// Validate returns the error that [Compile] would return, at a small part of its cost.
func Validate(rules []Rule) error {
	var errs []error
	if len(rules) > MaxRules {
		errs = append(errs, fmt.Errorf("%d rules: want at most %d", len(rules), MaxRules))
	}
	names := make(map[string]bool, len(rules))
	for i := range rules {
		r := &rules[i]
		for _, p := range r.Problems() {
			errs = append(errs, fmt.Errorf("rule %q: %s: %s", r.Name, p.Key, p.Msg))
		}
		if names[r.Name] {
			errs = append(errs, fmt.Errorf("rule %q is given twice", r.Name))
		}
		names[r.Name] = true
	}
	return errors.Join(errs...)
}

func newTable(rules []Rule, raw bool, fallback *rule) (*Table, error) {
	if err := Validate(rules); err != nil {
		return nil, err
	}
	t := &Table{rules: make([]rule, 0, len(rules)), raw: raw, fallback: fallback}
	rules = slices.Clone(rules)
	for i := range rules {
		r := &rules[i]
		c := newRuleFor(r, raw)
		t.rules = append(t.rules, c)
		t.paths = t.paths || c.readsPath() || c.rewrite != nil
		t.hosts = t.hosts || c.byHost || len(r.NotHosts) > 0
		t.sources = t.sources || len(r.Sources)+len(r.NotSources) > 0
	}
	t.index = newIndex(t.rules)
	t.findGuards()
	return t, nil
}

// compared returns the form in which a path is compared.
func compared(path []byte, raw bool) []byte {
	if !raw {
		path, _, _ = literal(nil, path)
	}
	return path
}

func newRule(r *Rule) rule { return newRuleFor(r, false) }

func newRuleFor(r *Rule, raw bool) rule {
	c := rule{Rule: r}
	for _, h := range r.Hosts {
		h = strings.ToLower(h)
		suffix, wildcard := strings.CutPrefix(h, "*")
		c.hosts = append(c.hosts, host{[]byte(suffix), wildcard})
	}
	if r.HostRegex != "" {
		c.hostRegex = regexp.MustCompile(anyByte(r.HostRegex))
	}
	c.byHost = len(c.hosts) > 0 || c.hostRegex != nil
	for _, m := range r.Methods {
		c.methods = append(c.methods, []byte(m))
	}
	for _, p := range r.Paths {
		l := compared([]byte(p), raw)
		c.paths = append(c.paths, l)
	}
	for _, p := range r.Prefixes {
		l := compared([]byte(p), raw)
		c.prefixes = append(c.prefixes, bytes.TrimSuffix(l, []byte("/")))
	}
	if begins, ok := literalPrefixes(r.Regex); ok && (r.Rewrite == "" || r.RewriteRegex != "") {
		c.begins = begins
	} else if r.Regex != "" {
		c.regex = regexp.MustCompile(anyByte(r.Regex))
	}
	switch {
	case r.RewriteRegex != "":
		c.rewrite = regexp.MustCompile(anyByte(r.RewriteRegex))
	case r.Rewrite != "":
		c.rewrite = c.regex
	}
	for _, h := range r.Headers {
		c.headers = append(c.headers, header{bytes.ToLower([]byte(h[0])), []byte(h[1]), nil, r.refuses()})
	}
	for _, h := range r.HeaderRegex {
		c.headers = append(c.headers, header{bytes.ToLower([]byte(h[0])), nil, regexp.MustCompile(anyByte(h[1])), r.refuses()})
	}
	for _, expr := range r.QueryRegex {
		c.queries = append(c.queries, regexp.MustCompile(anyByte(expr)))
	}
	c.byCertificate = r.needsCertificate()
	c.refusal = r.refuses()
	c.sources = NewNetworks(r.Sources)
	c.byPath = len(c.paths)+len(c.prefixes)+len(c.begins) > 0 || c.regex != nil
	for _, e := range r.exceptions() {
		c.except = append(c.except, newRuleFor(&e, raw))
	}
	return c
}

// readsPath reports whether a condition, negated or not, is about the path.
func (c *rule) readsPath() bool {
	return c.byPath || len(c.NotPaths)+len(c.NotPrefixes)+len(c.NotRegex) > 0
}

// anyByte makes "." in expr match a line feed, too. Otherwise a client could evade an expression such as "^/a.*/b" by
// putting %0A into the path.
func anyByte(expr string) string { return "(?s:" + expr + ")" }

// Rules is the number of rules.
func (t *Table) Rules() int { return len(t.rules) }

// BySource reports whether some rule looks at Request.Source.
func (t *Table) BySource() bool { return t.sources }

// Rule returns the i-th rule as it was given.
func (t *Table) Rule(i int) *Rule { return t.rules[i].Rule }

// Match returns the index of the rule that the request matches, or -1. ok is false if the result depends on how a
// server reads the path: see the package's comment.
func (t *Table) Match(r *Request, s *Scratch) (i int, ok bool) {
	if t.hosts {
		s.host = plainHost(s.host[:0], r.Host)
	}
	if !t.paths || len(r.Path) == 0 || r.Path[0] != '/' {
		return t.first(r, s.host, nil), true
	}
	if t.raw {
		s.literal = append(s.literal[:0], r.Path...)
		return t.first(r, s.host, s.literal), true
	}
	var odd ambiguity
	var dots bool
	s.literal, odd, dots = literal(s.literal[:0], r.Path)
	if dots && s.hasDotSegment(s.literal, odd) {
		return -1, false
	}
	i = t.first(r, s.host, s.literal)
	if odd != 0 && !t.unambiguous(i, r, s, odd) {
		return -1, false
	}
	return i, true
}

// hasDotSegment reports whether a server may find a dot segment in the literal path.
func (s *Scratch) hasDotSegment(path []byte, odd ambiguity) bool {
	for how := range ambiguities {
		if how&^odd != 0 {
			continue
		}
		s.interpreted, s.tmp = interpret(s.interpreted[:0], s.tmp, path, how)
		if hasDotSegment(s.interpreted) {
			return true
		}
	}
	return false
}

// unambiguous reports whether every reading of the literal path matches rule i, or a rule that is interchangeable with
// it.
func (t *Table) unambiguous(i int, r *Request, s *Scratch, odd ambiguity) bool {
	for how := range ambiguities {
		if how == 0 || how&^odd != 0 {
			continue
		}
		s.interpreted, s.tmp = interpret(s.interpreted[:0], s.tmp, s.literal, how)
		if !t.interchangeable(i, t.first(r, s.host, s.interpreted)) {
			return false
		}
	}
	return true
}

// first returns the first rule that fits, or -1; path is nil for a request without one.
func (t *Table) first(r *Request, host, path []byte) int {
	if t.index != nil {
		return t.index.first(t, r, host, path)
	}
	for i := range t.rules {
		if t.rules[i].mismatch(r, host, path) == matches {
			return i
		}
	}
	return -1
}

// mismatch is why a rule does not fit.
type mismatch uint8

const (
	matches mismatch = iota
	otherHost
	otherMethod
	otherPath
	otherHeader
	otherSource
	otherQuery
	otherCertificate
	excluded
)

func (c *rule) mismatch(r *Request, host, path []byte) mismatch {
	switch {
	case c.byHost && !c.matchesHost(host):
		return otherHost
	case len(c.methods) > 0 && !containsText(c.methods, r.Method):
		return otherMethod
	case c.byPath && !c.matchesPath(path):
		return otherPath
	case !c.sources.Empty() && !c.sources.Contains(r.Source):
		return otherSource
	case c.byCertificate && !c.matchesCertificate(r.Certificate):
		return otherCertificate
	}
	for i := range c.headers {
		if !c.headers[i].matches(c.fields(r)) {
			return otherHeader
		}
	}
	for _, q := range c.queries {
		if !q.Match(r.Query) {
			return otherQuery
		}
	}
	for i := range c.except {
		if c.except[i].mismatch(r, host, path) == matches {
			return excluded
		}
	}
	return matches
}

func (c *rule) matchesHost(name []byte) bool {
	for i := range c.hosts {
		h := &c.hosts[i]
		switch {
		case !h.wildcard:
			if bytes.Equal(h.name, name) {
				return true
			}
		case len(name) > len(h.name) && bytes.HasSuffix(name, h.name):
			if bytes.IndexByte(name[:len(name)-len(h.name)], '.') < 0 {
				return true
			}
		}
	}
	return c.hostRegex != nil && c.hostRegex.Match(name)
}

func containsText(list [][]byte, b []byte) bool {
	for _, x := range list {
		if bytes.Equal(x, b) {
			return true
		}
	}
	return false
}

func (c *rule) matchesPath(path []byte) bool {
	return path != nil && (c.listsPath(path) || c.regex != nil && c.regex.Match(path))
}

// listsPath is like matchesPath, but ignores the rule's regular expression.
func (c *rule) listsPath(path []byte) bool {
	return containsText(c.paths, path) || c.prefix(path) >= 0 || c.begin(path)
}

// prefix returns the length of the rule's first prefix that fits the path, or -1. A ";" ends a segment as a slash does.
func (c *rule) prefix(path []byte) int {
	for _, p := range c.prefixes {
		if bytes.HasPrefix(path, p) && (len(path) == len(p) || path[len(p)] == '/' || path[len(p)] == ';') {
			return len(p)
		}
	}
	return -1
}

func (c *rule) begin(path []byte) bool {
	for _, b := range c.begins {
		if bytes.HasPrefix(path, b) {
			return true
		}
	}
	return false
}

// literalPrefixes returns the prefixes in an expression that consists only of anchored literals, such as
// "^/api|^/shop". ok is false for any other expression. Unlike expressions, prefixes can be looked up in the index,
// which is fast even with thousands of rules.
func literalPrefixes(expr string) (all [][]byte, ok bool) {
	for rest := expr; ; {
		if rest == "" || rest[0] != '^' {
			return nil, false
		}
		var text []byte
		i := 1
		for ; i < len(rest) && rest[i] != '|'; i++ {
			c := rest[i]
			if c == '\\' && i+1 < len(rest) {
				i++
				if c = rest[i]; c >= 0x80 || isAlphanumeric(c) {
					return nil, false // an escape such as \d or \x41, which is not plain text
				}
			} else if strings.IndexByte(`\.+*?()[]{}^$`, c) >= 0 {
				return nil, false
			}
			text = append(text, c)
		}
		if all = append(all, text); i == len(rest) {
			return all, true
		}
		rest = rest[i+1:]
	}
}

func isAlphanumeric(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// matches reports whether f has a line with the name and the value that h demands.
func (h *header) matches(f Fields) bool {
	for i := range f.NumFields() {
		name, value := f.Field(i)
		if !h.isNamed(name) {
			continue
		}
		if h.regex != nil && h.regex.Match(value) || h.regex == nil && (len(h.value) == 0 || bytes.Equal(value, h.value)) {
			return true
		}
	}
	return false
}

// isNamed reports whether a line of that name counts for h. "_" always counts as "-", since most apps cannot tell them apart.
// Other punctuation counts only in a refusal, so that no client can use it to meet a condition that lets it in.
func (h *header) isNamed(name []byte) bool {
	if h.refuses {
		return sameVariable(name, h.name)
	}
	return sameFieldName(name, h.name)
}

func sameFieldName(name, lower []byte) bool {
	if len(name) != len(lower) {
		return false
	}
	for i, c := range name {
		if fold(c) != fold(lower[i]) {
			return false
		}
	}
	return true
}

func fold(c byte) byte {
	switch {
	case 'A' <= c && c <= 'Z':
		return c + 'a' - 'A'
	case c == '_':
		return '-'
	}
	return c
}

// plainHost appends a host in lower case, without port and final dot.
func plainHost(dst, host []byte) []byte {
	for _, c := range withoutPort(host) {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return bytes.TrimSuffix(dst, []byte("."))
}

func withoutPort(host []byte) []byte {
	if i := bytes.LastIndexByte(host, ':'); i >= 0 && bytes.IndexByte(host[i:], ']') < 0 {
		return host[:i]
	}
	return host
}

// Explanation says why a request matches its rule.
type Explanation struct {
	Winner        int    // index of the rule; -1: none
	Guards        []int  // other rules whose protection the request must meet: see [Table.Protect]
	RewrittenInto []int  // the Guards that the rewritten path fits exactly; see [Table.RewritesInto]
	Why           string // why the request is refused; else empty
	Path          string // the path as it was compared, decoded; empty if there is none
	Sends         string // the path that the backend gets, or that replaces {path} in a redirect

	Location string // the target, if the rule redirects
	Steps    []Step // one for each rule up to the first that fits
}

// Step is one rule that was looked at.
type Step struct {
	Rule string
	Fits bool
	Why  string // why the rule does not fit

	Header string // if Why quotes a header's required value, which may be a secret: that header's name
}

// Explain describes what Match and Protect do, step by step. It is slow.
func (t *Table) Explain(r *Request) Explanation {
	var s Scratch
	i, ok := t.Match(r, &s)
	e := Explanation{Winner: i, Path: string(s.literal)}
	if !ok {
		e.Why = t.whyAmbiguous(r, &s)
		return e
	}
	e.Winner, e.Guards = t.Protect(i, r, &s)
	e.RewrittenInto = slices.DeleteFunc(slices.Clone(e.Guards), func(k int) bool { return !t.RewritesInto(i, k, r, &s) })
	var path []byte
	if len(r.Path) > 0 && r.Path[0] == '/' {
		path = compared(r.Path, t.raw)
		e.Path = string(path)
	}
	host := plainHost(nil, r.Host)
	for k := range t.rules {
		if k > i && i >= 0 {
			break
		}
		why := t.rules[k].mismatch(r, host, path)
		step := Step{Rule: t.rules[k].Name, Fits: why == matches, Why: t.rules[k].explain(why, string(host), r, string(path))}
		if why == otherHeader {
			if name, value := t.rules[k].missing(r); value != "" {
				step.Header = name
			}
		}
		e.Steps = append(e.Steps, step)
	}
	e.Sends = string(r.Path)
	if i = e.Winner; i >= 0 {
		sends, ok := t.AppendPath(nil, i, r, &s)
		if e.Sends = string(sends); !ok {
			e.Why = fmt.Sprintf("rule %s would rewrite the path to one with a dot segment", t.rules[i].Name)
			return e
		}
		at, ok := t.AppendLocation(nil, i, r, &s)
		if e.Location = string(at); !ok {
			e.Why = "the request names no host"
		}
	}
	return e
}

func (c *rule) explain(r mismatch, host string, req *Request, path string) string {
	switch r {
	case otherHost:
		want := list(c.Hosts)
		switch {
		case c.HostRegex != "" && want == "":
			want = "matched by " + c.HostRegex
		case c.HostRegex != "":
			want += " or matched by " + c.HostRegex
		}
		return fmt.Sprintf("host is %q, not %s", host, want)
	case otherMethod:
		return fmt.Sprintf("method is %s, not %s", req.Method, strings.Join(c.Methods, " or "))
	case otherPath:
		var want []string
		if len(c.Paths) > 0 {
			want = append(want, list(c.Paths))
		}
		if len(c.Prefixes) > 0 {
			want = append(want, "below "+list(c.Prefixes))
		}
		if c.Regex != "" {
			want = append(want, "matched by "+c.Regex)
		}
		return fmt.Sprintf("path is %q, not %s", path, strings.Join(want, " or "))
	case otherSource:
		if !req.Source.IsValid() {
			return "it is for clients in " + joinNetworks(c.Sources, " or ")
		}
		return fmt.Sprintf("the client, %s, is not in %s", req.Source, joinNetworks(c.Sources, " or "))
	case otherCertificate:
		if req.Certificate == nil {
			return "it is for clients with a certificate"
		}
		return fmt.Sprintf("it is for other certificates than that of %s", req.Certificate.Subject)
	case otherHeader:
		name, value := c.missing(req)
		if value == "" {
			return "there is no header " + name
		}
		return fmt.Sprintf("no header %s is %s", name, value)
	case excluded:
		for i := range c.except {
			if c.except[i].mismatch(req, []byte(host), []byte(path)) == matches {
				return c.except[i].Name + " excludes it"
			}
		}
	case otherQuery: // the message leaves out the expression, which may hold a secret
		return fmt.Sprintf("query is %q, which query_regex does not match", req.Query)
	}
	return ""
}

// missing returns the first header that a request lacks, and what its value must be; an empty text means any value.
func (c *rule) missing(r *Request) (name, value string) {
	for i := range c.headers {
		switch h := &c.headers[i]; {
		case h.matches(c.fields(r)):
		case h.regex != nil:
			h := c.HeaderRegex[i-len(c.Headers)]
			return h[0], "matched by " + h[1]
		case len(h.value) == 0:
			return c.Headers[i][0], ""
		default:
			return c.Headers[i][0], fmt.Sprintf("%q", h.value)
		}
	}
	return "", ""
}

func list(words []string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = fmt.Sprintf("%q", w)
	}
	return strings.Join(quoted, " or ")
}

// whyAmbiguous says why Match has refused the request's path. s.literal must still hold that path.
func (t *Table) whyAmbiguous(r *Request, s *Scratch) string {
	_, odd, dots := literal(nil, r.Path)
	if dots && s.hasDotSegment(s.literal, odd) {
		return "the path contains a dot segment, at least for some servers; clients must resolve these before they send a request"
	}
	plain := t.first(r, s.host, s.literal)
	for how := ambiguity(1); how < ambiguities; how++ {
		if how&^odd != 0 {
			continue
		}
		s.interpreted, s.tmp = interpret(s.interpreted[:0], s.tmp, s.literal, how)
		if i := t.first(r, s.host, s.interpreted); !t.interchangeable(plain, i) {
			return fmt.Sprintf("the path can be read as %q, which matches %s, and as %q, which matches %s", s.literal, t.describeRule(plain), s.interpreted, t.describeRule(i))
		}
	}
	return ""
}

func (t *Table) describeRule(i int) string {
	if i < 0 {
		return "no rule"
	}
	return "rule " + t.rules[i].Name
}
