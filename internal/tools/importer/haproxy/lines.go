package haproxy

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/option"
)

// durationPattern matches a number and a unit. HAProxy has long ignored the characters after that: 15min are 15 minutes.
var durationPattern = lazyregexp.New(`^([0-9]+)(us|ms|s|m|h|d)?(?:[a-z]*)$`)

var units = map[string]time.Duration{"us": time.Microsecond, "ms": time.Millisecond, "s": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour}

// parseDuration parses HAProxy's times. The unit is milliseconds if none is given (configuration.txt, 2.5).
func parseDuration(s string) (time.Duration, bool) {
	m := durationPattern().FindStringSubmatch(s)
	if m == nil || m[2] == "" && m[1] != s {
		return 0, false
	}
	unit := units[cmp.Or(m[2], "ms")]
	n, err := strconv.ParseUint(m[1], 10, 31)
	return time.Duration(n) * unit, err == nil && time.Duration(n) < 1<<62/unit
}

func quoteDuration(d time.Duration) string { return draft.Quote(d.String()) }

func last(words []string) string { return words[len(words)-1] }

// timeouts maps HAProxy's timeouts to those that apply if they are not set.
var timeouts = map[string][]string{
	"connect": nil, "client": nil, "server": nil, "check": nil, "queue": {"connect"}, "client-fin": nil, "server-fin": nil,
	"http-request": {"client"}, "http-keep-alive": {"http-request", "client"}, "tunnel": nil, "tarpit": {"connect"},
}

// noTimeout stands for a missing timeout, with which HAProxy waits forever.
const noTimeout = 24 * time.Hour

// timeoutOf returns the effective timeout of a section, and the line that sets it.
func (p *proxy) timeoutOf(name string) (t time.Duration, from report.Position, set bool) {
	for _, one := range append([]string{name}, timeouts[name]...) {
		for _, d := range slices.Backward(p.body) {
			if len(d.words) == 3 && d.words[0] == "timeout" && d.words[1] == one {
				if t, ok := parseDuration(d.words[2]); ok && t > 0 {
					return t, d.Position, true
				}
				return noTimeout, d.Position, false
			}
		}
	}
	return noTimeout, p.from.Position, false
}

// clampTimeout returns the value nearest to t that a key such as "pool.queue_timeout" allows, and whether that is its
// default.
func clampTimeout(key string, t time.Duration) (clamped time.Duration, isDefault bool) {
	l := config.LimitsOf(key)
	parse := func(s string) time.Duration { d, _ := time.ParseDuration(s); return d }
	t = min(max(t, parse(l.Min)), parse(l.Max))
	return t, t == parse(l.Default)
}

// putTimeout sets a key of the table b, unless t is its default.
func putTimeout(b *draft.Block, key string, t time.Duration, from report.Position) {
	if t, isDefault := clampTimeout(key, t); !isDefault {
		_, name, _ := strings.Cut(key, ".")
		b.Set(name, quoteDuration(t), from)
	}
}

// timeoutKeys pairs HAProxy's timeouts with Tandem's keys.
var timeoutKeys = [][2]string{
	{"client", "frontend.client_timeout"},
	{"http-request", "frontend.header_timeout"},
	{"http-keep-alive", "frontend.idle_timeout"},
	{"client-fin", "frontend.half_close_timeout"},
	{"connect", "pool.connect_timeout"},
	{"server", "pool.server_timeout"},
	{"queue", "pool.queue_timeout"},
}

// putTimeouts sets the timeouts of b, which is a table of this kind: "frontend" or "pool".
func (p *proxy) putTimeouts(b *draft.Block, kind string) {
	for _, pair := range timeoutKeys {
		if t, from, set := p.timeoutOf(pair[0]); set && strings.HasPrefix(pair[1], kind) {
			putTimeout(b, pair[1], t, from)
		}
	}
}

