package haproxy

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// Conditions of HAProxy (configuration.txt, 7) consist of names of ACLs and of anonymous ACLs, which must all be true.
// "or" separates alternatives, and "!" negates.

// literal is one part of a condition: one of the matches must fit, or, if negated, none of them.
type literal struct {
	any     []match
	negated bool
	acls    []report.Position // lines of the ACL's definition
}

// reader reads the conditions of one section, for one of its binds.
type reader struct {
	front     *proxy // the section with the bind
	section   *proxy // the one that has body, if front is nil; it may be nil, too
	body      []directive
	tls       bool            // the bind uses TLS
	certified tristate        // its clients have shown a certificate
	port      string          // port of the bind
	raw       bool            // the conditions are evaluated before any http-request line
	passwords bool            // the conditions may ask for a password
	at        report.Position // the http-request line with the condition; zero: the condition comes after all of these
	before    []directive     // lines of the frontend, if body belongs to a backend
	upstream  []directive     // lines of the backends, if body belongs to a frontend and its conditions may test responses
	patterns  *patternFiles
}

// appliesToBackend reports whether the lines of a section apply to requests that go to its servers. HAProxy skips them if it is the
// section with the bind, since they have been applied already.
func (r reader) appliesToBackend(to *proxy) bool { return to != nil && to != r.front }

// unsupportedError names the part of a condition that has no counterpart.
type unsupportedError struct{ what string }

func (e unsupportedError) Error() string {
	return fmt.Sprintf("its condition is not understood (%s): a rule can match host, path, query, method, headers and client networks", e.what)
}

// condition parses the words after if or unless into alternatives. All parts of an alternative must be true.
func (r reader) condition(w []string, unless bool) (alternatives [][]literal, err error) {
	now := []literal{}
	for i := 0; i < len(w); {
		negated := false
		for i < len(w) && strings.HasPrefix(w[i], "!") { // it may be a word of its own
			w = slices.Clone(w)
			if negated, w[i] = !negated, w[i][1:]; w[i] == "" {
				i++
			}
		}
		if i == len(w) {
			return nil, errors.New("its condition ends where a negated part should follow")
		}
		if w[i] == "or" || w[i] == "||" {
			alternatives, now = append(alternatives, now), []literal{}
			i++
			continue
		}
		l, n, err := r.part(w[i:])
		if err != nil {
			return nil, err
		}
		l.negated = l.negated != negated
		now = append(now, l)
		i += n
	}
	alternatives = append(alternatives, now)
	if slices.ContainsFunc(alternatives, func(a []literal) bool { return len(a) == 0 }) {
		return nil, errors.New("its condition is empty")
	}
	if unless {
		return negate(alternatives)
	}
	return alternatives, nil
}

// negate negates a condition: in each alternative, one part must be false.
func negate(alternatives [][]literal) ([][]literal, error) {
	out := [][]literal{nil}
	for _, a := range alternatives {
		var next [][]literal
		for _, o := range out {
			for _, l := range a {
				l.negated = !l.negated
				next = append(next, append(slices.Clone(o), l))
			}
		}
		if out = next; len(out) > maxRules {
			return nil, errMany
		}
	}
	return out, nil
}

// part parses the first part of w, which has n words.
func (r reader) part(w []string) (l literal, n int, err error) {
	if w[0] != "{" {
		l, err = r.named(w[0])
		return l, 1, err
	}
	end := slices.Index(w, "}")
	if end < 2 {
		return l, 0, errors.New("its condition has a { without a }")
	}
	w, l.negated = presence(w[1:end])
	l.any, err = r.criterion(w)
	return l, end + 1, err
}

// headerCount matches the fetches that count a header.
var headerCount = lazyregexp.New(`^((req\.|res\.)?f?|s)hdr_cnt\(`)

// presence turns a criterion for a missing header into one for its presence, which is to be negated. It returns any other
// criterion unchanged.
func presence(w []string) (criterion []string, negated bool) {
	if headerCount().MatchString(w[0]) && slices.Contains([]string{"0", "eq 0", "le 0", "lt 1"}, strings.TrimPrefix(strings.Join(w[1:], " "), "-m int ")) {
		return []string{w[0], "gt", "0"}, true
	}
	return w, false
}

