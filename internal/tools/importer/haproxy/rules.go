package haproxy

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// rules collects the rules for a section's lines that decide about requests: http-request deny, allow, return and
// redirect, then redirect, then use_backend. HAProxy evaluates them in this order, whatever their order in the file.
// After a use_backend come the lines of that backend, for the requests that it gets.
type rules struct {
	decisions   []decision
	results     map[report.Position]lineResult
	acls        []report.Position // of the lines that were taken over
	steps       []step            // from these lines
	unreadAllow *report.Position  // an allow with a condition that is not understood

	plain    decider // the rules of steps without exceptions; rules are only added to it
	closed   bool    // one of the rules matches every request
	mixed    bool    // there are exceptions
	deferred bool    // then decisions are made once, from all steps
}

// rules creates the rules for one bind of a section. Each line is tried together with the earlier ones. A line that
// cannot be combined with them is left out and reported.
func (b *builder) rules(p *proxy, read reader) *rules {
	r := b.readRules(p, read, true) // nearly always all lines fit together
	if r.mixed {
		var err error
		if r.decisions, err = decide(r.steps, false); err != nil {
			r = b.readRules(p, read, false)
		}
	}
	decides := map[report.Position]bool{}
	for _, d := range r.decisions {
		decides[d.from] = true
	}
	for _, s := range r.steps {
		if !s.action.allow && s.action.auth == "" && !decides[s.from] {
			r.record(s.from, lineResult{report.Taken, unreachableNote})
		}
	}
	return r
}

// readRules reads these lines. If deferred is true, steps with exceptions are only collected.
func (b *builder) readRules(p *proxy, read reader, deferred bool) *rules {
	r := &rules{results: map[report.Position]lineResult{}, plain: decider{seen: map[string]bool{}}, deferred: deferred}
	if d, is := p.find("monitor-uri"); is && len(d.words) == 2 {
		at := target(textIs, d.words[1])
		r.add(step{from: d.Position, action: ruleAction{status: 200}, cond: []conjunction{{is: []match{at}}}})
	}
	for _, list := range []string{"http-request", "redirect", "use_backend"} {
		if list == "redirect" {
			r.showStats(p, []conjunction{{is: []match{{}}}})
		}
		for _, d := range p.body {
			if _, limited := p.limits.results[d.Position]; limited || d.words[0] != list {
				continue
			}
			if list == "use_backend" && len(d.words) > 1 && strings.HasPrefix(d.words[1], "%[") {
				b.mapped(r, d, read)
				continue
			}
			does, cond, ok := parseAction(d.words)
			if !ok {
				continue
			}
			here := read
			if list == "http-request" {
				here.at = d.Position
			}
			s, acls, err := b.step(here, d, does, cond)
			if s.routes = list != "http-request"; err != nil {
				r.skip(s, err)
				continue
			}
			if list == "use_backend" {
				does.pool = b.poolName(d.words[1])
				s.action = does
				b.within(r, s, b.backend(d.words[1]), read)
			}
			if r.add(s) {
				r.acls = append(r.acls, acls...)
				r.noteRedirectSource(s, here)
				r.dropped(d)
			}
		}
	}
	if d, is := p.find("default_backend"); is && len(d.words) > 1 {
		everything := step{from: d.Position, cond: []conjunction{{is: []match{{}}}}}
		b.within(r, everything, b.backend(d.words[1]), read)
	}
	return r
}

