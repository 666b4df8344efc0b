package importer

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/pattern"
)

// times matches a number and a unit. HAProxy has long ignored the characters after that: 15min are 15 minutes.
var times = pattern.New(`^([0-9]+)(us|ms|s|m|h|d)?(?:[a-z]*)$`)

var units = map[string]time.Duration{"us": time.Microsecond, "ms": time.Millisecond, "s": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour}

// span parses HAProxy's times. The unit is milliseconds if none is given (configuration.txt, 2.5).
func span(s string) (time.Duration, bool) {
	m := times().FindStringSubmatch(s)
	if m == nil || m[2] == "" && m[1] != s {
		return 0, false
	}
	unit := units[cmp.Or(m[2], "ms")]
	n, err := strconv.ParseUint(m[1], 10, 31)
	return time.Duration(n) * unit, err == nil && time.Duration(n) < 1<<62/unit
}

func quoteSpan(d time.Duration) string { return quote(d.String()) }

func last(words []string) string { return words[len(words)-1] }

// timeouts maps HAProxy's timeouts to those that apply if they are not set.
var timeouts = map[string][]string{
	"connect": nil, "client": nil, "server": nil, "check": nil, "queue": {"connect"}, "client-fin": nil, "server-fin": nil,
	"http-request": {"client"}, "http-keep-alive": {"http-request", "client"}, "tunnel": nil, "tarpit": {"connect"},
}

// noTimeout stands for a missing timeout, with which HAProxy waits forever.
const noTimeout = 24 * time.Hour

// timeoutOf returns the effective timeout of a section, and the line that sets it.
func (p *proxy) timeoutOf(name string) (t time.Duration, from place, set bool) {
	for _, one := range append([]string{name}, timeouts[name]...) {
		for _, d := range slices.Backward(p.body) {
			if len(d.words) == 3 && d.words[0] == "timeout" && d.words[1] == one {
				if t, ok := span(d.words[2]); ok && t > 0 {
					return t, d.place, true
				}
				return noTimeout, d.place, false
			}
		}
	}
	return noTimeout, p.from.place, false
}

// usual are Tandem's default timeouts.
var usual = map[string]time.Duration{
	"tunnel_timeout": time.Hour, "client_timeout": 30 * time.Second, "header_timeout": 10 * time.Second, "idle_timeout": time.Minute, "half_close_timeout": 2 * time.Second,
	"connect_timeout": time.Second, "server_timeout": 30 * time.Second, "queue_timeout": 5 * time.Second,
}

// putTimeout sets a key whose default differs from t. least and most are its limits.
func putTimeout(b *block, key string, t, least, most time.Duration, from place) {
	if t = min(max(t, least), most); t != usual[key] {
		b.set(key, quoteSpan(t), from)
	}
}

// frontTimeouts sets the timeouts of a frontend.
func (p *proxy) frontTimeouts(f *block) {
	put := func(key, name string, least, most time.Duration) {
		if t, from, set := p.timeoutOf(name); set {
			putTimeout(f, key, t, least, most, from)
		}
	}
	if !p.tcp {
		put("client_timeout", "client", 100*time.Millisecond, 24*time.Hour)
		put("header_timeout", "http-request", 100*time.Millisecond, 10*time.Minute)
		put("idle_timeout", "http-keep-alive", 100*time.Millisecond, 24*time.Hour)
		put("half_close_timeout", "client-fin", 10*time.Millisecond, 24*time.Hour)
	}
}

// tunnelTimeout sets how long a frontend keeps a silent connection that is forwarded unchanged. In HAProxy this depends
// on the backend. With several backends, the longest timeout is used, so that no connection ends sooner than before.
func (b *builder) tunnelTimeout(p *proxy, f *block) {
	type silence struct {
		is time.Duration
		at place
	}
	var all []silence
	for _, to := range b.behind(p) {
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
			b.settled(s.at, Changed, fmt.Sprintf("WebSockets and connections of TCP may be silent for %s, as line %d has it: a frontend has one tunnel_timeout for all its backends", longest.is, longest.at.line))
		}
	}
	putTimeout(f, "tunnel_timeout", longest.is, 100*time.Millisecond, 168*time.Hour, longest.at)
}