// tunnelTimeout sets how long a frontend keeps a silent connection that is forwarded unchanged. In HAProxy this depends
// on the backend. With several backends, the longest timeout is used, so that no connection ends sooner than before.
func (b *builder) tunnelTimeout(p *proxy, f *draft.Block) {
	type silence struct {
		is time.Duration
		at report.Position
	}
	var all []silence
	for _, to := range b.backendsOf(p) {
		t, at, set := to.timeoutOf("tunnel")
		if !set { // then the timeouts of both sides apply
			client, clientAt, one := p.timeoutOf("client")
			server, serverAt, other := to.timeoutOf("server")
			if t, at, set = client, clientAt, one || other; server < client {
				t, at = server, serverAt
			}
		}
		if set {
			all = append(all, silence{t, at})
		}
	}
	if len(all) == 0 {
		return
	}
	longest := slices.MaxFunc(all, func(a, b silence) int { return cmp.Compare(a.is, b.is) })
	for _, s := range all {
		if s.is < longest.is {
			b.recordWorst(s.at, report.Changed, fmt.Sprintf("WebSockets and TCP connections may be idle for %s, as set on line %d: a frontend has one tunnel_timeout for all its backends", longest.is, longest.at.Line))
		}
	}
	putTimeout(f, "frontend.tunnel_timeout", longest.is, longest.at)
}

// backendsOf returns the sections whose servers may get the frontend's connections.
func (b *builder) backendsOf(p *proxy) (all []*proxy) {
	seen := map[*proxy]bool{}
	add := func(to *proxy) {
		if to != nil && !seen[to] {
			all, seen[to] = append(all, to), true
		}
	}
	if _, serves := p.find("server"); serves {
		add(p)
	}
	for _, d := range p.body {
		if len(d.words) < 2 || d.words[0] != "use_backend" && d.words[0] != "default_backend" {
			continue
		}
		if !strings.Contains(d.words[1], "%[") {
			add(b.backend(d.words[1]))
			continue
		}
		for _, to := range b.proxies { // the request selects the backend
			if to.from.kind == "backend" {
				add(to)
			}
		}
	}
	if len(all) == 0 {
		add(p)
	}
	return all
}

