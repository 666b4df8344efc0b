package haproxy

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// limits contains the limits of one bind for its clients' sources that have a key.
type limits struct {
	lines      []draft.Line // for its frontends
	filters    []*filter    // likewise
	results    map[report.Position]lineResult
	overruling []report.Position // lines that now refuse clients whom an earlier line accepts

	denied, admitted sourceSet              // from the lines; admitted is empty for all networks
	connecting       sourceSet              // like admitted, for the connections of proxies
	proxies          []netip.Prefix         // whose connections begin with a PROXY header
	bounds           map[string]sourceLimit // of source_rate and source_maxconn
}

// sourceLimit is how much each source may do.
type sourceLimit struct {
	most int
	per  time.Duration // 0: at once
	from report.Position
}

func (x sourceLimit) rate() float64 { return float64(x.most) / float64(max(x.per, 1)) }

// lineResult is the result for a directive.
type lineResult struct {
	became report.Verdict
	note   string
}

// condition is a condition after "if" that checks a counter.
type condition struct {
	counter string // of a stick table: http_req_rate, conn_rate or conn_cur
	table   string // the named table; "" for the one in which the source is tracked
	most    int    // the counter must exceed this
	negated bool
	acls    []directive // ACLs in the condition
}

// restrict reads which clients one bind of a section refuses.
func (b *builder) restrict(p *proxy, bind directive) {
	p.limits = b.limits(p, bind)
	b.recordLimits(p.limits)
	b.backendLimits(p)
}

// recordLimits reports what has become of the lines from which l was made.
func (b *builder) recordLimits(l limits) {
	for at, v := range l.results {
		b.recordWorst(at, v.became, v.note)
	}
	for _, at := range l.overruling {
		if l.results[at].became != report.Left {
			b.MarkUnserved(at)
		}
	}
}

// limits reads the lines of a section that refuse clients by address, or by the counters of a stick table. It accepts
// them only in their usual forms: half-understood, a line would admit or refuse the wrong clients.
func (b *builder) limits(p *proxy, bind directive) limits {
	l := limits{results: map[report.Position]lineResult{}, bounds: map[string]sourceLimit{}}
	l.expect(p, bind)
	tls := slices.Contains(bind.words, "ssl")
	http := &ruleList{http: true, tls: tls}
	_, http.answers = p.find("monitor-uri") // it is answered before all of these lines
	lists := map[string]*ruleList{"http-request": http}
	for _, d := range p.body {
		if d.words[0] == "maxconn" && len(d.words) == 2 {
			if _, err := strconv.Atoi(d.words[1]); err == nil {
				v := lineResult{report.Taken, "frontend.maxconn: further connections wait, as in HAProxy"}
				if len(p.addresses()) > 1 {
					v = lineResult{report.Changed, "frontend.maxconn, for each address on its own: HAProxy counts the connections to all of them together"}
				}
				l.set("maxconn", d.words[1], d.Position, v)
			}
			continue
		}
		if w := d.words; w[0] == "http-request" && len(w) > 1 && slices.Contains([]string{"redirect", "return", "use-service"}, w[1]) {
			http.answers = true
		}
		name, does, cond := parseAccessLine(d.words)
		if name == "" || name == "http-request" && p.tcp {
			continue
		}
		if lists[name] == nil {
			lists[name] = &ruleList{tls: tls, proxies: name == "tcp-request connection" && len(l.proxies) > 0}
		}
		if does == "accept" || does == "allow" {
			lists[name].except(p, d, cond, &l)
		} else {
			b.refusal(p, lists[name], d, cond, &l)
		}
	}
	for _, x := range lists {
		x.end(&l)
	}
	return l
}