// behind returns the sections whose servers may get the frontend's connections.
func (b *builder) behind(p *proxy) (all []*proxy) {
	add := func(to *proxy) {
		if to != nil && !slices.Contains(all, to) {
			all = append(all, to)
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

// poolTimeouts sets the timeouts of a pool.
func (p *proxy) poolTimeouts() {
	put := func(key, name string, least, most time.Duration) {
		if t, from, set := p.timeoutOf(name); set {
			putTimeout(p.pool, key, t, least, most, from)
		}
	}
	put("connect_timeout", "connect", 10*time.Millisecond, time.Minute)
	put("server_timeout", "server", 100*time.Millisecond, 24*time.Hour)
	put("queue_timeout", "queue", 10*time.Millisecond, 10*time.Minute)
}

// endless returns the timeouts that a section lacks, so that HAProxy waits forever; "" if none.
func (p *proxy) endless() string {
	var missing []string
	for _, name := range []string{"client", "server"} {
		if _, _, set := p.timeoutOf(name); !set && (name == "client") == (p.from.kind != "backend") {
			missing = append(missing, "timeout "+name)
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return strings.Join(missing, " and ") + " is not given, and HAProxy waits for ever then; here it is 30s"
}

// timeout returns the result for a line with a timeout.
func (p *proxy) timeout(what, value string) (became, note string) {
	t, ok := span(value)
	_, known := timeouts[what]
	switch {
	case !ok:
		return Left, "it is no time"
	case !known || what == "server-fin" || what == "tarpit":
		return Left, "there is no such timeout"
	case what == "connect" && t > time.Minute, (what == "queue" || what == "http-request") && t > 10*time.Minute:
		return Changed, "it is " + either(what == "connect", "1m", "10m") + ": more is not possible"
	}
	return Taken, ""
}

// aboutHTTP says whether HAProxy ignores such a line in a section of mode tcp.
func aboutHTTP(word string) bool {
	return word == "http-request" || word == "http-response" || word == "http-after-response" || word == "errorfile" || slices.Contains(oldRefusals, word)
}

const ignoredInTCP = "it is about HTTP, and mode is tcp: HAProxy ignores it, too"

// proxyLine returns the result for a line of a section. It also adds settings for the pool to it.
func (b *builder) proxyLine(p *proxy, d directive) (became, note string) {
	w := d.words
	if w[0] == "no" && len(w) > 1 {
		return Taken, ""
	}
	arg := func(i int) string {
		if i < len(w) {
			return w[i]
		}
		return ""
	}
	if refuses(w) && len(p.binds()) == 0 && !b.anywhere && !b.reached[p.from.name] {
		return Taken, unmet
	}
	if p.tcp && aboutHTTP(w[0]) {
		return Taken, ignoredInTCP
	}
	if slices.Contains(oldRefusals, w[0]) {
		return Left, letsIn + either(strings.HasPrefix(w[0], "rsp"), "no rule looks at answers", "write a rule with header_regex and a status")
	}
	switch w[0] {
	case "mode", "default_backend":
		return Taken, ""
	case "description", "id", "enabled":
		return Taken, "it changes nothing for clients"
	case "redispatch":
		return Taken, "it is so always"
	case "hash-type":
		return Taken, "policy = \"hash\" is consistent always"
	case "errorfile":
		if p.from.kind == "backend" {
			return Left, "error pages belong to a frontend: error_pages"
		}
		return Left, "it has a status and a file, and listens somewhere"
	case "acl":
		return Left, "no line that was taken over uses it"
	case "tcp-request":
		switch {
		case arg(1) == "inspect-delay" || arg(2) == "accept" && strings.Contains(d.text, "ssl_hello_type"):
			return Taken, "the greeting of TLS is waited for where a name in it decides"
		case refuses(w):
			return Left, letsIn + "allow and deny belong to a frontend, and go by networks"
		}
		return Left, "there is nothing like it"
	case "http-reuse":
		return either(arg(1) == "never", Left, Taken), "connections to backends are used again"
	case "use-server", "compression", "filter":
		return Left, "there is nothing like it"
	case "cookie", "appsession": // older than stick tables
		return b.cookie(p, d)
	case "stick", "stick-table":
		return b.stick(p, d)
	case "bind":
		return b.last(d.place)
	case "timeout":
		return p.timeout(arg(1), arg(2))
	case "balance":
		return p.balance(d, arg(1))
	case "server", "server-template":
		return b.server(p, d)
	case "default-server":
		if p.pool != nil {
			return Taken, "each server below has it"
		}
		return Left, "no section with servers uses it"
	case "retries":
		if n, err := strconv.Atoi(arg(1)); err == nil && p.pool != nil {
			p.pool.set("retries", strconv.Itoa(min(n, 10)), d.place)
			return Taken, ""
		}
		return Left, "no section with servers uses it"
	case "option":
		return p.option(d, arg(1))
	case "http-check":
		return p.httpCheck(d)
	case "tcp-check":
		return p.tcpCheck(d)
	case "monitor-uri":
		return Taken, ""
	case "unique-id-format", "unique-id-header":
		if id, _ := p.requestID(); id == "" || p.tcp || p.from.kind == "backend" {
			return Left, "only a frontend for HTTP with both unique-id-format and unique-id-header tells backends an id"
		}
		return Changed, "frontend.request_id_header: the id is 32 random hexadecimal digits, and takes the place of the client's; it is not in the log"
	case "redirect", "http-request", "http-response":
		if v := "var(" + strings.TrimPrefix(arg(1), "set-var("); strings.HasPrefix(arg(1), "set-var(") && (reader{body: p.body}).resolved(v) != v {
			return Taken, "conditions with this variable look at " + arg(2)
		}
		switch {
		case arg(1) == "set-src":
			return Left, "the client is who connects, or whom the PROXY header of a network in accept_proxy names: no other header is believed"
		case refuses(w):
			return Left, letsIn + "there is allow, deny, auth, source_rate and rules with a status"
		}
	case "use_backend":
		return Left, "these requests go to the default_backend: rules of a frontend route by host, path, method, header and source; for TCP, sni_pools by the server name"
	case "stats":
		return b.statsLine(p, d)
	case "log":
		return Left, "it logs to standard error, for journald; [access_log] with format = \"haproxy\" writes the lines of requests"
	}
	return Left, "not understood, or there is nothing like it"
}

// last returns the present result for a line.
func (b *builder) last(p place) (became, note string) {
	for i := len(b.items) - 1; i >= 0; i-- {
		if b.items[i].Line == p.line && b.items[i].File == p.file {
			return b.items[i].Became, b.items[i].Note
		}
	}
	return Left, "it listens nowhere"
}

// differs adds a difference to the present result for a line.
func (b *builder) differs(at place, how string) {
	_, note := b.last(at)
	b.took(at, Changed, strings.TrimPrefix(note+"; "+how, "; "))
}

// cookie converts the line into sticky sessions.
func (b *builder) cookie(p *proxy, d directive) (became, note string) {
	switch {
	case p.pool == nil || len(d.words) < 3:
		return Left, "it belongs to a backend"
	case d.words[0] == "cookie" && !slices.Contains(d.words, "dynamic") && !slices.ContainsFunc(p.body, hasCookie):
		return Taken, "no server has a cookie, so that HAProxy sets none"
	case !slices.Contains(d.words, "insert"):
		return b.besideCookie(p, d.words[1], d)
	}
	name := b.stickyCookie(p, d.words[1], d.place)
	var missing []string
	for i, word := range d.words[2:] {
		next := ""
		if i+3 < len(d.words) {
			next = d.words[i+3]
		}
		switch word {
		case "maxlife":
			if t, ok := span(next); ok && t >= time.Second {
				p.pool.set("sticky.max_age", quoteSpan(t), d.place)
			}
		case "attr":
			name, value, _ := strings.Cut(next, "=")
			if value = strings.ToLower(value); strings.EqualFold(name, "SameSite") && slices.Contains([]string{"lax", "strict", "none"}, value) {
				p.pool.set("sticky.same_site", quote(value), d.place)
			} else {
				missing = append(missing, "attr "+next)
			}
		case "domain", "maxidle", "preserve", "postonly":
			missing = append(missing, word)
		}
	}
	note = "sticky.cookie: its values are signed, so that those of HAProxy are not known, and each client is given a new one"
	if name != d.words[1] {
		note += "; pool " + p.poolName + " has its own cookie, " + name + ", so that a client may get another server there than in other pools"
	}
	if len(missing) > 0 {
		note += "; there is no " + strings.Join(missing, ", no ")
	}
	return Changed, note
}

// hasCookie says whether a server has a value for the cookie.
func hasCookie(d directive) bool {
	return (d.words[0] == "server" || d.words[0] == "server-template" || d.words[0] == "default-server") && slices.Contains(d.words, "cookie")
}

// besideCookie makes sessions sticky that depended on a cookie of the app.
func (b *builder) besideCookie(p *proxy, name string, d directive) (became, note string) {
	own := b.stickyCookie(p, "lb", d.place)
	return Changed, "sticky.cookie: clients get the cookie " + own + " beside the app's " + name + ", which stays as it is"
}

// stickyCookie sets the cookie of a pool. Its values are valid in one pool, but browsers send a cookie to all ports and
// paths of a host. So each pool needs a name of its own, or the pools would replace each other's cookies.
func (b *builder) stickyCookie(p *proxy, name string, from place) string {
	is := name
	for n := 2; b.cookies[is] != nil && b.cookies[is] != p; n++ {
		is = fmt.Sprintf("%.59s-%d", name, n)
	}
	b.cookies[is] = p
	p.pool.set("sticky.cookie", quote(is), from)
	return is
}

// appCookie finds the cookie that a stick line reads, in requests or answers.
var appCookie = pattern.New(`^(?:on|match|store-request|store-response) (?:req\.|res\.)?(?:cook|cookie|scook|set-cookie)\(([^()]+)\)`)

// stick makes sessions sticky that depended on the client's address.
func (b *builder) stick(p *proxy, d directive) (became, note string) {
	if d.words[0] == "stick-table" {
		return Left, "no line that was taken over uses it"
	}
	if m := appCookie().FindStringSubmatch(strings.Join(d.words[1:], " ")); m != nil && p.pool != nil && !p.tcp {
		return b.besideCookie(p, m[1], d)
	}
	if p.pool == nil || !byAddress(d) {
		return Left, "there is nothing like it: sessions are sticky by a cookie (sticky) or by the source (policy = \"hash\")"
	}
	p.pool.set("policy", quote("hash"), d.place)
	return Changed, `policy = "hash": each client's address has its backend, on every balancer, and there is no table that could be lost`
}

// byAddress says whether a line keeps each client's address at one server.
func byAddress(d directive) bool {
	w := d.words
	return len(w) == 3 && w[0] == "stick" && (w[1] == "on" || w[1] == "match") && w[2] == "src"
}

func (p *proxy) balance(d directive, how string) (string, string) {
	last, _ := p.find("balance")
	switch {
	case p.pool == nil:
		return Left, "it belongs to a backend"
	case last.place != d.place:
		return Taken, "a later line says how servers are chosen"
	case slices.ContainsFunc(p.body, byAddress):
		return Changed, `policy = "hash", as stick asks for`
	}
	if name, _, _ := strings.Cut(how, "("); slices.Contains([]string{"roundrobin", "static-rr", "leastconn", "first", "random"}, name) {
		p.pool.set("policy", quote(either(name == "static-rr", "roundrobin", name)), d.place)
		return Taken, "policy"
	}
	hash := func(on, note string) (string, string) {
		p.pool.set("policy", quote("hash"), d.place)
		if on != "" {
			p.pool.set("hash_on", quote(on), d.place)
		}
		return Changed, `policy = "hash", which is consistent` + note
	}
	switch how {
	case "source":
		return hash("", ": keys keep their backends when others come and go")
	case "uri":
		if slices.Contains(d.words, "depth") || slices.Contains(d.words, "len") { // used for apps that put their sessions into the path
			return hash("", "; it goes by the client's address in place of a part of the path, so that what belongs together stays together")
		}
		return hash("path", either(slices.Contains(d.words, "whole"), "; the query does not count", ": keys keep their backends when others come and go"))
	}
	if name, ok := strings.CutPrefix(how, "hdr("); ok {
		name, _, _ = strings.Cut(name, ")")
		return hash("header:"+name, "; where the header is missing it goes by the source")
	}
	if name, _, _ := strings.Cut(how, "("); name == "url_param" || name == "rdp-cookie" {
		return hash("", "; it goes by the client's address in place of "+name)
	}
	p.pool.set("policy", quote("roundrobin"), d.place)
	return Changed, "there is roundrobin, leastconn, first, random and hash; roundrobin was put in the place of " + how
}

func (p *proxy) option(d directive, what string) (string, string) {
	if checkOptions[what] {
		return p.checkOption(d, what)
	}
	switch what {
	case "forwardfor":
		return p.forwardFor(d)
	case "allbackups":
		if p.pool == nil {
			return Left, "it belongs to a backend"
		}
		return Taken, "all backups serve at once"
	case "http-buffer-request":
		return Changed, "a request goes to its server as it arrives, and not when its body is complete"
	case "http-server-close":
		return Changed, "connections to servers are kept for further requests"
	case "redispatch", "http-keep-alive", "tcp-smart-accept", "splice-auto", "splice-request", "splice-response", "dontlognull",
		"httplog", "tcplog", "http-pretend-keepalive", "clitcpka", "srvtcpka", "tcpka", "log-health-checks", "dontlog-normal", "log-separate-errors",
		"prefer-last-server", "nolinger", "abortonclose", "contstats", "socket-stats", "tcp-smart-connect", "logasap", "http-no-delay", "http-use-htx":
		return Taken, "it is so always, or needs no telling"
	}
	if what == "httpclose" || what == "forceclose" {
		return Changed, "connections are kept for further requests"
	}
	return Left, "there is no such option"
}

// forwardFor parses option forwardfor [except NETWORK] [header NAME] [if-none].
func (p *proxy) forwardFor(d directive) (string, string) {
	if p.tcp {
		return Left, "it is about HTTP, and this is TCP"
	}
	if slices.Contains(d.words, "header") {
		return Taken, "frontend.client_address_header"
	}
	return either(len(d.words) == 2, Taken, Changed), "X-Forwarded-For is always sent"
}

// requestID returns the header that tells backends an ID for each request; "" if there is none.
func (p *proxy) requestID() (name string, from place) {
	d, named := p.find("unique-id-header")
	if _, made := p.find("unique-id-format"); !made || !named || len(d.words) < 2 {
		return "", from
	}
	return d.words[1], d.place
}

// plainPage matches a page that only shows its status, like those in HAProxy's packages.
var plainPage = pattern.New(`(?s)<html><body><h1>[0-9]{3} [^<]*</h1>[^<]*</body></html>\s*$`)

// errorPages takes over a section's own answers. If there are several lines for a status, the last one counts.
func (b *builder) errorPages(p *proxy, f *block) {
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
		file := b.file("", d.words[2], d.place)
		switch data, err := b.ReadFile(file); {
		case err != nil:
			b.settled(d.place, Left, fmt.Sprintf("cannot read %s: %v", file, err))
		case plainPage().Match(data):
			b.settled(d.place, Taken, "Tandem's own page says the same")
		default:
			f.append("error_pages", quote(status+"="+file), d.place)
			b.settled(d.place, Taken, "frontend.error_pages: keep that file")
		}
	}
}

const compressionHead = "[frontend.compression]"

// compress makes a frontend compress the answers that HAProxy compresses because of its section, or of the backend that
// gets its requests. With offload, the servers are not told that clients support compression.
func (b *builder) compress(p *proxy, f *block, pool string) (offload bool) {
	t := &block{head: compressionHead, from: f.from}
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
					t.append("algorithms", quote(v), d.place)
				}
			}
			b.settled(d.place, Changed, "frontend.compression: gzip; answers of less than 1024 bytes are sent as they are")
		case "type", "type-res":
			for _, v := range values {
				if strings.HasSuffix(v, "/") {
					v += "*"
				}
				t.append("types", quote(v), d.place)
			}
			b.settled(d.place, Taken, "frontend.compression.types")
		case "offload":
			offload = true
			b.settled(d.place, Taken, "")
		}
	}
	if !t.has("algorithms") {
		return false
	}
	if !t.has("types") {
		t.append("types", quote("*"), f.from)
	}
	b.blocks = slices.Insert(b.blocks, slices.Index(b.blocks, f)+1, t)
	return offload
}