// within adds the lines of a backend that refuse or redirect, for the requests that a step sends there.
func (b *builder) within(r *rules, to step, backend *proxy, front reader) {
	if !front.appliesToBackend(backend) {
		return
	}
	read := front
	read.before, read.body = front.body, backend.body
	for _, list := range []string{"tcp-request", "http-request", "redirect"} {
		if list == "redirect" {
			r.showStats(backend, to.cond)
		}
		var allowed []conjunction // requests that skip the rest of the list
		deaf := false             // an allow is not understood
		for _, d := range backend.body {
			does, cond, ok := parseAction(d.words)
			if name, what, rest := parseAccessLine(d.words); name == "tcp-request content" {
				does, cond, ok = ruleAction{status: 403}, rest, true
				if what == "accept" {
					does = ruleAction{allow: true}
				}
			}
			if d.words[0] != list || !ok {
				continue
			}
			here := read
			if list == "http-request" {
				here.at = d.Position
			}
			s, acls, err := b.step(here, d, does, cond)
			s.routes = true
			switch {
			case does.allow && err == nil:
				allowed = append(allowed, s.cond...)
				r.acls = append(r.acls, acls...)
				r.record(d.Position, takenRule(s))
				continue
			case does.allow:
				deaf = true
			case deaf && (does.refuses() || does.auth != ""):
				err = errors.New("an allow before it lets some through: write both as rules of the frontend, the exception first")
			case err == nil:
				if s.cond, err = both(to.cond, s.cond); err == nil {
					s.cond, err = except(s.cond, allowed)
				}
			}
			if err != nil {
				r.skip(s, err)
			} else if r.add(s) {
				r.acls = append(r.acls, acls...)
				r.noteRedirectSource(s, here)
				r.dropped(d)
				if list == "tcp-request" {
					r.record(s.from, lineResult{report.Changed, "frontend.rule with status = 403" + notClosedNote})
				}
			}
		}
	}
}

// notClosedNote is a note for a line of tcp-request that refuses requests.
const notClosedNote = "; a refused client gets 403, where HAProxy closes the connection"

// drops are ways to refuse a request without an ordinary answer, with a description of what HAProxy does.
var drops = map[string]string{
	"tarpit": "HAProxy makes the client wait first", "silent-drop": "HAProxy drops the connection silently", "reject": "HAProxy closes the connection without a response",
}

// dropped reports a line that refuses in such a way.
func (r *rules) dropped(d directive) {
	if how := drops[d.words[1]]; how != "" && d.words[0] == "http-request" {
		r.record(d.Position, lineResult{report.Changed, "frontend.rule that answers at once; " + how})
	}
}

// noteRedirectSource adds a note to a redirect to the path or the host, if HAProxy has changed these before.
func (r *rules) noteRedirectSource(s step, read reader) {
	for _, x := range []struct {
		stands, is string
		tested     sample
	}{{"{path}", "path", sample{fetch: "path"}}, {"{authority}", "host", sample{fetch: "hdr", arg: "host"}}} {
		if d, is := read.rewritten(x.tested); is && strings.Contains(s.action.redirect, x.stands) {
			r.results[s.from] = lineResult{report.Changed, fmt.Sprintf("frontend.rule with redirect; the %s in it is as the client sent it, and not as line %d makes it", x.is, d.Line)}
		}
	}
}

// both returns a condition that is true if one of a and one of b are true.
func both(a, b []conjunction) (out []conjunction, err error) {
	for _, x := range a {
		for _, y := range b {
			is, err := product(x.is, y.is)
			if err != nil {
				return nil, err
			}
			if len(is) > 0 {
				out = append(out, conjunction{is, append(slices.Clone(x.except), y.except...)})
			}
		}
	}
	return out, nil
}