// expect finds the networks whose connections begin with a PROXY header: all with accept-proxy, or those that a line with
// expect-proxy names.
func (l *limits) expect(p *proxy, bind directive) {
	if slices.Contains(bind.words, "accept-proxy") {
		l.proxies = everywhere
	}
	for _, d := range p.body {
		if len(d.words) < 4 || strings.Join(d.words[:4], " ") != "tcp-request connection expect-proxy layer4" {
			continue
		}
		networks, acls, ok := p.networks(d.words[4:], true)
		if !ok {
			l.results[d.Position] = lineResult{report.Left, "its condition is not understood: write the networks of the proxies in front into accept_proxy"}
			continue
		}
		l.proxies = union(l.proxies, networks)
		l.results[d.Position] = lineResult{report.Taken, "frontend.accept_proxy"}
		l.take(acls)
	}
}

// soleBackend returns the backend that gets all requests of a frontend; nil if there is no such section.
func (b *builder) soleBackend(p *proxy) *proxy {
	for _, word := range []string{"use_backend", "default_backend"} { // the first one that applies decides
		if i := slices.IndexFunc(p.body, func(d directive) bool { return d.words[0] == word && len(d.words) > 1 }); i >= 0 {
			if w := p.body[i].words; len(w) == 2 {
				return b.backend(w[1])
			}
			return nil
		}
	}
	return nil
}

// backendLimits makes a frontend of mode tcp refuse the clients that its backend refuses.
func (b *builder) backendLimits(p *proxy) {
	if !p.tcp {
		return // rules do this
	}
	sole := b.soleBackend(p)
	for _, d := range p.body {
		if (d.words[0] != "use_backend" && d.words[0] != "default_backend") || len(d.words) < 2 {
			continue
		}
		to := b.backend(d.words[1])
		if to == nil || to == p || sole != nil && sole != to {
			continue
		}
		alone := &proxy{from: to.from, tcp: true, patterns: to.patterns}
		for _, d := range to.body {
			if d.words[0] == "acl" || d.words[0] == "tcp-request" && len(d.words) > 1 && d.words[1] == "content" { // others are about clients that connect to the section itself
				alone.body = append(alone.body, d)
			}
		}
		l := b.limits(alone, directive{})
		both := slices.ContainsFunc(l.lines, func(x draft.Line) bool {
			return slices.ContainsFunc(p.limits.lines, func(o draft.Line) bool {
				return strings.TrimSuffix(o.Key, "_files") == strings.TrimSuffix(x.Key, "_files")
			})
		})
		if !both && to == sole {
			p.limits.lines = append(p.limits.lines, l.lines...)
		} else {
			for _, d := range alone.body {
				if _, seen := l.results[d.Position]; seen && refuses(d.words) {
					l.results[d.Position] = lineResult{report.Left, report.LetsIn + "not everything that its frontend accepts goes there: write allow and deny of the frontend by hand"}
				}
			}
		}
		b.recordLimits(l)
	}
}

func (l *limits) set(key, value string, from report.Position, v lineResult) {
	l.lines = append(slices.DeleteFunc(l.lines, func(x draft.Line) bool { return x.Key == key }), draft.Line{Key: key, Value: value, From: from})
	l.results[from] = v
}

// ruleList is one of HAProxy's lists of rules, as far as it was read. The first match decides, and accept or allow ends the
// list.
type ruleList struct {
	http     bool             // its lines can also become rules
	tls      bool             // clients speak TLS
	proxies  bool             // it sees the addresses of proxies in front, and not those of the clients that they name
	accepted sourceSet        // allowed, whatever follows
	unclear  *report.Position // an accept with a condition that is not understood
	waits    bool             // no refusal has followed that accept yet
	answers  bool             // a rule answers some requests before the following lines refuse them
}

// parseAccessLine parses a line that allows or refuses. It returns the line's list, its effect, and its condition.
func parseAccessLine(w []string) (name, does string, cond []string) {
	switch {
	case len(w) > 1 && w[0] == "http-request" && (w[1] == "deny" || w[1] == "allow" || drops[w[1]] != ""):
		return w[0], w[1], w[2:]
	case len(w) > 2 && w[0] == "tcp-request" && (w[2] == "reject" || w[2] == "accept"):
		return w[0] + " " + w[1], w[2], w[3:]
	}
	return "", "", nil
}

