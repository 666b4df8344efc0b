package traefik

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// match is one alternative of a router's rule. All of its conditions must hold.
type match struct {
	route.Rule        // the conditions, except those on the path that are not negated
	path       string // the whole path, or its beginning; empty: any
	whole      bool
	pathRegex  string // instead of path
}

// conditions returns m as a rule. Traefik's PathPrefix(`/api`) fits "/apix", too, unlike path_prefix.
func (m match) conditions() route.Rule {
	r := m.Rule
	switch {
	case m.pathRegex != "":
		r.Regex = m.pathRegex
	case m.whole:
		r.Paths = []string{m.path}
	case m.path != "":
		r.Regex = "^" + regexp.QuoteMeta(m.path)
	}
	return r
}

// Limits of a rule. && between several || multiplies the alternatives.
const (
	maxMatches = 100
	maxDepth   = 10
)

var errSyntax = errors.New("it is not well-formed")

// parseRule parses a rule such as "Host(`a`) && (PathPrefix(`/x`) || !Method(`GET`))". With an error the result has
// the alternatives that name a host, which fit at least the requests that were meant.
func parseRule(rule string, v2 bool) ([]match, error) {
	p := &ruleParser{rest: rule, v2: v2}
	all := p.either(false, 0)
	if strings.TrimSpace(p.rest) != "" && p.fatal == nil {
		p.fatal = errSyntax
	}
	if p.fatal != nil {
		return nil, p.fatal
	}
	if len(all) == 0 {
		return nil, errors.New("no request can fit it")
	}
	if p.inexact != nil { // without a host it could stand for the requests of all apps
		all = slices.DeleteFunc(all, func(m match) bool { return len(m.Hosts) == 0 })
	}
	return all, p.inexact
}

type ruleParser struct {
	rest    string
	v2      bool
	fatal   error
	inexact error // a condition was left out
}

// take consumes token if it comes next.
func (p *ruleParser) take(token string) bool {
	rest, ok := strings.CutPrefix(strings.TrimSpace(p.rest), token)
	if ok = ok && p.fatal == nil; ok {
		p.rest = rest
	}
	return ok
}

// either, both and one parse by precedence. A negation is passed down to the matchers, by De Morgan's laws.
func (p *ruleParser) either(not bool, depth int) []match {
	all := p.both(not, depth)
	for p.take("||") {
		all = p.combine(not, all, p.both(not, depth))
	}
	return all
}

func (p *ruleParser) both(not bool, depth int) []match {
	all := p.one(not, depth)
	for p.take("&&") {
		all = p.combine(!not, all, p.one(not, depth))
	}
	return all
}

func (p *ruleParser) combine(and bool, a, b []match) (all []match) {
	if !and {
		all = union(a, b)
	}
	for i := 0; and && i < len(a) && len(all) <= maxMatches; i++ {
		for _, other := range b {
			if m, possible := p.intersect(a[i], other); possible {
				all = append(all, m)
			}
		}
	}
	if len(all) > maxMatches {
		p.fatal = fmt.Errorf("it has more than %d alternatives", maxMatches)
		return nil
	}
	return all
}

// union joins alternatives. Two that only name hosts become one.
func union(a, b []match) []match {
	onlyHosts := func(all []match) bool {
		return len(all) == 1 && len(all[0].Hosts) > 0 && same(all[0], match{Hosts: all[0].Hosts})
	}
	if onlyHosts(a) && onlyHosts(b) && len(a[0].Hosts)+len(b[0].Hosts) <= route.MaxItems {
		return []match{{Hosts: slices.Concat(a[0].Hosts, b[0].Hosts)}}
	}
	return slices.Concat(a, b)
}

func (p *ruleParser) one(not bool, depth int) []match {
	switch {
	case depth > maxDepth:
		p.fatal = fmt.Errorf("it is nested more than %d deep", maxDepth)
		return nil
	case p.take("!"):
		return p.one(!not, depth+1)
	case p.take("("):
		all := p.either(not, depth+1)
		if !p.take(")") && p.fatal == nil {
			p.fatal = errSyntax
		}
		return all
	}
	name, args := p.call()
	if p.fatal != nil {
		return nil
	}
	all, known := p.matcher(strings.ToLower(name), args)
	if known && not {
		all, known = negate(all)
	}
	if !known {
		p.inexact = fmt.Errorf("%s%s is unknown, or cannot be used in this way", map[bool]string{true: "!"}[not], name)
		return []match{{}}
	}
	for _, m := range all {
		r := m.conditions()
		if problems := r.Problems(); len(problems) > 0 {
			p.inexact = errors.New(problems[0].Msg)
			return []match{{}}
		}
	}
	return all
}