// predefined are ACLs that exist without a definition (configuration.txt, 7.4).
var predefined = map[string][]string{
	"TRUE": {"always_true"}, "FALSE": {"always_false"}, "LOCALHOST": {"src", "127.0.0.0/8", "::1"}, "METH_GET": {"method", "GET", "HEAD"},
	"METH_HEAD": {"method", "HEAD"}, "METH_POST": {"method", "POST"}, "METH_PUT": {"method", "PUT"}, "METH_DELETE": {"method", "DELETE"},
	"METH_OPTIONS": {"method", "OPTIONS"}, "METH_TRACE": {"method", "TRACE"}, "METH_CONNECT": {"method", "CONNECT"},
}

// named finds an ACL by name. Several lines with one name are alternatives.
func (r reader) named(name string) (l literal, err error) {
	definitions := r.index(r.body).acls[name]
	for _, d := range definitions {
		w := d.words[2:]
		if len(definitions) == 1 {
			w, l.negated = presence(w)
		}
		any, err := r.criterion(w)
		if err != nil {
			return l, err
		}
		l.any, l.acls = append(l.any, any...), append(l.acls, d.Position)
	}
	l.any = mergeMatches(l.any)
	if len(l.acls) > 0 {
		return l, nil
	}
	w := predefined[name]
	if w == nil {
		return l, unsupportedError{"there is no acl " + name}
	}
	l.any, err = r.criterion(w)
	return l, err
}

// mergeMatches merges the matches that only check networks into one match, and those that only check paths into another.
func mergeMatches(all []match) (out []match) {
	for _, m := range all {
		alike := func(o match) bool {
			return m.bySourcesAlone() && o.bySourcesAlone() ||
				m.equals(match{paths: m.paths}) && o.equals(match{paths: o.paths}) && len(o.paths) > 0
		}
		if i := slices.IndexFunc(out, alike); i >= 0 && !m.all() {
			out[i].sources, out[i].paths = out[i].sources.or(m.sources), append(slices.Clone(out[i].paths), m.paths...)
		} else {
			out = append(out, m)
		}
	}
	return out
}

// sample is a criterion: what it checks, how it compares, and with which patterns.
type sample struct {
	fetch    string // "path", "hdr"
	arg      string // in its parentheses
	how      string // "" for the fetch's default way of matching, else beg, end, sub, reg, dir, dom, str, found …
	fold     bool   // ignore case
	exact    int    // how many of the patterns come before -i, and are compared with case
	patterns []string
	files    []*networkFile // with more patterns, of src
	listed   bool           // the patterns come from a list that may be empty
	lower    bool           // they are compared with a text in lower case
}

// fetchName splits "hdr_beg(host),lower" into its parts.
var fetchName = lazyregexp.New(`^([a-z0-9_.]+?)(?:_(beg|end|sub|reg|dir|dom))?(?:\(([^()]*)\))?((?:,lower|,url_dec|,(?:field|word)\(1,:\))*)$`)

// maxPatterns limits the lines of a file with patterns.
const maxPatterns = 100_000

// sampleOf parses a criterion. A criterion about the beginning of the URL becomes one about the path.
func (r reader) sampleOf(w []string) (s sample, err error) {
	if s, err = r.sample(w); s.lower && s.how != "reg" && len(s.patterns) > 0 {
		s.patterns, s.listed = slices.DeleteFunc(slices.Clone(s.patterns), neverMatchesLower), true
	}
	if err == nil && s.lower && s.how == "reg" && slices.ContainsFunc(s.patterns, hasCapital) {
		return s, unsupportedError{"its expression has capitals, and is compared with lower case"}
	}
	if s.fetch == "url" && len(s.patterns) > 0 && !slices.ContainsFunc(s.patterns, func(p string) bool { return !beginsPath(s.how, p) }) {
		s.fetch = "path"
	}
	return s, err
}

// neverMatchesLower reports whether a pattern matches no text in lower case.
func neverMatchesLower(p string) bool { return p != strings.ToLower(p) }

// caseless matches the parts of an expression whose capitals do not demand one.
var caseless = lazyregexp.New(`\\.|a-zA-Z|A-Za-z`)

func hasCapital(expr string) bool { return neverMatchesLower(caseless().ReplaceAllString(expr, "")) }

