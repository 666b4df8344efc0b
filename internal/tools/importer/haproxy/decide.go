package haproxy

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// match contains the conditions of one rule of a frontend. Empty fields match anything. All fields must match, and one
// item of each list.
type match struct {
	methods []string
	hosts   []textTest
	paths   []textTest
	headers []string // all of them must match
	fields  []string // likewise; each is a name and an expression for its value
	queries []string // likewise; each is an expression for the query
	sources sourceSet
	shown   string // the users whose password was shown: see userSetKey. Only the line that asks for the password has this in its condition.

	certified  bool      // the client has shown a certificate
	notSources sourceSet // only of decisions: see withNegatedSources
}

// target returns the match for requests whose path and query are this text (textIs), or begin with it (textBegins).
func target(kind byte, text string) match {
	path, _, hasQuery := strings.Cut(text, "?")
	if kind == textBegins && !hasQuery {
		return match{paths: []textTest{{textBegins, path}}}
	}
	return match{paths: []textTest{{textIs, path}}, queries: []string{textTest{kind, text[len(path):]}.expression()}}
}

// textTest is a test for a path or a host: equal, prefix, suffix, or regular expression.
type textTest struct {
	kind byte // one of the following
	text string
}

const (
	textIs     = '='
	textBegins = '^'
	textEnds   = '$'
	textRegex  = '~'
)

var (
	errTwice = errors.New("a rule tests host and path once each, and this has two conditions on one of them: write one regular expression for both, into host_regex or path_regex")
	errMany  = fmt.Errorf("it would take more than %d rules: write those that matter by hand, exceptions first", maxRules)
)

// maxRules limits the rules for one frontend.
const maxRules = route.MaxRules

// and returns a match for requests that match both a and b. ok is false if there are none.
func (a match) and(b match) (c match, ok bool, err error) {
	if c.hosts, ok, err = commonTexts(a.hosts, b.hosts); err != nil || !ok {
		return c, false, err
	}
	if c.methods, ok = common(a.methods, b.methods); !ok {
		return c, false, nil
	}
	if c.sources, ok = a.sources.and(b.sources); !ok {
		return c, false, nil
	}
	c.certified = a.certified || b.certified
	c.notSources = a.notSources.or(b.notSources)
	if c.shown = cmp.Or(a.shown, b.shown); a.shown != "" && b.shown != "" && a.shown != b.shown {
		return c, false, errors.New("it requires two passwords")
	}
	c.headers, c.fields, c.queries = joined(a.headers, b.headers), joined(a.fields, b.fields), joined(a.queries, b.queries)
	c.paths, ok, err = commonTexts(a.paths, b.paths)
	return c, ok && err == nil, err
}

// joined returns the items in a or b.
func joined[T comparable](a, b []T) []T {
	a = slices.Clone(a)
	for _, s := range b {
		if !slices.Contains(a, s) {
			a = append(a, s)
		}
	}
	return a
}

// common returns the items in both a and b. An empty list stands for everything. ok is false if there are none.
func common(a, b []string) (c []string, ok bool) {
	switch {
	case len(a) == 0:
		return b, true
	case len(b) == 0:
		return a, true
	}
	for _, s := range a {
		if slices.Contains(b, s) {
			c = append(c, s)
		}
	}
	return c, len(c) > 0
}

// commonTexts returns tests for texts that match both one of a and one of b.
func commonTexts(a, b []textTest) (c []textTest, ok bool, err error) {
	switch {
	case len(a) == 0:
		return b, true, nil
	case len(b) == 0:
		return a, true, nil
	}
	if len(a)*len(b) > 100*maxRules {
		return nil, false, errMany
	}
	for _, x := range a {
		for _, y := range b {
			t, both, err := x.and(y)
			if err != nil {
				return nil, false, err
			}
			if both && !slices.Contains(c, t) {
				c = append(c, t)
			}
		}
	}
	return c, len(c) > 0, nil
}

func (t textTest) and(o textTest) (textTest, bool, error) {
	switch {
	case t == o:
		return t, true, nil
	case t.kind == textIs:
		return t, o.matches(t.text), nil
	case o.kind == textIs:
		return o, t.matches(o.text), nil
	case t.kind == textBegins && o.kind == textBegins:
		if len(t.text) < len(o.text) {
			t, o = o, t
		}
		return t, strings.HasPrefix(t.text, o.text), nil
	case t.kind == textEnds && o.kind == textEnds:
		if len(t.text) < len(o.text) {
			t, o = o, t
		}
		return t, strings.HasSuffix(t.text, o.text), nil
	case t.kind == textEnds && o.kind == textBegins:
		return o.and(t)
	case t.kind == textBegins && o.kind == textEnds:
		return textTest{textRegex, prefixSuffixRegex(t.text, o.text)}, true, nil
	}
	return t, false, errTwice
}

// prefixSuffixRegex returns an expression for texts with this beginning and this end, which may overlap.
func prefixSuffixRegex(begin, end string) string {
	expr := "^" + regexp.QuoteMeta(begin) + ".*" + regexp.QuoteMeta(end) + "$"
	for n := 1; n <= min(len(begin), len(end)); n++ {
		if strings.HasSuffix(begin, end[:n]) {
			expr += "|^" + regexp.QuoteMeta(begin+end[n:]) + "$"
		}
	}
	return expr
}

func (t textTest) matches(s string) bool {
	switch t.kind {
	case textIs:
		return s == t.text
	case textBegins:
		return strings.HasPrefix(s, t.text)
	case textEnds:
		return strings.HasSuffix(s, t.text)
	}
	return regexp.MustCompile(t.text).MatchString(s)
}