// except handles a line that allows.
func (x *ruleList) except(p *proxy, d directive, cond []string, l *limits) {
	clients, negated, acls, ok := p.sources(cond, !x.http)
	switch {
	case ok && !negated:
		x.accepted = x.accepted.or(clients)
		if !x.http {
			l.results[d.Position] = lineResult{report.Taken, "the deny rules after it exempt these networks"}
			l.take(acls)
		}
	case x.unclear == nil:
		x.unclear, x.waits = &d.Position, true
	}
}

// end reports an accept that was not understood.
func (x *ruleList) end(l *limits) {
	switch {
	case x.http || x.unclear == nil:
	case x.waits:
		l.results[*x.unclear] = lineResult{report.Taken, "no deny rule follows it"}
	default:
		l.results[*x.unclear] = lineResult{report.Left, "its condition is not understood: allow and deny of the frontend match only networks"}
	}
}

func (l *limits) take(acls []report.Position) {
	for _, a := range acls {
		l.results[a] = lineResult{report.Taken, ""}
	}
}

// refusal takes over one line that refuses. If it records no result, the line may still become a rule.
func (b *builder) refusal(p *proxy, x *ruleList, d directive, cond []string, l *limits) {
	status := "403"
	if len(cond) > 1 && (cond[0] == "deny_status" || cond[0] == "status") {
		status, cond = cond[1], cond[2:]
	}
	if x.http && drops[d.words[1]] != "" {
		status = "" // a rule does this
	}
	clients, negated, acls, pure := p.sources(cond, !x.http)
	c, counts := condition{}, false
	if len(cond) > 1 {
		c, counts = p.condition(cond[1:])
		c.negated = c.negated != (cond[0] == "unless")
	}
	exempt := clients.or(x.accepted) // if the condition is negated
	overlaps := len(intersect(clients.present(), x.accepted.present())) > 0
	mayOverlap := overlaps || !x.accepted.empty() && len(exempt.files) > 0
	narrowsFiles := !l.admitted.empty() && len(l.admitted.or(exempt).files) > 0
	needsRule := !negated && mayOverlap || negated && narrowsFiles
	switch {
	case x.unclear != nil && (!x.http || counts):
		x.waits = false
		l.results[d.Position] = lineResult{report.Left, report.LetsIn + "an accept or allow before it may let some through: write allow and deny of the frontend by hand"}
	case counts && (c.negated || !x.accepted.empty()):
		l.results[d.Position] = lineResult{report.Left, report.LetsIn + "it refuses clients below a threshold, or an earlier accept or allow exempts some: source_rate and source_maxconn apply equally to every source"}
	case counts:
		b.counted(p, c, d, l)
		if l.results[d.Position].became != report.Left {
			l.take(placesOf(c.acls))
		}
	case x.proxies && pure && negated && !exempt.empty():
		if len(exempt.files) == 0 {
			l.proxies = intersect(l.proxies, exempt.networks)
		}
		l.narrow("connect_from", &l.connecting, exempt, d.Position)
		l.take(acls)
	case x.proxies && pure && len(intersect(clients.present(), l.proxies)) > 0:
		l.results[d.Position] = lineResult{report.Left, report.LetsIn + "deny applies to the client addresses that proxies report, not to the proxies: list those that you trust in accept_proxy"}
	case x.unclear != nil, x.http && (x.answers || !pure || status != "403" || needsRule):
		x.answers = true // a rule can do this
	case (!pure || needsRule) && l.denyByFilter(p, x, d, cond):
	case !pure:
		l.results[d.Position] = lineResult{report.Left, report.LetsIn + "its condition is not understood: allow, deny, source_rate and source_maxconn of the frontend refuse by address"}
	case negated:
		l.narrow("allow", &l.admitted, exempt, d.Position)
		l.take(acls)
	case overlaps && exempt.copyable():
		l.deny(sourceSet{networks: subtract(clients.copied(), x.accepted.copied())}, d.Position)
		l.take(acls)
	default:
		l.deny(clients, d.Position)
		if mayOverlap {
			note := "frontend.deny, which also refuses a client that an earlier line accepts"
			l.results[d.Position] = lineResult{report.Changed, note + phrase.Either(overlaps, "; some clients are in both lists: take them out of the refused ones", "; none is in both lists now")}
			if overlaps {
				l.overruling = append(l.overruling, d.Position)
			}
		}
		l.take(acls)
	}
	if v := l.results[d.Position]; !p.tcp && strings.HasPrefix(v.note, "frontend.") && x.http == x.tls { // without TLS, Tandem answers 403; with TLS, it resets the connection
		l.results[d.Position] = lineResult{report.Changed, v.note + phrase.Either(x.tls, resetNote, notClosedNote)}
	}
}