// countsOne matches a test for exactly one value of a header. The group is its name.
var countsOne = lazyregexp.New(`\bhdr_cnt\(([^()]+)\) (?:-m int )?(?:eq )?1(?: |$)`)

// noteCounts reports such a test, which a rule can make only for each line by itself. Tandem refuses a repeated Host anyway.
func (b *builder) noteCounts(d directive) {
	became, _ := b.LastResult(d.Position)
	for _, m := range countsOne().FindAllStringSubmatch(strings.Join(d.words, " "), -1) {
		if became != report.Left && !strings.EqualFold(m[1], "host") {
			b.LosePart(d.Position, "it also holds if a request has several lines of "+m[1])
		}
	}
}

func beginsPath(how, p string) bool {
	if how == "reg" {
		p, anchored := strings.CutPrefix(p, "^")
		return anchored && regexp.QuoteMeta(p) == p && strings.HasPrefix(p, "/")
	}
	return how == "beg" && strings.HasPrefix(p, "/") && !strings.Contains(p, "?")
}

func (r reader) sample(w []string) (s sample, err error) {
	unknown := unsupportedError{strings.Join(w, " ")}
	m := fetchName().FindStringSubmatch(r.resolved(w[0]))
	if m == nil {
		return s, unknown
	}
	s = sample{fetch: strings.TrimPrefix(m[1], "req."), how: m[2], arg: m[3], fold: strings.Contains(m[4], "lower")}
	s.lower = s.fold
	if s.fetch == "url_param" {
		s.fetch = "urlp"
	}
	if strings.Contains(m[4], "url_dec") && s.fetch != "path" && s.fetch != "url" { // rules decode only the path
		return s, unknown
	}
	if strings.Contains(m[4], "(1,:)") && !strings.EqualFold(s.arg, "host") { // rules compare hosts without the port anyway
		return s, unknown
	}
	for i := 1; i < len(w); i++ {
		switch {
		case w[i] == "--":
			s.patterns = append(s.patterns, w[i+1:]...)
			return s, nil
		case w[i] == "-i" && !s.fold:
			s.fold, s.exact = true, len(s.patterns)
		case w[i] == "-i":
			s.lower = false
		case w[i] == "-m" && i+1 < len(w):
			i++
			s.how = w[i]
		case w[i] == "-f" && i+1 < len(w) && s.fetch == "src":
			i++
			file, err := r.patterns.networkFile(w[i])
			if err != nil {
				return s, err
			}
			s.files = append(s.files, file)
		case w[i] == "-f" && i+1 < len(w):
			i++
			lines, err := r.patternFile(w[i])
			if err != nil {
				return s, err
			}
			s.patterns, s.listed = append(s.patterns, lines...), true
		case w[i] == "-n":
		case strings.HasPrefix(w[i], "-") && len(s.patterns) == 0:
			return s, unknown // identifiers, maps and other kinds
		default:
			s.patterns = append(s.patterns, w[i:]...)
			return s, nil
		}
	}
	return s, nil
}

// patternFile reads a file with a pattern on each line (configuration.txt, 7.1).
func (r reader) patternFile(name string) (lines []string, err error) {
	data, err := draft.ReadText(r.patterns.read, name)
	if err != nil {
		return nil, err
	}
	for text := range strings.Lines(string(data)) {
		if text = strings.TrimSpace(text); text != "" && text[0] != '#' {
			lines = append(lines, text)
		}
		if len(lines) > maxPatterns {
			return nil, fmt.Errorf("%s has more than %d lines", name, maxPatterns)
		}
	}
	return lines, nil
}