// missingTimeouts returns the timeouts that a section lacks, so that HAProxy waits forever; "" if none.
func (p *proxy) missingTimeouts() string {
	var missing []string
	_, serves := p.find("server")
	for _, name := range []string{"client", "connect", "server"} {
		if _, _, set := p.timeoutOf(name); !set && (name == "client" && p.from.kind != "backend" || name != "client" && serves) {
			missing = append(missing, "timeout "+name)
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return "without " + strings.Join(missing, " and ") + " HAProxy waits forever; Tandem waits 1s for a connection, 30s for a client or a server, and 1h in a tunnel"
}

// timeout returns the result for a line with a timeout.
func (p *proxy) timeout(what, value string) (became report.Verdict, note string) {
	t, ok := parseDuration(value)
	_, known := timeouts[what]
	switch {
	case !ok:
		return report.Left, "it is not a duration"
	case !known || what == "server-fin" || what == "tarpit":
		return report.Left, "there is no such timeout"
	}
	for _, pair := range timeoutKeys {
		if clamped, _ := clampTimeout(pair[1], t); pair[0] == what && clamped < t {
			return report.Changed, "it is reduced to " + config.LimitsOf(pair[1]).Max + ", the maximum"
		} else if pair[0] == what && t > 0 && clamped > t {
			return report.Changed, "it is raised to " + config.LimitsOf(pair[1]).Min + ", the minimum"
		}
	}
	return report.Taken, ""
}

// httpOnly reports whether HAProxy ignores such a line in a section of mode tcp.
func httpOnly(word string) bool {
	return word == "http-request" || word == "http-response" || word == "http-after-response" || word == "errorfile" || slices.Contains(oldRefusals, word)
}

// Reasons for leaving out a line that does nothing by itself.
const (
	unusedLine = "no imported line uses it"
	unusedID   = "only a frontend for HTTP with both unique-id-format and unique-id-header tells backends an id"
)

const ignoredInTCP = "it applies only to HTTP, and the mode is tcp: HAProxy ignores it, too"

// proxyLine returns the result for a line of a section. It also adds settings for the pool to it.
func (b *builder) proxyLine(p *proxy, d directive) (became report.Verdict, note string) {
	w := d.words
	if w[0] == "no" && len(w) > 1 {
		if last(w) == "redispatch" {
			return report.Changed, "a retry goes to another server if there is one"
		}
		return report.Taken, ""
	}
	arg := func(i int) string {
		if i < len(w) {
			return w[i]
		}
		return ""
	}
	if refuses(w) && len(p.binds()) == 0 && !b.anywhere && !b.reached[p.from.name] {
		return report.Taken, unreachableNote
	}
	if httpOnly(w[0]) && b.upgradesSome(p) {
		return report.Left, phrase.Either(refuses(w), report.LetsIn, "") + "HAProxy applies it for backends of mode http: give those a frontend of that mode"
	}
	if p.tcp && httpOnly(w[0]) {
		return report.Taken, ignoredInTCP
	}
	if slices.Contains(oldRefusals, w[0]) {
		return report.Left, report.LetsIn + phrase.Either(strings.HasPrefix(w[0], "rsp"), "rules cannot match responses", "write a rule with header_regex and a status")
	}
	switch w[0] {
	case "mode", "default_backend":
		return report.Taken, ""
	case "description", "id", "enabled":
		return report.Taken, "it changes nothing for clients"
	case "maxconn":
		if p.from.kind == "backend" {
			return report.Needless, unusedLine
		}
	case "redispatch":
		return report.Taken, "this is always the case"
	case "hash-type":
		return report.Taken, "policy = \"hash\" always hashes consistently"
	case "errorfile":
		if p.from.kind == "backend" {
			return report.Left, "error pages belong to a frontend: error_pages"
		}
		return report.Left, "it needs a status, a file, and a section that listens"
	case "acl":
		return report.Needless, unusedLine
	case "tcp-request":
		switch {
		case arg(1) == "inspect-delay" || arg(2) == "accept" && strings.Contains(d.Text, "ssl_hello_type"):
			return report.Taken, "Tandem waits for the TLS ClientHello whenever it routes by server name"
		case refuses(w):
			return report.Left, report.LetsIn + "allow and deny belong to a frontend, and match only networks"
		}
		return report.Left, "Tandem has no equivalent"
	case "http-reuse":
		return p.httpReuse(d)
	case "use-server", "compression", "filter":
		return report.Left, "Tandem has no equivalent"
	case "cookie", "appsession": // older than stick tables
		return b.cookie(p, d)
	case "stick", "stick-table":
		return b.stick(p, d)
	case "bind":
		return b.LastResult(d.Position)
	case "timeout":
		return p.timeout(arg(1), arg(2))
	case "balance":
		return p.balance(d, arg(1))
	case "server", "server-template":
		return b.server(p, d)
	case "default-server":
		if p.pool != nil {
			p.serverDefaults = append(p.serverDefaults, w[1:]...)
			return report.Taken, "applied to each server below"
		}
		return report.Needless, "no section with servers uses it"
	case "retries":
		if n, err := strconv.Atoi(arg(1)); err == nil && p.pool != nil {
			p.pool.Set("retries", strconv.Itoa(min(n, 10)), d.Position)
			return phrase.Either(n > 10, report.Changed, report.Taken), phrase.Either(n > 10, "it is reduced to 10, the maximum", "")
		}
		return report.Needless, "no section with servers uses it"
	case "option":
		return p.option(d, arg(1))
	case "http-check":
		return p.httpCheck(d)
	case "external-check":
		return p.externalCheck(d)
	case "tcp-check":
		return p.tcpCheck(d)
	case "monitor-uri":
		return report.Taken, ""
	case "unique-id-format", "unique-id-header":
		if id, _ := p.requestID(); id == "" || p.tcp || p.from.kind == "backend" {
			return report.Needless, unusedID
		}
		return report.Changed, "frontend.request_id_header: the id is 32 random hexadecimal digits, and takes the place of the client's; it is not in the log"
	case "redirect", "http-request", "http-response":
		if v := "var(" + strings.TrimPrefix(arg(1), "set-var("); strings.HasPrefix(arg(1), "set-var(") && (reader{section: p, body: p.body}).resolved(v) != v {
			return report.Taken, "conditions with this variable look at " + arg(2)
		}
		if refuses(w) {
			return report.Left, report.LetsIn + "use allow, deny, auth, source_rate or rules with a status"
		}
	case "use_backend":
		return report.Left, "these requests go to the default_backend: rules of a frontend route by host, path, method, header and source; for TCP, sni_pools by the server name"
	case "stats":
		if !p.tcp && (arg(1) == "scope" || arg(1) == "http-request" && arg(2) != "allow") {
			b.LosePart(d.Position, "its visitors may see more than before")
		}
		return b.statsLine(p, d)
	case "log":
		return report.Left, "it logs to standard error, for journald; [access_log] with format = \"haproxy\" writes the lines of requests"
	}
	return report.Left, "not understood, or Tandem has no equivalent"
}

// cookie converts the line into sticky sessions.
func (b *builder) cookie(p *proxy, d directive) (became report.Verdict, note string) {
	switch {
	case p.pool == nil || len(d.words) < 2:
		return report.Needless, "it belongs to a backend"
	case p.tcp:
		return report.Taken, ignoredInTCP
	case d.words[0] == "cookie" && !slices.Contains(d.words, "dynamic") && !slices.ContainsFunc(p.body, hasCookie):
		return report.Taken, "no server has a cookie, so that no client sticks to one"
	case !slices.Contains(d.words, "insert"):
		became, note = b.replaceAppCookie(p, d.words[1], d)
		if slices.Contains(d.words[2:], "prefix") {
			note += `; the app sees the server's prefix, such as "s1~", in the cookies that HAProxy has set, which may end these sessions`
		}
		return became, note
	}
	name, all := d.words[1], p.allHaveCookieValues()
	if p.cookieValues = true; all { // pools that share the name share the values, as before
		b.cookies[name] = cmp.Or(b.cookies[name], p)
		p.pool.Set("sticky.cookie", draft.Quote(name), d.Position)
	} else {
		name = b.stickyCookie(p, name, d.Position)
	}
	p.pool.Set("sticky.same_site", draft.Quote("unset"), d.Position)
	p.pool.Set("sticky.secure", draft.Quote(phrase.Either(slices.Contains(d.words[2:], "secure"), "always", "never")), d.Position)
	if !slices.Contains(d.words[2:], "httponly") {
		p.pool.Set("sticky.http_only", "false", d.Position)
	}
	var missing []string
	for i, word := range d.words[2:] {
		next := ""
		if i+3 < len(d.words) {
			next = d.words[i+3]
		}
		switch word {
		case "maxlife":
			if _, err := strconv.Atoi(next); err == nil { // unlike other times, it is in seconds by default
				next += "s"
			}
			if t, ok := parseDuration(next); ok && t >= time.Second {
				p.pool.Set("sticky.max_age", quoteDuration(t), d.Position)
			}
		case "attr":
			name, value, _ := strings.Cut(next, "=")
			if value = strings.ToLower(value); strings.EqualFold(name, "SameSite") && slices.Contains([]string{"lax", "strict", "none"}, value) {
				p.pool.Set("sticky.same_site", draft.Quote(value), d.Position)
			} else {
				missing = append(missing, "attr "+next)
			}
		case "domain":
			if p.pool.Has("sticky.domain") {
				missing = append(missing, "second domain")
			}
			p.pool.Set("sticky.domain", draft.Quote(next), d.Position)
		case "maxidle", "preserve", "postonly":
			missing = append(missing, word)
		}
	}
	note = "sticky.cookie, with HAProxy's values, so that clients keep their servers"
	if !all {
		note = "sticky.cookie: servers without a fixed value of their own get a signed one, so their clients get a new cookie, and perhaps another server"
	}
	var differences []string
	if slices.Contains(d.words[2:], "indirect") {
		differences = append(differences, "servers see the cookie, too")
	}
	if name != d.words[1] {
		differences = append(differences, "pool "+p.poolName+" has its own cookie, "+name+", so that a client may get another server there than in other pools")
	}
	if p.pool.Has("sticky.max_age") {
		differences = append(differences, "browsers keep it for maxlife, also when they are closed")
	}
	if len(missing) > 0 {
		differences = append(differences, "there is no "+strings.Join(missing, ", no "))
	}
	return phrase.Either(all && len(differences) == 0, report.Taken, report.Changed), report.JoinNotes(note, strings.Join(differences, "; "))
}

// allHaveCookieValues reports whether each server has a value for the cookie that a backend can have.
func (p *proxy) allHaveCookieValues() bool {
	inherited := ""
	for _, d := range p.body {
		switch w := d.words; {
		case w[0] == "default-server":
			inherited = cmp.Or(optionOf(w, "cookie"), inherited)
		case w[0] == "server-template":
			return false
		case w[0] == "server" && len(w) > 2 && (strings.HasPrefix(w[2], "_") || !option.IsCookieValue(cmp.Or(optionOf(w[3:], "cookie"), inherited))):
			return false
		}
	}
	return true
}

// hasCookie reports whether a server has a value for the cookie.
func hasCookie(d directive) bool {
	return (d.words[0] == "server" || d.words[0] == "server-template" || d.words[0] == "default-server") && slices.Contains(d.words, "cookie")
}

// replaceAppCookie makes sessions sticky that depended on a cookie of the app.
func (b *builder) replaceAppCookie(p *proxy, name string, d directive) (became report.Verdict, note string) {
	own := b.stickyCookie(p, "lb", d.Position)
	return report.Changed, "sticky.cookie: clients get the cookie " + own + " beside the app's " + name + ", which stays as it is"
}

// stickyCookie sets the cookie of a pool with signed values. These are valid in one pool, but browsers send a cookie to all ports and
// paths of a host. So each pool needs a name of its own, or the pools would replace each other's cookies.
func (b *builder) stickyCookie(p *proxy, name string, from report.Position) string {
	is := name
	for n := 2; b.cookies[is] != nil && b.cookies[is] != p; n++ {
		is = fmt.Sprintf("%.59s-%d", name, n)
	}
	b.cookies[is] = p
	p.pool.Set("sticky.cookie", draft.Quote(is), from)
	return is
}

// appCookie finds the cookie that a stick line reads, in requests or answers.
var appCookie = lazyregexp.New(`^(?:on|match|store-request|store-response) (?:req\.|res\.)?(?:cook|cookie|scook|set-cookie)\(([^()]+)\)`)

// sameForAll matches the keys of a stick table with which people keep all clients at one server.
var sameForAll = lazyregexp.New(`^(?:dst|dst_port|be_id|always_true|(?:int|str)\([^()]*\))$`)

// stick makes sessions sticky that depended on the client's address.
func (b *builder) stick(p *proxy, d directive) (became report.Verdict, note string) {
	if d.words[0] == "stick-table" {
		return report.Needless, unusedLine
	}
	if m := appCookie().FindStringSubmatch(strings.Join(d.words[1:], " ")); m != nil && p.pool != nil && !p.tcp {
		return b.replaceAppCookie(p, m[1], d)
	}
	if p.pool != nil && len(d.words) == 3 && d.words[1] == "on" && sameForAll().MatchString(d.words[2]) {
		p.pool.Set("failback", draft.Quote("never"), d.Position)
		return report.Changed, `failback = "never": one server has all connections until it fails, which ends them; it is the same on all balancers`
	}
	if p.pool == nil || !byAddress(d) {
		return report.Left, "Tandem has no equivalent: sessions are sticky by a cookie (sticky) or by the source (policy = \"hash\")"
	}
	p.pool.Set("policy", draft.Quote("hash"), d.Position)
	return report.Changed, `policy = "hash": each client's address has its backend, on every balancer, and there is no table that could be lost`
}

// byAddress reports whether a line keeps each client's address at one server.
func byAddress(d directive) bool {
	w := d.words
	return len(w) == 3 && w[0] == "stick" && (w[1] == "on" || w[1] == "match") && w[2] == "src"
}

func (p *proxy) balance(d directive, how string) (report.Verdict, string) {
	last, _ := p.find("balance")
	switch {
	case p.pool == nil:
		return report.Needless, "it belongs to a backend"
	case last.Position != d.Position:
		return report.Taken, "a later line says how servers are chosen"
	case slices.ContainsFunc(p.body, byAddress):
		return report.Changed, `policy = "hash", as stick asks for`
	}
	if name, _, _ := strings.Cut(how, "("); slices.Contains([]string{"roundrobin", "static-rr", "leastconn", "first", "random"}, name) {
		p.pool.Set("policy", draft.Quote(phrase.Either(name == "static-rr", "roundrobin", name)), d.Position)
		return report.Taken, "policy"
	}
	hash := func(on, note string) (report.Verdict, string) {
		p.pool.Set("policy", draft.Quote("hash"), d.Position)
		if on != "" {
			p.pool.Set("hash_on", draft.Quote(on), d.Position)
		}
		return report.Changed, `policy = "hash", which is consistent` + note
	}
	switch how {
	case "source":
		return hash("", ": keys keep their backends when others come and go")
	case "uri":
		if slices.Contains(d.words, "depth") || slices.Contains(d.words, "len") { // used for apps that put their sessions into the path
			return hash("", "; it hashes the client's address instead of a part of the path, so that related requests stay together")
		}
		return hash("path", phrase.Either(slices.Contains(d.words, "whole"), "; the query does not count", ": keys keep their backends when others come and go"))
	}
	if name, ok := strings.CutPrefix(how, "hdr("); ok {
		name, _, _ = strings.Cut(name, ")")
		became, note := hash("header:"+name, "; requests without the header go to a random server"+phrase.Either(slices.Contains(d.words, "use_domain_only"), "; the whole value counts", ""))
		p.pool.Set("hash_fallback", draft.Quote("random"), d.Position)
		return became, note
	}
	if name, _, _ := strings.Cut(how, "("); name == "url_param" || name == "rdp-cookie" {
		return hash("", "; it hashes the client's address instead of "+name)
	}
	p.pool.Set("policy", draft.Quote("roundrobin"), d.Position)
	dropOption(p.log, d.Position, how)
	return report.Changed, "the policies are roundrobin, leastconn, first, random and hash; roundrobin replaces " + how
}

func (p *proxy) option(d directive, what string) (report.Verdict, string) {
	if checkOptions[what] {
		return p.checkOption(d, what)
	}
	switch what {
	case "forwardfor":
		return p.forwardFor(d)
	case "allbackups":
		if p.pool == nil {
			return report.Needless, "it belongs to a backend"
		}
		return report.Taken, "all backups serve at once"
	case "http-buffer-request":
		return report.Changed, "a request goes to its server as it arrives, and not when its body is complete"
	case "redispatch", "http-keep-alive", "tcp-smart-accept", "splice-auto", "splice-request", "splice-response", "dontlognull",
		"httplog", "tcplog", "http-pretend-keepalive", "clitcpka", "srvtcpka", "tcpka", "log-health-checks", "dontlog-normal", "log-separate-errors",
		"prefer-last-server", "nolinger", "abortonclose", "contstats", "socket-stats", "tcp-smart-connect", "logasap", "http-no-delay", "http-use-htx":
		return report.Taken, "this is always the case, or needs no setting"
	}
	if slices.Contains(closingOptions, what) {
		return p.closingOption(d)
	}
	return report.Left, "there is no such option"
}

// forwardFor parses option forwardfor [except NETWORK] [header NAME] [if-none].
func (p *proxy) forwardFor(d directive) (report.Verdict, string) {
	if p.tcp {
		return report.Needless, "it applies only to HTTP, and the mode is tcp"
	}
	if slices.Contains(d.words, "header") {
		return report.Taken, "frontend.client_address_header"
	}
	return phrase.Either(len(d.words) == 2, report.Taken, report.Changed), "X-Forwarded-For is always sent"
}

// requestID returns the header that tells backends an ID for each request; "" if there is none.
func (p *proxy) requestID() (name string, from report.Position) {
	d, named := p.find("unique-id-header")
	if _, made := p.find("unique-id-format"); !made || !named || len(d.words) < 2 {
		return "", from
	}
	return d.words[1], d.Position
}

// plainPage matches a page that only shows its status, like those in HAProxy's packages.
var plainPage = lazyregexp.New(`(?s)<html><body><h1>[0-9]{3} [^<]*</h1>[^<]*</body></html>\s*$`)

// errorPages takes over a section's own responses. If there are several lines for a status, the last one counts.
func (b *builder) errorPages(p *proxy, f *draft.Block) {
	last := map[string]directive{}
	var statuses []string
	for _, d := range p.body {
		if d.words[0] == "errorfile" && len(d.words) == 3 {
			if _, again := last[d.words[1]]; !again {
				statuses = append(statuses, d.words[1])
			}
			last[d.words[1]] = d
		}
	}
	for _, status := range statuses {
		d := last[status]
		file := b.file("", d.words[2], d.Position)
		switch data, err := b.ReadFile(file); {
		case err != nil:
			b.recordWorst(d.Position, report.Left, fmt.Sprintf("cannot read %s: %v", file, err))
		case plainPage().Match(data):
			b.recordWorst(d.Position, report.Taken, "Tandem's own page says the same")
		default:
			f.Append("error_pages", draft.Quote(status+"="+file), d.Position)
			b.recordWorst(d.Position, report.Taken, "frontend.error_pages: keep that file")
		}
	}
}

const compressionHead = "[frontend.compression]"

// compress makes a frontend compress the responses that HAProxy compresses because of its section, or of the backend that
// gets its requests. With offload, the servers are not told that clients support compression.
func (b *builder) compress(p *proxy, f *draft.Block, pool string) (offload bool) {
	t := &draft.Block{Head: compressionHead, From: f.From}
	lines := slices.Clone(p.body)
	if to := b.pools[pool]; to != nil && to != p {
		lines = append(lines, to.body...)
	}
	for _, d := range lines {
		if d.words[0] != "compression" || len(d.words) < 2 {
			continue
		}
		values := d.words[min(2, len(d.words)):]
		switch d.words[1] {
		case "algo", "algo-res":
			for _, v := range values {
				if v == "gzip" {
					t.Append("algorithms", draft.Quote(v), d.Position)
				}
			}
			b.recordWorst(d.Position, phrase.Either(t.Has("algorithms"), phrase.Either(len(values) == 1, report.Taken, report.Changed), report.Left), "frontend.compression, with gzip alone")
		case "type", "type-res":
			for _, v := range values {
				if strings.HasSuffix(v, "/") {
					v += "*"
				}
				t.Append("types", draft.Quote(v), d.Position)
			}
			b.recordWorst(d.Position, report.Taken, "frontend.compression.types")
		case "minsize-res":
			if len(values) == 1 && allDigits(values[0]) {
				t.Set("min_bytes", values[0], d.Position)
				b.recordWorst(d.Position, report.Taken, "frontend.compression.min_bytes")
			}
		case "offload":
			offload = true
			b.recordWorst(d.Position, report.Taken, "")
		}
	}
	if !t.Has("algorithms") {
		return false
	}
	if !t.Has("min_bytes") {
		t.Set("min_bytes", "0", f.From)
	}
	if !t.Has("types") {
		t.Append("types", draft.Quote("*"), f.From)
	}
	b.Blocks = slices.Insert(b.Blocks, slices.Index(b.Blocks, f)+1, t)
	return offload
}