// call parses a matcher's name and its arguments, which are strings of Go.
func (p *ruleParser) call() (name string, args []string) {
	name, p.rest, _ = strings.Cut(p.rest, "(")
	for name = strings.TrimSpace(name); isName(name); {
		p.rest = strings.TrimSpace(p.rest)
		quoted, err := strconv.QuotedPrefix(p.rest)
		if err != nil || quoted[0] == '\'' {
			break
		}
		value, _ := strconv.Unquote(quoted)
		args, p.rest = append(args, value), p.rest[len(quoted):]
		if p.take(")") {
			return name, args
		}
		if !p.take(",") || len(args) == maxMatches {
			break
		}
	}
	if p.fatal == nil {
		p.fatal = errSyntax
	}
	return "", nil
}

// matcher returns the alternatives of one matcher.
func (p *ruleParser) matcher(name string, args []string) (all []match, known bool) {
	var m match
	if slices.Contains(args, "") {
		return nil, false
	}
	switch name {
	case "host", "hostheader":
		for _, host := range args {
			m.Hosts = append(m.Hosts, strings.ToLower(strings.TrimSuffix(host, ".")))
		}
	case "hostregexp":
		for i, expr := range args {
			if p.v2 || variable.MatchString(expr) {
				expr = "(?i)" + fromTemplate(expr, "[^.]+") + "$"
			}
			args[i] = "(?:" + expr + ")"
		}
		m.HostRegex = strings.Join(args, "|")
	case "path", "pathprefix":
		for _, path := range args {
			one := match{path: path, whole: name == "path"}
			switch {
			case !strings.HasPrefix(path, "/"):
				return nil, false
			case variable.MatchString(path):
				one = match{pathRegex: fromTemplate(path, "[^/]+") + map[bool]string{true: "$"}[one.whole]}
			case path == "/" && !one.whole:
				one = match{}
			}
			all = append(all, one)
		}
		return all, true
	case "pathregexp":
		return []match{{pathRegex: args[0]}}, len(args) == 1
	case "method":
		for _, method := range args {
			m.Methods = append(m.Methods, strings.ToUpper(method))
		}
	case "header", "headers":
		m.Headers = [][2]string{{args[0], args[len(args)-1]}}
		return []match{m}, len(args) == 2
	case "headerregexp", "headersregexp":
		m.HeaderRegex = [][2]string{{args[0], args[len(args)-1]}}
		return []match{m}, len(args) == 2
	case "query":
		if len(args) == 2 && !strings.Contains(args[0], "=") {
			args = []string{args[0] + "=" + args[1]}
		}
		for _, pair := range args {
			if !strings.Contains(pair, "=") || variable.MatchString(pair) {
				return nil, false
			}
			m.QueryRegex = append(m.QueryRegex, queryRegex(pair))
		}
	case "clientip":
		var err error
		if m.Sources, err = networks(args); err != nil {
			return nil, false
		}
	default:
		return nil, false
	}
	return []match{m}, true
}

// queryRegex matches "key=value" in a query, however its bytes are escaped.
func queryRegex(pair string) string {
	spell := func(s string) (expr string) {
		for _, c := range []byte(s) {
			plain := regexp.QuoteMeta(string(rune(c)))
			if c == ' ' {
				plain = `\+`
			}
			expr += fmt.Sprintf("(?:%s|(?i:%%%02x))", plain, c)
		}
		return expr
	}
	key, value, _ := strings.Cut(pair, "=")
	return "[?&]" + spell(key) + "=" + spell(value) + "(?:&|$)"
}

// variable finds "{name}" and "{name:expression}" in a pattern of Traefik 2.
var variable = regexp.MustCompile(`\{[A-Za-z_][\w-]*(?::((?:[^{}]|\{[^{}]*\})*))?\}`)