// criterion parses a fetch, its flags and its patterns.
func (r reader) criterion(w []string) ([]match, error) {
	s, err := r.sampleOf(w)
	what := strings.Join(w, " ")
	if err != nil {
		return nil, err
	}
	if d, is := r.rewritten(s); is {
		return nil, unsupportedError{fmt.Sprintf("line %d modifies the value that it tests", d.Line)}
	}
	isHeader := s.fetch == "hdr" || s.fetch == "fhdr"
	isHost := isHeader && strings.EqualFold(s.arg, "host")
	plain := s.how == "" || s.how == "str"
	switch {
	case s.fetch == "nbsrv":
		return nil, errors.New("a rule does not know how many servers are up: add the fallback servers to the pool, with \"backup\" after their address")
	case s.fetch == "ssl_c_used", s.fetch == "ssl_c_verify":
		return r.certificateCriterion(s)
	case s.fetch == "ssl_fc" && (r.front == nil || s.how != "" && s.how != "bool"): // the bind is not known, or it tests something else
	case s.fetch == "always_true", s.fetch == "ssl_fc" && r.tls && len(s.patterns) == 0:
		return []match{{}}, nil
	case s.fetch == "always_false", s.fetch == "ssl_fc" && len(s.patterns) == 0:
		return nil, nil
	case isHeader && s.arg != "" && !strings.Contains(s.arg, ",") && s.how == "found" && len(s.patterns) == 0:
		return []match{{headers: []string{s.arg}}}, nil
	case s.fetch == "cook" && s.how == "found" && s.arg != "" && len(s.patterns) == 0:
		return []match{{fields: []string{"Cookie: " + "(^|[" + cookieEnds + `])[ \t]*` + regexp.QuoteMeta(s.arg) + `[ \t]*=`}}}, nil
	case s.isParameter() && s.how == "found" && len(s.patterns) == 0:
		return []match{{queries: []string{"[" + parameterEnds + "]" + regexp.QuoteMeta(s.arg) + "="}}}, nil
	case r.passwords && (s.fetch == "http_auth" && len(s.patterns) == 0 || s.fetch == "http_auth_group" && len(s.patterns) > 0) && s.arg != "":
		return []match{{shown: userSetKey(s)}}, nil
	case !r.passwords && strings.HasPrefix(s.fetch, "http_auth") && r.signedIn(s):
		return []match{{}}, nil
	case s.fetch == "src" && (s.how == "" || s.how == "ip") && len(s.patterns)+len(s.files) > 0:
		return s.sources(what)
	case len(s.patterns) == 0 && s.listed:
		return nil, nil // it never matches
	case len(s.patterns) == 0:
	case s.fetch == "fhdr_cnt" && s.arg != "" && slices.Contains([]string{"gt 0", "ge 1"}, strings.Join(s.patterns, " ")):
		return []match{{headers: []string{s.arg}}}, nil
	case s.fetch == "hdr_cnt" && s.arg != "":
		switch strings.Join(s.patterns, " ") {
		case "gt 0", "ge 1":
			return []match{{headers: []string{s.arg}}}, nil
		case "1", "eq 1":
			return []match{{fields: []string{s.arg + ": ^[^,]*$"}}}, nil
		}
	case s.fetch == "dst_port" && s.how == "" && r.port != "":
		if p := s.patterns; p[0] == "eq" {
			s.patterns = p[1:]
		}
		if slices.Contains(s.patterns, r.port) {
			return []match{{}}, nil
		}
		if !slices.ContainsFunc(s.patterns, func(p string) bool { return !allDigits(p) }) {
			return nil, nil
		}
	case s.fetch == "method" && plain:
		return []match{{methods: s.patterns}}, nil
	case s.fetch == "path":
		return texts(s, what, func(m *match, all []textTest) { m.paths = all })
	case isHost, r.raw && (s.fetch == "ssl_sni" || s.fetch == "req_ssl_sni"):
		s.fold = true // rules compare host names this way, and without the port
		if plain {
			s.patterns = withoutPorts(s.patterns)
		}
		return texts(s, what, func(m *match, all []textTest) { m.hosts = all })
	case s.fetch == "fhdr" && plain && !s.fold: // hdr splits values at commas
		return lines(s.arg, s.patterns), nil
	case (isHeader || s.fetch == "cook") && s.arg != "" && !strings.Contains(s.arg, ","), s.isParameter():
		if m, ok := s.fields(); ok {
			return m, nil
		}
	}
	return nil, unsupportedError{what}
}

func allDigits(s string) bool {
	return s != "" && strings.Trim(s, "0123456789") == ""
}

// rewrites has, for each fetch, the words of the lines that change what it sees.
var rewrites = map[string][]string{
	"src": {"set-src"}, "method": {"set-method"},
	"path": {"set-pathq", "set-uri", "replace-pathq", "replace-uri", "normalize-uri", "set-path", "replace-path"},
	"urlp": {"set-pathq", "set-uri", "replace-pathq", "replace-uri", "normalize-uri", "set-query"},
}