// resetNote is a note for a line of http-request that refuses clients which speak TLS.
const resetNote = "; a refused client is reset before the TLS handshake, where HAProxy answers 403"

func placesOf(lines []directive) (all []report.Position) {
	for _, d := range lines {
		all = append(all, d.Position)
	}
	return all
}

// everywhere contains all addresses.
var everywhere = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}

// deny adds clients to the denied ones.
func (l *limits) deny(clients sourceSet, from report.Position) {
	if clients.empty() {
		l.results[from] = lineResult{report.Taken, "no remaining client matches it"}
		return
	}
	l.denied = l.denied.or(clients)
	l.setSources("deny", l.denied, from)
}

// narrow restricts the clients that a key admits to these.
func (l *limits) narrow(key string, admitted *sourceSet, clients sourceSet, from report.Position) {
	both, _ := admitted.and(clients)
	if clients.empty() || len(both.present()) == 0 { // no list can express that
		clients.copied()
		l.deny(sourceSet{networks: everywhere}, from)
		return
	}
	*admitted = both
	l.setSources(key, both, from)
}

// denyByFilter takes over a line of tcp-request that combines files of networks in a way that the frontend's own keys cannot. It
// reports whether that was possible.
func (l *limits) denyByFilter(p *proxy, x *ruleList, d directive, cond []string) bool {
	if p.tcp || x.proxies {
		return false
	}
	read := reader{section: p, body: p.body, raw: true, patterns: p.patterns}
	s, acls, err := read.step(d.Position, ruleAction{}, cond)
	if err != nil || len(s.cond) != 1 {
		return false
	}
	c := s.cond[0]
	if !x.accepted.empty() {
		c.except = append(c.except, match{sources: x.accepted})
	}
	needsRequest := func(m match) bool { return !m.equals(match{sources: m.sources}) }
	filters, err := newFilters([]conjunction{c}, nil, d.Position)
	if err != nil || !c.hasFiles() || slices.ContainsFunc(slices.Concat(c.is, c.except), needsRequest) {
		return false
	}
	for _, f := range filters {
		f.condition("deny", networksOf(everywhere)...)
	}
	l.filters = append(l.filters, filters...)
	l.results[d.Position] = lineResult{report.Changed, "a filter with deny" + notClosedNote}
	l.take(acls)
	return true
}

// newFilters returns a copy of the filters for one frontend.
func (l *limits) newFilters() (all []*filter) {
	for _, f := range l.filters {
		all = append(all, &filter{Head: f.Head, From: f.From, Lines: slices.Clone(f.Lines)})
	}
	return all
}

func (l *limits) setSources(key string, clients sourceSet, from report.Position) {
	l.lines = slices.DeleteFunc(l.lines, func(x draft.Line) bool { return x.Key == key+"_files" })
	clients.write(key, func(key string, values ...string) {
		l.set(key, draft.QuoteList(values), from, lineResult{report.Taken, "frontend." + key})
	})
}