// fromTemplate turns such a pattern into an expression that is anchored at the beginning.
func fromTemplate(pattern, anything string) string {
	expr, from := "^", 0
	for _, at := range variable.FindAllStringSubmatchIndex(pattern, -1) {
		part := anything
		if at[2] >= 0 {
			part = pattern[at[2]:at[3]]
		}
		expr, from = expr+regexp.QuoteMeta(pattern[from:at[0]])+"(?:"+part+")", at[1]
	}
	return expr + regexp.QuoteMeta(pattern[from:])
}

// networks reads addresses and networks.
func networks(texts []string) (all []netip.Prefix, err error) {
	for _, text := range texts {
		p, err := netip.ParsePrefix(text)
		if a, plain := netip.ParseAddr(text); plain == nil {
			p, err = a.Unmap().Prefix(a.Unmap().BitLen())
		}
		if err != nil || route.BadNetwork(p.Masked()) != "" {
			return nil, fmt.Errorf("%q is not a network", text)
		}
		all = append(all, p.Masked())
	}
	return all, nil
}

// negate returns the opposite of the alternatives of one matcher.
func negate(all []match) ([]match, bool) {
	var not match
	for _, m := range all {
		r := m.conditions()
		if r.HostRegex != "" || len(r.HeaderRegex)+len(r.QueryRegex) > 0 {
			return nil, false
		}
		if same(m, match{}) {
			return nil, true
		}
		not.NotHosts, not.NotMethods, not.NotHeaders, not.NotSources = r.Hosts, r.Methods, r.Headers, r.Sources
		not.NotPaths, not.NotRegex = append(not.NotPaths, r.Paths...), eitherRegex(not.NotRegex, r.Regex)
	}
	return []match{not}, true
}

func eitherRegex(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return "(?:" + a + ")|(?:" + b + ")"
}

// intersect returns what fits both. If a rule cannot say that, it returns more, and sets p.inexact.
func (p *ruleParser) intersect(a, b match) (m match, possible bool) {
	m = a
	m.Headers, m.HeaderRegex, m.QueryRegex = slices.Concat(a.Headers, b.Headers), slices.Concat(a.HeaderRegex, b.HeaderRegex), slices.Concat(a.QueryRegex, b.QueryRegex)
	m.NotHosts, m.NotMethods, m.NotPaths = slices.Concat(a.NotHosts, b.NotHosts), slices.Concat(a.NotMethods, b.NotMethods), slices.Concat(a.NotPaths, b.NotPaths)
	m.NotHeaders, m.NotSources, m.NotRegex = slices.Concat(a.NotHeaders, b.NotHeaders), slices.Concat(a.NotSources, b.NotSources), eitherRegex(a.NotRegex, b.NotRegex)
	var hosts, methods, sources bool
	m.Methods, methods = common(a.Methods, b.Methods, func(x, y string) bool { return x == y })
	m.Hosts, hosts = common(a.Hosts, b.Hosts, covers)
	m.Sources, sources = common(a.Sources, b.Sources, func(x, y netip.Prefix) bool { return x.Bits() <= y.Bits() && x.Overlaps(y) })
	m.HostRegex = a.HostRegex + b.HostRegex
	if m.HostRegex != "" && (len(m.Hosts) > 0 || a.HostRegex != "" && b.HostRegex != "") {
		m.HostRegex, p.inexact = "", errors.New("HostRegexp cannot be combined with another condition on the host")
	}
	switch {
	case b.path+b.pathRegex == "":
	case a.path+a.pathRegex == "":
		m.path, m.whole, m.pathRegex = b.path, b.whole, b.pathRegex
	case a.pathRegex+b.pathRegex != "":
		p.inexact = errors.New("an expression for the path cannot be combined with another condition on it")
	case !a.whole && strings.HasPrefix(b.path, a.path):
		m.path, m.whole = b.path, b.whole
	case a.path != b.path && (b.whole || !strings.HasPrefix(a.path, b.path)):
		return m, false
	}
	return m, hosts && methods && sources
}

// common intersects two lists, of which an empty one stands for everything.
func common[T any](a, b []T, covers func(x, y T) bool) (both []T, any bool) {
	if len(a) == 0 || len(b) == 0 {
		return slices.Concat(a, b), true
	}
	for _, x := range a {
		for _, y := range b {
			if covers(x, y) {
				both = append(both, y)
			} else if covers(y, x) {
				both = append(both, x)
			}
		}
	}
	return both[:min(len(both), route.MaxItems+1)], len(both) > 0
}