// oldHeader matches an expression of reqrep for the line of one header. All others are for the request line.
var oldHeader = lazyregexp.New(`^\^?([A-Za-z0-9-]+):`)

// rewritten finds an earlier line that has changed the source of a sample. The choice of a pool comes after all such
// lines.
func (r reader) rewritten(s sample) (d directive, is bool) {
	header := s.arg // the header that the sample reads
	switch s.fetch {
	case "cook":
		header = "cookie"
	case "urlp":
		header = ""
	}
	changes := func(d directive) bool {
		switch {
		case (d.words[0] == "reqrep" || d.words[0] == "reqirep") && len(d.words) > 1:
			if m := oldHeader().FindStringSubmatch(d.words[1]); m != nil {
				return strings.EqualFold(m[1], header)
			}
			return (s.fetch == "path" || s.fetch == "urlp") && !r.raw
		case len(d.words) < 3 || (d.words[0] != "http-request" || r.raw) && d.words[0] != "tcp-request":
			return false
		}
		touches := header != "" && changesHeader(d.words, header)
		return touches || slices.Contains(rewrites[s.fetch], d.words[1]) || slices.Contains(rewrites[s.fetch], d.words[2])
	}
	own := r.index(r.body)
	ahead := own.rewriters
	if n, found := own.rewritersAbove[r.at]; found {
		ahead = ahead[:n]
	}
	for _, list := range [][]directive{r.index(r.before).rewriters, ahead} {
		if i := slices.IndexFunc(list, changes); i >= 0 {
			return list[i], true
		}
	}
	return d, false
}

func lines(name string, values []string) (all []match) {
	for _, v := range values {
		all = append(all, match{headers: []string{name + ": " + v}})
	}
	return all
}

// texts turns patterns into tests, which put stores in a match.
func texts(s sample, what string, put func(*match, []textTest)) ([]match, error) {
	var all []textTest
	for i, p := range s.patterns {
		if s.matchesNothing(p) {
			continue
		}
		one := s
		one.fold = s.fold && i >= s.exact
		t, ok := one.test(p)
		if !ok && one.requiresPort(p) {
			return nil, unsupportedError{what + ": the port is not compared"}
		}
		if !ok {
			return nil, unsupportedError{what}
		}
		all = append(all, t)
	}
	if len(all) == 0 {
		return nil, nil
	}
	var m match
	put(&m, all)
	return []match{m}, nil
}

// matchesNothing reports whether HAProxy finds a pattern in no text.
func (s sample) matchesNothing(p string) bool {
	return (s.how == "dir" || s.how == "dom") && strings.Trim(p, delimiters[s.how]) == ""
}

// delimiters stand around the words that dir and dom look for. HAProxy ignores them around a pattern.
var delimiters = map[string]string{"dir": "/?", "dom": "./?:"}

// withoutPorts removes each host with a port from a list that has the host itself, too.
func withoutPorts(hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(p string) bool {
		host, port, has := strings.Cut(p, ":")
		return has && allDigits(port) && slices.ContainsFunc(hosts, func(o string) bool { return strings.EqualFold(o, host) })
	})
}

// requiresPort reports whether a pattern for a host matches only with a port.
func (s sample) requiresPort(p string) bool {
	if s.fetch == "path" || s.how != "reg" {
		return s.fetch != "path" && strings.Contains(p, ":")
	}
	re, err := syntax.Parse(p, syntax.Perl)
	return err == nil && requiresChar(re, ':')
}

// requiresChar reports whether each text that an expression matches has that character.
func requiresChar(re *syntax.Regexp, c rune) bool {
	has := func(sub *syntax.Regexp) bool { return requiresChar(sub, c) }
	switch re.Op {
	case syntax.OpLiteral:
		return slices.Contains(re.Rune, c)
	case syntax.OpAlternate:
		return !slices.ContainsFunc(re.Sub, func(sub *syntax.Regexp) bool { return !has(sub) })
	case syntax.OpConcat, syntax.OpCapture, syntax.OpPlus:
		return slices.ContainsFunc(re.Sub, has)
	case syntax.OpRepeat:
		return re.Min > 0 && has(re.Sub[0])
	}
	return false
}