// networks returns the networks for which a condition is true, for a key that cannot name files.
func (p *proxy) networks(cond []string, raw bool) (_ []netip.Prefix, acls []report.Position, ok bool) {
	clients, negated, acls, ok := p.sources(cond, raw)
	switch {
	case !ok || !clients.copyable():
		return nil, nil, false
	case negated:
		return subtract(everywhere, clients.copied()), acls, true
	}
	return clients.copied(), acls, true
}

// sources parses a condition that depends only on the client's address. A missing condition is always true, which is
// the same as "not in an empty list of networks".
func (p *proxy) sources(cond []string, raw bool) (clients sourceSet, negated bool, acls []report.Position, ok bool) {
	if len(cond) == 0 {
		return sourceSet{}, true, nil, true
	}
	read := reader{section: p, body: p.body, raw: raw, patterns: p.patterns}
	alternatives, err := read.condition(cond[1:], cond[0] == "unless")
	if err != nil || cond[0] != "if" && cond[0] != "unless" {
		return sourceSet{}, false, nil, false
	}
	negated = alternatives[0][0].negated
	for _, a := range alternatives {
		if len(a) > 1 && !negated || len(alternatives) > 1 && negated {
			return sourceSet{}, false, nil, false
		}
		for _, x := range a {
			if x.negated != negated || len(x.any) == 0 {
				return sourceSet{}, false, nil, false
			}
			for _, m := range x.any {
				if !m.bySourcesAlone() {
					return sourceSet{}, false, nil, false
				}
				clients = clients.or(m.sources)
			}
			acls = append(acls, x.acls...)
		}
	}
	return clients, negated, acls, true
}

// counted takes over a limit for a counter of a stick table.
func (b *builder) counted(p *proxy, c condition, d directive, l *limits) {
	table, track, per := b.stickTable(p, c)
	key := phrase.Either(c.counter == "conn_cur", "source_maxconn", "source_rate")
	now := sourceLimit{c.most, per, d.Position}
	was, again := l.bounds[key]
	rate := c.counter == "http_req_rate" && !p.tcp || c.counter == "conn_rate" && p.tcp
	each := "for each IPv4 address and each /64 of IPv6"
	if len(p.addresses()) > 1 {
		each += ", and at each listening address on its own: HAProxy counts them together"
	}
	switch {
	case table == nil || track == nil:
		l.results[d.Position] = lineResult{report.Left, report.LetsIn + "there is no stick-table type ip or ipv6 that stores " + c.counter + ", or no track-sc0 src for it"}
		return
	case c.counter != "conn_cur" && (!rate || c.most < 1):
		l.results[d.Position] = lineResult{report.Left, report.LetsIn + "source_rate of the frontend counts requests, and connections where mode is tcp"}
		return
	case again && was.rate() <= now.rate():
		l.results[d.Position] = now.shadowedResult(was, key)
		return
	case c.counter == "conn_cur":
		l.set(key, strconv.Itoa(c.most), d.Position, lineResult{report.Changed, "source_maxconn, " + each})
	default:
		how := "answered 429"
		if p.tcp {
			how = "reset"
		}
		l.set(key, draft.Quote(strconv.Itoa(c.most)+"/"+ratePeriod(per)), d.Position,
			lineResult{report.Changed, "source_rate, a token bucket " + each + "; what is refused is " + how + " and counts no more"})
	}
	if l.bounds[key] = now; again {
		l.results[was.from] = was.shadowedResult(now, key)
	}
	l.results[table.Position], l.results[track.Position] = lineResult{report.Taken, "source_table sets how many sources are tracked"}, lineResult{report.Taken, ""}
}

// shadowedResult returns the result for a limit beside a lower one. A frontend has one limit of each kind.
func (x sourceLimit) shadowedResult(lower sourceLimit, key string) lineResult {
	if x.per != lower.per { // more may come within a shorter time
		return lineResult{report.Left, fmt.Sprintf("%sa frontend has one %s, and that of line %d is lower", report.LetsIn, key, lower.from.Line)}
	}
	return lineResult{report.Changed, fmt.Sprintf("a frontend has one %s, and line %d refuses these clients sooner", key, lower.from.Line)}
}