// all reports whether it matches every request.
func (a match) all() bool {
	return len(a.hosts)+len(a.methods)+len(a.paths)+len(a.headers)+len(a.fields)+len(a.queries)+len(a.shown) == 0 &&
		a.sources.empty() && a.notSources.empty() && !a.certified
}

func (a match) equals(b match) bool { return a.key() == b.key() }

func (a match) key() string {
	return fmt.Sprintf("%q %q %q %q %q %q %q %q %q %t", a.hosts, a.methods, a.paths, a.headers, a.fields, a.queries, a.sources, a.notSources, a.shown, a.certified)
}

// step is a line that decides about the requests that match its condition, unless an earlier line has decided.
type step struct {
	from   report.Position
	action ruleAction
	cond   []conjunction // one of them must be true
	routes bool          // it belongs to a later list, which an allow does not skip
}

// conjunction is true for a request that matches one of is, and none of except.
type conjunction struct{ is, except []match }

// ruleAction is the effect of a rule: it redirects, answers with a status, sends to a pool, or leaves the decision to what
// follows. A step can also make the following rules ask for a password.
type ruleAction struct {
	redirect    string
	status      int // of the redirect or the response
	body        string
	contentType string
	pool        string
	auth        string // users who may make the request; "": no password is needed
	allow       bool   // for a step: skip the steps before the routes; for a rule: use the frontend's pool
}

// decision is one rule. The first matching rule decides.
type decision struct {
	match
	ruleAction
	from report.Position
	path *pathEdit // rewrites the path; nil: it stays
}

// decide turns steps into rules. A rule has no exceptions. So for each exception in a condition, earlier rules are
// added: those of the following steps, limited to the excepted requests, and one that lets the rest of them pass. With
// anyStatus, a request that several steps refuse may get the response of any of them.
func decide(steps []step, anyStatus bool) ([]decision, error) {
	d := decider{seen: map[string]bool{}}
	if err := d.run(unconditionalFirst(steps, anyStatus), match{}); err != nil {
		return nil, err
	}
	for n := len(d.out); n > 0 && d.out[n-1].allow && d.out[n-1].auth == ""; n-- { // requests without a matching rule go to the frontend's pool as well
		d.out = d.out[:n-1]
	}
	return d.out, nil
}

// unconditionalFirst sorts consecutive refusals with the same response, so that those without exceptions come first. This needs
// fewer rules, and it makes no difference which of two refuses a request.
func unconditionalFirst(steps []step, anyStatus bool) (out []step) {
	var excepting []step // refusals with exceptions, which go to the end of their run
	for i, s := range steps {
		if i > 0 && (s.routes != steps[i-1].routes || s.action != steps[i-1].action && !(anyStatus && s.action.refuses())) {
			out, excepting = append(out, excepting...), nil
		}
		if !s.action.refuses() {
			out = append(out, s)
			continue
		}
		for _, c := range s.cond {
			one := step{s.from, s.action, []conjunction{c}, s.routes}
			if len(c.except) > 0 {
				excepting = append(excepting, one)
			} else {
				out = append(out, one)
			}
		}
	}
	return append(out, excepting...)
}

type decider struct {
	out  []decision
	seen map[string]bool // matches that have a rule
	auth string          // users whose password the present requests need
	work int             // counted since exceptions of exceptions double it, even if they add no rule
}

// run adds the rules of steps for the requests that match within.
func (d *decider) run(steps []step, within match) error {
	for i, s := range steps {
		for j, c := range s.cond {
			c = c.withNegatedSources()
			var rest []step // the steps that decide about requests that this step lets pass
			if s.action.allow || s.action.auth != "" || len(c.except) > 0 {
				rest = append([]step{{s.from, s.action, s.cond[j+1:], s.routes}}, steps[i+1:]...)
			}
			for _, is := range c.is {
				m, ok, err := within.and(is)
				if err == nil && ok {
					err = d.addStep(s, m, c.except, rest)
				}
				if err != nil {
					return err
				}
				if ok && m.equals(within) {
					return nil // no requests are left for the other steps
				}
			}
		}
	}
	return nil
}

// addStep adds the rules of one step for the requests that match m.
func (d *decider) addStep(s step, m match, except []match, rest []step) error {
	for _, e := range except {
		x, ok, err := m.and(e)
		if err == nil && ok {
			err = d.applyRest(s, x, rest)
		}
		if err != nil {
			return err
		}
	}
	if s.action.auth != "" {
		if d.auth != "" && d.auth != s.action.auth {
			return errors.New("another line requires different passwords for the same requests")
		}
		before := d.auth
		d.auth = s.action.auth
		defer func() { d.auth = before }()
		return d.applyRest(s, m, rest)
	}
	if !s.action.allow {
		return d.add(decision{match: m, ruleAction: s.action, from: s.from})
	}
	i := slices.IndexFunc(rest, func(r step) bool { return r.routes })
	if i < 0 {
		i = len(rest)
	}
	return d.applyRest(s, m, rest[i:])
}

// applyRest applies rest to the requests that match m, and lets the others among them pass.
func (d *decider) applyRest(s step, m match, rest []step) error {
	if d.work++; d.work > 5*maxRules {
		return errMany
	}
	if err := d.run(rest, m); err != nil {
		return err
	}
	return d.add(decision{match: m, allow: true, from: s.from})
}

func (d *decider) add(r decision) error {
	r.auth = d.auth
	if key := r.key(); !d.seen[key] { // otherwise an earlier rule covers them
		d.seen[key] = true
		d.out = append(d.out, r)
	}
	if len(d.out) > maxRules {
		return errMany
	}
	return nil
}