// test converts a pattern into a test. path_beg /api also matches /apix, so it does not become a path_prefix.
func (s sample) test(p string) (t textTest, ok bool) {
	host := s.fetch != "path"
	if s.requiresPort(p) || s.matchesNothing(p) {
		return t, false
	}
	if literal, begins := strings.CutPrefix(p, "^"); s.how == "reg" && begins { // it may still be plain text
		whole := strings.HasSuffix(literal, "$")
		if literal = strings.TrimSuffix(literal, "$"); literal != "" && regexp.QuoteMeta(literal) == literal {
			p, s.how = literal, phrase.Either(whole, "str", "beg")
		}
	}
	if host && s.how != "reg" { // rules compare hosts in lower case
		p = strings.ToLower(p)
	}
	text := regexp.QuoteMeta(p)
	switch s.how {
	case "", "str":
		t, text = textTest{textIs, p}, "^"+text+"$"
	case "beg":
		t, text = textTest{textBegins, p}, "^"+text
	case "end":
		t, text = textTest{textEnds, p}, text+"$"
	case "sub":
	case "dir":
		text = "(?:^|/)" + regexp.QuoteMeta(strings.Trim(p, delimiters["dir"])) + "(?:/|$)"
	case "dom":
		text = `(?:^|[./?:])` + regexp.QuoteMeta(strings.Trim(p, delimiters["dom"])) + `(?:[./?:]|$)`
	case "reg":
		text = p
	default:
		return t, false
	}
	fold := s.fold
	if host { // only an expression may still have upper case
		fold = text != strings.ToLower(text)
	}
	text = folded(text, fold)
	if t.kind == 0 || fold || host && t.kind == textIs && strings.Contains(p, "*") { // in a rule, * stands for one label
		t = textTest{textRegex, text}
	}
	_, err := regexp.Compile(text)
	escaped := !host && t.kind != textIs && strings.Contains(p, "%") // expressions see decoded paths
	return t, err == nil && p != "" && !escaped
}

// parameterEnds are the characters that HAProxy finds between the parameters of a query.
const parameterEnds = "?&;"

// cookieEnds are those that it finds between cookies.
const cookieEnds = ";,"

// isParameter reports whether the sample is a parameter of the query, with a name and without a separator of its own.
func (s sample) isParameter() bool {
	return s.fetch == "urlp" && s.arg != "" && !strings.ContainsAny(s.arg, ",="+parameterEnds)
}

// fields creates the matches for a condition on a header (hdr, fhdr), a cookie (cook) or a parameter (urlp).
func (s sample) fields() (all []match, ok bool) {
	name, separators, begin := s.arg, ",", "" // hdr checks each of several values separately
	switch s.fetch {
	case "cook":
		name, separators, begin = "Cookie", cookieEnds, regexp.QuoteMeta(s.arg)+`[ \t]*=[ \t]*`
	case "urlp":
		separators, begin = parameterEnds, regexp.QuoteMeta(s.arg)+"="
	}
	as := sample{fetch: "path", how: s.how} // like a path, since paths are compared with case
	var list []string
	for i, p := range s.patterns {
		t, ok := as.test(p)
		if !ok || t.text == "" {
			return nil, false
		}
		fold := s.fold && i >= s.exact
		expr := folded(t.expression(), fold)
		if s.fetch != "fhdr" {
			if expr, ok = inList(t, fold, separators, begin); !ok {
				return nil, false
			}
		}
		if n := len(list) - 1; n >= 0 && len(list[n])+len(expr) < route.MaxRegex/2 {
			list[n] += "|" + expr
		} else {
			list = append(list, expr)
		}
	}
	for _, expr := range list {
		if s.fetch == "urlp" {
			all = append(all, match{queries: []string{expr}})
		} else {
			all = append(all, match{fields: []string{name + ": " + expr}})
		}
	}
	return all, true
}

// folded makes an expression ignore case, if fold is set.
func folded(expr string, fold bool) string { return phrase.Either(fold, "(?i:"+expr+")", expr) }