// counterName matches a fetch that reads a stick table's counter for the source.
var counterName = lazyregexp.New(`^(?:sc_|sc0_|src_)(http_req_rate|conn_rate|conn_cur)(?:\((?:0|(?:0,)?([A-Za-z_][^(),]*))\))?$`)

// condition parses a condition with one part.
func (p *proxy) condition(w []string) (c condition, ok bool) {
	if _, is := (reader{section: p, body: p.body}).rewritten(sample{fetch: "src"}); is || len(w) == 0 {
		return c, false
	}
	if first, negated := strings.CutPrefix(w[0], "!"); negated {
		w, c.negated = append([]string{first}, w[1:]...), true
	}
	if len(w) > 2 && w[0] == "{" && last(w) == "}" && !slices.Contains(w[:len(w)-1], "}") {
		return c, c.criterion(w[1 : len(w)-1])
	}
	if len(w) != 1 {
		return c, false
	}
	for _, d := range p.body {
		if len(d.words) > 3 && d.words[0] == "acl" && d.words[1] == w[0] {
			c.acls = append(c.acls, d)
			if !c.criterion(d.words[2:]) {
				return c, false
			}
		}
	}
	return c, len(c.acls) > 0
}

// criterion parses "COUNTER gt NUMBER".
func (c *condition) criterion(w []string) bool {
	m := counterName().FindStringSubmatch(w[0])
	if m == nil || len(w) != 3 || c.counter != "" {
		return false
	}
	n, err := strconv.Atoi(w[2])
	if w[1] == "ge" {
		n--
	}
	c.counter, c.table, c.most = m[1], m[2], n
	return err == nil && n > 0 && (w[1] == "gt" || w[1] == "ge")
}

// stickTable finds the stick table for a counter, the line that tracks the source in it, and the period of the counter.
func (b *builder) stickTable(p *proxy, c condition) (table, track *directive, per time.Duration) {
	name, counter := p.from.name, c.counter
	for i, d := range p.body {
		w := d.words
		k := slices.IndexFunc(w, func(s string) bool { return strings.HasPrefix(s, "track-sc0") })
		if k < 0 || k+1 >= len(w) || w[k+1] != "src" || slices.Contains(w, "if") || slices.Contains(w, "unless") {
			continue
		}
		track = &p.body[i]
		if len(w) == k+4 && w[k+2] == "table" {
			name = w[k+3]
		}
	}
	if c.table != "" && c.table != name {
		return nil, track, 0
	}
	for _, sec := range b.all {
		for i, d := range sec.body {
			if sec.name != name || d.words[0] != "stick-table" {
				continue
			}
			text := strings.Join(d.words, " ")
			if !strings.Contains(text, " type ip") {
				continue
			}
			if counter == "conn_cur" && strings.Contains(text, counter) {
				return &sec.body[i], track, 0
			}
			if _, rest, found := strings.Cut(text, counter+"("); found {
				of, _, _ := strings.Cut(rest, ")")
				if t, ok := parseDuration(of); ok && t >= time.Second {
					return &sec.body[i], track, t
				}
			}
		}
	}
	return nil, track, 0
}

// ratePeriod writes the period of a rate as one number and its unit.
func ratePeriod(t time.Duration) string {
	for _, u := range []struct {
		unit time.Duration
		name string
	}{{time.Hour, "h"}, {time.Minute, "m"}, {time.Second, "s"}} {
		if t == u.unit {
			return u.name
		}
		if t%u.unit == 0 {
			return strconv.FormatInt(int64(t/u.unit), 10) + u.name
		}
	}
	return strconv.FormatInt(t.Milliseconds(), 10) + "ms"
}