// except returns a condition that is true if one of a is, and none of b.
func except(a, b []conjunction) (out []conjunction, err error) {
	out = a
	for _, c := range b {
		var opposite []conjunction
		if !slices.ContainsFunc(c.is, match.all) {
			opposite = append(opposite, conjunction{is: []match{{}}, except: c.is})
		}
		if len(c.except) > 0 {
			opposite = append(opposite, conjunction{is: c.except})
		}
		if out, err = both(out, opposite); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// passwordNote is a note for a line that asks for a password.
const passwordNote = "auth of the rules after it"

// unreachableNote is a note for a line after others that have decided about all requests.
const unreachableNote = "no request reaches this line"

// step reads one line that decides.
func (b *builder) step(read reader, d directive, does ruleAction, cond []string) (step, []report.Position, error) {
	if does.auth != "" {
		return b.passwordStep(read, d)
	}
	return read.step(d.Position, does, cond)
}

// step reads the condition of one line that decides.
func (r reader) step(from report.Position, does ruleAction, cond []string) (s step, acls []report.Position, err error) {
	s = step{from: from, action: does}
	alternatives := [][]literal{{{any: []match{{}}}}}
	if len(cond) > 0 {
		if alternatives, err = r.condition(cond[1:], cond[0] == "unless"); err != nil {
			return s, nil, err
		}
	}
	for _, a := range alternatives {
		c, possible, err := conjoin(a)
		if err != nil {
			return s, nil, err
		}
		if possible {
			s.cond = append(s.cond, c)
		}
		for _, l := range a {
			acls = append(acls, l.acls...)
		}
	}
	return s, acls, nil
}

// skip reports a line that could not be taken over.
func (r *rules) skip(s step, why error) {
	r.record(s.from, lineResult{report.Left, skippedNote(s.action) + why.Error()})
	if s.action.allow && !s.routes {
		r.unreadAllow = &s.from
	}
}

// add adds a step, if it can be combined with the earlier ones.
func (r *rules) add(s step) bool {
	if (s.action.refuses() || s.action.auth != "") && r.unreadAllow != nil && !s.routes {
		r.record(s.from, lineResult{report.Left, report.LetsIn + "an allow before it is not understood, and may let through what this refuses: write both as rules, the exception first"})
		return false
	}
	r.mixed = r.mixed || s.action.allow || s.action.auth != "" || slices.ContainsFunc(s.cond, func(c conjunction) bool { return len(c.except) > 0 })
	var all []decision
	var err error
	taken := takenRule(s)
	switch {
	case r.mixed && r.deferred:
	case r.mixed:
		steps := append(slices.Clone(r.steps), s)
		if all, err = decide(steps, false); err != nil {
			taken.became, taken.note = report.Changed, taken.note+"; a request that other lines refuse, too, may get their status"
			all, err = decide(steps, true)
		}
	case r.closed:
		all = r.decisions
	default:
		before := len(r.plain.out)
		err = r.plain.run([]step{s}, match{})
		if err != nil {
			r.plain.out = r.plain.out[:before]
		}
		all = r.plain.out
		r.closed = slices.ContainsFunc(s.cond, func(c conjunction) bool { return slices.ContainsFunc(c.is, match.all) })
	}
	if err != nil {
		r.skip(s, err)
		return false
	}
	r.steps, r.decisions = append(r.steps, s), all
	r.record(s.from, taken)
	return true
}

// record records the result for a line. A line in a backend is read once for each line that leads to the backend, and the
// worst result counts.
func (r *rules) record(at report.Position, v lineResult) {
	if was := r.results[at].became; was != report.Left && (was != report.Changed || v.became == report.Left) {
		r.results[at] = v
	}
}

func (d ruleAction) refuses() bool { return d.status >= 400 && d.redirect == "" }

// skippedNote returns the consequence of leaving a line out. It comes before the reason.
func skippedNote(d ruleAction) string {
	switch {
	case d.redirect != "":
		return "these requests are not redirected now: "
	case d.allow:
		return "the deny rules after it are not imported either: "
	case d.refuses() || d.auth != "":
		return report.LetsIn
	case d.status != 0:
		return "these requests go to a backend now: "
	}
	return "these requests go to the default_backend: "
}

// takenRule returns the result for a line that became a rule.
func takenRule(s step) lineResult {
	note := "frontend.rule with "
	switch {
	case s.action.redirect != "":
		note += "redirect"
	case s.action.auth != "":
		return lineResult{report.Taken, passwordNote}
	case s.action.allow:
		return lineResult{report.Taken, "the deny rules after it exempt these requests"}
	case s.action.pool == settings.MetricsPool:
		return lineResult{report.Changed, `the pool "@metrics" answers with HAProxy's names; what Tandem does not measure is absent`}
	case s.action.pool != "":
		note += "pool = " + s.action.pool
	default:
		note += "status = " + strconv.Itoa(s.action.status)
	}
	byHost := func(ms []match) bool { return slices.ContainsFunc(ms, func(m match) bool { return len(m.hosts) > 0 }) }
	if slices.ContainsFunc(s.cond, func(c conjunction) bool { return byHost(c.is) || byHost(c.except) }) {
		return lineResult{report.Changed, note + "; hosts are compared without port and in lower case"}
	}
	return lineResult{report.Taken, note}
}

// conjoin combines literals that must all be true into one condition. possible is false if that can never happen.
func conjoin(all []literal) (c conjunction, possible bool, err error) {
	c.is = []match{{}}
	for _, l := range all {
		certain := slices.ContainsFunc(l.any, match.all)
		switch {
		case l.negated && certain || !l.negated && len(l.any) == 0:
			return c, false, nil
		case l.negated:
			c.except = append(c.except, l.any...)
		case !certain:
			if c.is, err = product(c.is, l.any); err != nil {
				return c, false, err
			}
		}
	}
	return c, len(c.is) > 0, nil
}

func product(a, b []match) (out []match, err error) {
	for _, x := range a {
		for _, y := range b {
			m, ok, err := x.and(y)
			if err != nil {
				return nil, err
			}
			if ok {
				out = append(out, m)
			}
		}
	}
	if len(out) > maxRules {
		return nil, errMany
	}
	return out, nil
}

// parseAction parses the effect of a line on the requests that match its condition. ok is false for a line that decides
// nothing, or in a way that no rule can.
func parseAction(w []string) (d ruleAction, cond []string, ok bool) {
	i := slices.IndexFunc(w, func(s string) bool { return s == "if" || s == "unless" })
	if i < 0 {
		i = len(w)
	}
	w, cond = w[:i], w[i:]
	formats := len(w) > 0 && w[0] == "http-request"
	if formats {
		w = w[1:]
	}
	switch {
	case len(w) == 0:
	case w[0] == "allow" && len(w) == 1:
		return ruleAction{allow: true}, cond, true
	case slices.Equal(w, exporter):
		return ruleAction{pool: settings.MetricsPool}, cond, true
	case w[0] == "auth":
		return ruleAction{auth: "?"}, cond, true
	case w[0] == "deny" || w[0] == "return" || w[0] == "tarpit":
		d, ok = parseReply(w)
		return d, cond, ok
	case drops[w[0]] != "" && len(w) == 1:
		return ruleAction{status: 403}, cond, true
	case w[0] == "use_backend" && len(w) == 2 && !strings.ContainsAny(w[1], "%["):
		return ruleAction{pool: w[1]}, cond, true
	case w[0] == "redirect":
		d, err := redirection(w[1:])
		return d, cond, err == nil && !(formats && hasVariable(w[1:]))
	}
	return d, cond, false
}

// exporter answers with metrics for Prometheus.
var exporter = []string{"use-service", "prometheus-exporter"}

// parseReply parses deny and return with their responses.
func parseReply(w []string) (d ruleAction, ok bool) {
	refuses := w[0] != "return"
	d.status = map[string]int{"return": 200, "deny": 403, "tarpit": 500}[w[0]]
	for w = w[1:]; len(w) > 0; w = w[2:] {
		if len(w) == 1 {
			return d, false
		}
		switch w[0] {
		case "status", "deny_status":
			n, err := strconv.Atoi(w[1])
			if err != nil || n < 200 || n > 599 || refuses && n < 400 {
				return d, false
			}
			d.status = n
		case "content-type":
			d.contentType = w[1]
		case "lf-string":
			if strings.Contains(w[1], "%") {
				return d, false
			}
			d.body = w[1]
		case "string":
			d.body = w[1]
		default: // files, headers
			return d, false
		}
	}
	return d, true
}

// redirection parses location URL, prefix URL or scheme SCHEME, and code STATUS.
func redirection(w []string) (d ruleAction, err error) {
	no := errors.New("its target uses something other than host, path and query")
	d.status = 302
	var kind, target string
	for ; len(w) > 1; w = w[2:] {
		switch w[0] {
		case "code":
			if d.status, err = strconv.Atoi(w[1]); err != nil {
				return d, no
			}
		case "location", "prefix", "scheme":
			kind, target = w[0], w[1]
		default:
			return d, no
		}
	}
	if len(w) > 0 {
		return d, no // drop-query, append-slash, set-cookie
	}
	target, known := plainTarget(target)
	if !known {
		return d, no
	}
	switch kind {
	case "location":
		d.redirect = target
	case "prefix":
		d.redirect = strings.TrimSuffix(target, "/") + "{path}{query}"
	case "scheme":
		d.redirect = target + "://{authority}{path}{query}"
	default:
		return d, no
	}
	return d, nil
}

// targets replaces variables in redirects by Tandem's counterparts.
var targets = strings.NewReplacer("%[hdr(host)]", "{authority}", "%[req.hdr(host)]", "{authority}", "%[hdr(Host)]", "{authority}", "%[req.hdr(Host)]", "{authority}",
	"%[path]", "{path}", "%[capture.req.uri]", "{path}{query}", "%[pathq]", "{path}{query}", "%HU", "{path}{query}", "%HP", "{path}", "%HQ", "{query}", "%%", "%")

// hasVariable reports whether the words of a redirect have a variable without a counterpart, such as %ci.
func hasVariable(w []string) bool {
	return slices.ContainsFunc(w, func(s string) bool { return strings.Contains(targets.Replace(strings.ReplaceAll(s, "%%", "")), "%") })
}

func plainTarget(s string) (string, bool) {
	if strings.ContainsAny(s, "{}") {
		return "", false
	}
	if strings.Contains(strings.ReplaceAll(targets.Replace(s), "%%", ""), "%[") {
		return "", false
	}
	return targets.Replace(s), s != ""
}

// emit writes the rules below a frontend. Without a pool, HAProxy answers 503 to requests without a matching rule.
func (b *builder) emit(p *proxy, f *draft.Block, r *rules, pool string, h headers) {
	all := merged(r.decisions)
	h.inRules = slices.ContainsFunc(all, func(d decision) bool { return d.status != 0 }) || // Tandem's own responses do not have these headers
		slices.ContainsFunc(h.edits, func(e edit) bool { return !e.response || e.how != "set" || strings.Contains(e.value, backendName) })
	if !h.inRules {
		for _, e := range h.edits {
			f.Append("response_headers", draft.Quote(e.name+": "+e.value), e.from)
		}
		h.edits, h.always, h.inRules = nil, h.edits, true // rules add the headers of the backends
	}
	for _, d := range all {
		if d.allow && pool == "" {
			d.status = 503
		}
		to := cmp.Or(d.pool, pool)
		if d.status != 0 {
			b.ruleParts([]decision{d}, to, h)
		} else {
			b.ruleParts(b.rewritten(d, h.pathsOf(b, to)), to, h)
		}
	}
	rest := decision{from: p.from.Position}
	switch {
	case slices.ContainsFunc(all, func(d decision) bool { return d.match.all() }):
	case pool == "":
		rest.status = 503
		b.rule(rest, "", h)
	default:
		parts := b.rewritten(rest, h.pathsOf(b, pool))
		if n := len(parts) - 1; parts[n].path == nil && len(h.of(b, pool)) == 0 {
			parts = parts[:n] // it needs no rule
		}
		b.ruleParts(parts, pool, h)
	}
}

// ruleParts writes decisions that lead to the same pool.
func (b *builder) ruleParts(all []decision, to string, h headers) {
	for _, d := range all {
		for _, part := range split(d) {
			b.rule(part, to, h)
		}
	}
}

// split splits a decision into several that each fit into one rule.
func split(d decision) (out []decision) {
	for _, hosts := range pieces(d.hosts) {
		for _, paths := range pieces(d.paths) {
			for i, networks := range chunks(d.sources.networks, route.MaxItems) {
				one := d
				one.hosts, one.paths, one.sources.networks = hosts, paths, networks
				if i > 0 {
					one.sources.files = nil
				}
				out = append(out, one)
			}
		}
	}
	return out
}

// pieces splits a list of tests so that no part has more items, or a longer expression, than a rule allows.
func pieces(all []textTest) (out [][]textTest) {
	from, bytes := 0, 0
	for i, t := range all {
		if t.kind != textIs {
			bytes += len(regexp.QuoteMeta(t.text)) + 2
		}
		if i > from && (i-from == route.MaxItems || bytes > route.MaxProgram*3/4) {
			out = append(out, all[from:i])
			from, bytes = i, len(regexp.QuoteMeta(t.text))+2
		}
	}
	return append(out, all[from:])
}

func chunks[T any](all []T, maximum int) (out [][]T) {
	for len(all) > maximum {
		out, all = append(out, all[:maximum]), all[maximum:]
	}
	return append(out, all)
}

// merged joins consecutive rules that have the same effect and only check whole host names.
func merged(all []decision) (out []decision) {
	for _, d := range all {
		if n := len(out) - 1; n >= 0 && out[n].ruleAction == d.ruleAction && out[n].byHostsAlone() && d.byHostsAlone() && len(out[n].hosts)+len(d.hosts) <= route.MaxItems {
			out[n].hosts = append(slices.Clone(out[n].hosts), d.hosts...)
			continue
		}
		out = append(out, d)
	}
	return out
}

func (m match) byHostsAlone() bool {
	return len(m.hosts) > 0 && m.equals(match{hosts: m.hosts}) && !slices.ContainsFunc(m.hosts, func(t textTest) bool { return t.kind != textIs })
}

// rule writes one rule. to is the pool that gets its requests.
func (b *builder) rule(d decision, to string, h headers) {
	blk := b.Add(draft.RuleHead, d.from)
	list := func(key string, values ...string) {
		for _, v := range values {
			blk.Append(key, draft.Quote(v), d.from)
		}
		if len(values) > 0 {
			blk.Lines[len(blk.Lines)-1].Required = true
		}
	}
	one := func(key, value string) {
		if value != "" {
			blk.SetRequired(key, draft.Quote(value), d.from)
		}
	}
	whole, expression := keysOf(d.hosts)
	list("host", whole...)
	one("host_regex", expression)
	list("method", d.methods...)
	whole, expression = keysOf(d.paths)
	list("path", whole...)
	one("path_regex", expression)
	list("header", d.headers...)
	list("header_regex", d.fields...)
	list("query_regex", d.queries...)
	d.sources.write("source", list)
	d.notSources.write("not_source", list)
	if d.certified {
		list("client_subject", "*")
	}
	one("redirect", d.redirect)
	if d.status != 0 {
		blk.SetRequired("status", strconv.Itoa(d.status), d.from)
	}
	one("auth", d.auth)
	one("body", d.body)
	one("content_type", d.contentType)
	if d.status != 0 {
		return
	}
	one("pool", phrase.Either(d.allow, "", to))
	if d.path != nil {
		blk.Set("rewrite", draft.Quote(d.path.to), d.path.from)
		blk.Set("rewrite_regex", draft.Quote(d.path.regex), d.path.from)
	}
	for _, e := range h.of(b, to) {
		blk.Repeat(e.key, draft.Quote(e.value), e.from)
	}
}

// keysOf returns the whole texts among the tests, and one expression for all others.
func keysOf(tests []textTest) (whole []string, expression string) {
	var all []string
	for _, t := range tests {
		if t.kind == textIs && !looksLikeSlip(t.text) {
			whole = append(whole, t.text)
		} else {
			all = append(all, commaEscaper.Replace(t.expression()))
		}
	}
	return whole, strings.Join(all, "|")
}

// commaEscaper escapes the commas of an expression that package config would take for a list. Other escapes stay.
var commaEscaper = strings.NewReplacer(`\\`, `\\`, `\,`, `\,`, ",/", `\,/`, ", /", `\, /`)

// looksLikeSlip reports whether package config would take a whole path for a slip, as it does with "/a,b". An expression
// says the same, unless the path has an escape. An asterisk stays, so that the report names it.
func looksLikeSlip(text string) bool {
	msg, _, _ := route.PathSlip(text)
	return msg != "" && strings.HasPrefix(text, "/") && !strings.ContainsAny(text, "%*")
}

// expression returns the test as a regular expression.
func (t textTest) expression() string {
	switch t.kind {
	case textIs:
		return "^" + regexp.QuoteMeta(t.text) + "$"
	case textBegins:
		return "^" + regexp.QuoteMeta(t.text)
	case textEnds:
		return regexp.QuoteMeta(t.text) + "$"
	}
	if openFlags().MatchString(t.text) { // they would also hold for expressions behind it
		return "(?:" + t.text + ")"
	}
	return t.text
}

// openFlags matches flags in an expression that hold until the end of their group, such as (?i).
var openFlags = lazyregexp.New(`\(\?[imsU-]+\)`)