// inList returns an expression for a list of values, each of which begins with begin. It matches if one value passes
// the test. fold is for the value alone: the name in begin is always compared with case.
func inList(t textTest, fold bool, separators, begin string) (string, bool) {
	one, not := phrase.Either(len(separators) == 1, separators, "["+separators+"]"), "[^"+separators+"]"
	first, last := "(^|"+one+`)[ \t]*`+begin, `[ \t]*($|`+one+")"
	text := folded(regexp.QuoteMeta(t.text), fold)
	switch possible := !strings.ContainsAny(t.text, separators); t.kind {
	case textIs:
		return first + text + last, possible
	case textBegins:
		return first + text, possible
	case textEnds:
		return phrase.Either(begin == "", "", first+not+"*") + text + last, possible
	}
	re, err := syntax.Parse(folded(t.text, fold), syntax.Perl)
	if err != nil {
		return "", false
	}
	parse := func(s string) *syntax.Regexp {
		part, _ := syntax.Parse(s, syntax.Perl) // cannot fail: the expression is valid
		return part
	}
	anchored, possible := false, true
	var walk func(*syntax.Regexp) *syntax.Regexp
	walk = func(re *syntax.Regexp) *syntax.Regexp {
		switch re.Op {
		case syntax.OpBeginText, syntax.OpBeginLine:
			anchored = true
			return parse(first)
		case syntax.OpEndText, syntax.OpEndLine:
			return parse(last)
		case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
			return parse(not)
		case syntax.OpLiteral:
			possible = possible && !strings.ContainsAny(string(re.Rune), separators)
		case syntax.OpCharClass:
			for _, separator := range separators {
				re.Rune = withoutChar(re.Rune, separator)
			}
		case syntax.OpConcat:
			for i := 1; i < len(re.Sub); i++ {
				if re.Sub[i-1].Op == syntax.OpBeginText {
					re.Sub[i] = withoutLeadingSpace(re.Sub[i])
				}
			}
		}
		for i := range re.Sub {
			re.Sub[i] = walk(re.Sub[i])
		}
		return re
	}
	out := walk(re).String()
	if begin != "" && !anchored {
		out = first + not + "*(?:" + out + ")"
	}
	return out, possible
}

// withoutChar removes a character from the ranges of a class.
func withoutChar(ranges []rune, c rune) (kept []rune) {
	for i := 0; i < len(ranges); i += 2 {
		from, to := ranges[i], ranges[i+1]
		if c < from || c > to {
			kept = append(kept, from, to)
			continue
		}
		if from < c {
			kept = append(kept, from, c-1)
		}
		if c < to {
			kept = append(kept, c+1, to)
		}
	}
	return kept
}

// withoutLeadingSpace keeps a class at the beginning of a value, such as [^a], from matching the space before the value.
func withoutLeadingSpace(re *syntax.Regexp) *syntax.Regexp {
	switch {
	case re.Op == syntax.OpCharClass:
		return &syntax.Regexp{Op: re.Op, Flags: re.Flags, Rune: withoutChar(withoutChar(re.Rune, ' '), '\t')}
	case re.Op == syntax.OpPlus && re.Sub[0].Op == syntax.OpCharClass:
		all := &syntax.Regexp{Op: syntax.OpStar, Flags: re.Flags, Sub: re.Sub}
		return &syntax.Regexp{Op: syntax.OpConcat, Flags: re.Flags, Sub: []*syntax.Regexp{withoutLeadingSpace(re.Sub[0]), all}}
	}
	return re
}

// resolved replaces a variable by the fetch that sets it, if exactly one line sets it, for every request.
func (r reader) resolved(fetch string) string {
	name, rest, is := strings.Cut(strings.TrimPrefix(fetch, "var("), ")")
	if !is || !strings.HasPrefix(fetch, "var(") {
		return fetch
	}
	var found []directive
	for _, list := range [][]directive{r.index(r.before).changers, r.index(r.body).changers} {
		for _, d := range list {
			if d.Position == r.at {
				break
			}
			if slices.Contains(d.words, "set-var("+name+")") || slices.Contains(d.words, "unset-var("+name+")") {
				found = append(found, d)
			}
		}
	}
	if len(found) != 1 || len(found[0].words) != 3 || found[0].words[0] != "http-request" || !strings.HasPrefix(found[0].words[1], "set-") {
		return fetch
	}
	return found[0].words[2] + rest
}
