package config

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/lbcore/route"
	"golang.org/x/net/http/httpguts"
)

// frontends checks all [[frontend]] tables. auths are the existing groups of users.
func (c *checker) frontends(raws []*rawFrontend, auths map[string]settings.Auth) (all []settings.Frontend) {
	if len(raws) == 0 && len(c.cfg.VIPs) == 0 && !c.partial { // a VIP may be for other services on this host
		c.add(whole(c.cfg.Path), "there is neither a frontend nor a VIP: there would be nothing to do",
			"add [[frontend]] with listen and pool; on a new machine, 'sudo tandem init' writes the file")
	}
	names := map[string]position{}
	pools := map[string]bool{settings.StatsPool: true, settings.MetricsPool: true}
	for _, p := range c.cfg.Pools {
		pools[p.Name] = true
	}
	for i, raw := range raws {
		one := frontendChecker{checker: c, raw: raw, pools: pools, auths: auths}
		f := one.frontend()
		c.overlap(raws[:i], all, raw, &f)
		if raw.Name.Set && !raw.Name.Bad {
			reportDuplicate(&c.report, names, f.Name, raw.Name.At, fmt.Sprintf("the frontend name %q", f.Name))
		}
		all = append(all, f)
	}
	return all
}

// frontendChecker checks one [[frontend]].
type frontendChecker struct {
	*checker
	raw   *rawFrontend
	pools map[string]bool          // existing pools
	auths map[string]settings.Auth // by name

	behindProxy bool // also by trusted_files
}

func (c *frontendChecker) frontend() settings.Frontend {
	raw, log := c.raw, &c.cfg.AccessLog
	f := raw.Frontend
	f.Name, f.Pool, f.Mode, f.LogSample = raw.Name.V, raw.Pool.V, raw.Mode.V, log.Sample
	f.Via = c.viaName(raw.Via)
	f.ClientHeader = c.addedHeader(raw.ClientHeader, "X-Real-IP")
	f.RequestID = c.addedHeader(raw.RequestID, "X-Request-ID")
	f.HostHeader = c.addedHeader(raw.HostHeader, "X-Forwarded-Host")
	f.SNI, f.Sources, f.HTTP2 = c.sniPools(), raw.Sources, c.http2()
	c.accessFiles("", &raw.rawAccessFiles, &f.Sources.Allow, &f.Sources.Deny)
	c.addNetworks("", raw.TrustedFiles, &f.Trusted)
	c.behindProxy = f.BehindProxy()
	c.addAllowed("", raw.ConnectFromFiles, &f.Sources.ConnectFrom)
	f.Sources.Rate = c.rate(raw.SourceRate)
	f.TLS, f.Compression = c.tls(&raw.TLS, len(raw.LabelHosts.V)+len(raw.Include.V) > 0), c.compression()
	f.Rules, f.Filters, f.Auth = c.rules(), c.filters(), c.auth()
	c.identity(&f)
	c.warnAllowedProxies(&f)
	c.alpn(&f)
	f.KeySecret = c.keySecret(f.Filters)
	f.ErrorPages, f.ResponseHeaders = c.errorPages(raw.ErrorPages), c.responseHeaders(raw.ResponseHeaders)
	f.HTTP3 = c.http3(f.TLS)
	c.warnCombinations(&f)
	if listen, ok := c.listen(raw.Listen); ok {
		f.Listen = settings.ListenText(listen) + settings.Suffix(raw.Mode.V)
	}
	if raw.Name.Set && !raw.Name.Bad {
		c.name(raw.Name, "the frontend's name")
	} else {
		f.Name = raw.Listen.V + settings.Suffix(raw.Mode.V)
	}
	if raw.AccessLog.V && (log.File != "" || len(c.cfg.Syslog) > 0) {
		f.LogFormat = log.Format
	}
	f.LogLine, f.TrustedHeader, f.PlainPool = c.logLine(f.LogFormat != ""), c.trustedHeader(), c.plainPool()
	if f.RequestID != "" && strings.EqualFold(f.RequestID, f.ClientHeader) {
		c.add(raw.RequestID.At, "client_address_header has that name already", "give each a name of its own")
	}
	if f.HostHeader != "" && (strings.EqualFold(f.HostHeader, f.ClientHeader) || strings.EqualFold(f.HostHeader, f.RequestID)) {
		c.add(raw.HostHeader.At, "another key has that name already", "give each a name of its own")
	}
	if f.TLS == nil && f.Mode == "http" && f.Addr().Port() == 443 && !c.partial {
		c.warn(raw.Listen.At, "browsers speak TLS on port 443, and this frontend has no certificate", "add [frontend.tls] below it; without it, this works only behind a proxy that terminates TLS")
	}
	if !raw.Mode.Bad {
		c.mode(&f)
		c.nat(&f)
		c.protocol(&f)
	}
	if !raw.Pool.Bad && !c.partial {
		c.poolOf(&f)
	}
	return f
}

// poolOf checks that the frontend's pool exists and works in the frontend's mode.
func (c *frontendChecker) poolOf(f *settings.Frontend) {
	t, redirects := c.raw.Pool, c.raw.Redirect.V == "https"
	has := func(is func(p *Pool) bool) bool {
		return slices.ContainsFunc(c.cfg.Pools, func(p Pool) bool { return p.Name == f.Pool && is(&p) })
	}
	switch {
	case !t.Set && !redirects && len(c.raw.Rule)+len(c.raw.LabelHosts.V)+len(c.raw.Include.V) == 0:
		c.add(c.raw.Key, "frontend.pool is missing", `for example: pool = "web"`)
	case t.Set && c.redirectsAll():
		c.add(t.At, "nothing reaches the pool: every request is redirected", "leave pool or redirect out")
	case t.Set && !c.pools[f.Pool]:
		c.unknownPool(t)
	case f.Forwards():
		c.forwards(f)
	case f.UDP() && has(func(p *Pool) bool { return p.TLS != nil || p.SendProxy != 0 }):
		c.add(t.At, fmt.Sprintf("the pool %q uses tls or send_proxy, which cannot be used with mode \"udp\"", f.Pool), "use a separate pool for UDP")
	case f.UDP() && has((*Pool).atSocket):
		c.add(t.At, fmt.Sprintf("the pool %q has a backend at a Unix socket, which cannot be used with UDP", f.Pool), "give the backend's address and port")
	}
}

// redirectsAll reports whether redirect leaves no request, since no proxy in front can have ended TLS.
func (c *frontendChecker) redirectsAll() bool {
	return c.raw.Redirect.V == "https" && !c.behindProxy
}

// maxVia limits a pseudonym, which is part of every request.
const maxVia = 64 // bytes

// viaName checks the value for Via: a host name or a token, with or without a port (RFC 9110, 7.6.3).
func (r *report) viaName(t text) string {
	wrong := func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-._~!$&'*+:[]", r))
	}
	if !t.Bad && t.Set && (len(t.V) > maxVia || strings.ContainsFunc(t.V, wrong)) {
		r.add(t.At, fmt.Sprintf("%q is not a name for Via", t.V), fmt.Sprintf("at most %d letters, digits and signs such as - and ., as in \"tandem\"", maxVia))
	}
	return t.V
}

// addedHeader checks the name of a header that tells backends something, such as the client's address.
func (r *report) addedHeader(t text, example string) string {
	example = fmt.Sprintf("for example %q", example)
	switch name := strings.ToLower(t.V); {
	case !t.Set || t.Bad:
	case !httpguts.ValidHeaderFieldName(t.V) || len(t.V) > maxVia:
		r.add(t.At, fmt.Sprintf("%q is not the name of a header", t.V), example)
	case name == "x-forwarded-host" && strings.Contains(example, t.V):
	case name == "forwarded" || strings.HasPrefix(name, "x-forwarded-"):
		r.add(t.At, t.V+" is controlled by the key forwarded", `write forwarded = "both", "forwarded" or "x-forwarded" for it`)
	case name == "host" || slices.Contains(framingHeaders, name):
		r.add(t.At, t.V+" is reserved by HTTP", example)
	}
	return t.V
}

// maxSuggestions is the number of errors after which no similar pool is suggested, since that looks at all pools.
const maxSuggestions = 50

func (c *frontendChecker) unknownPool(t text) {
	remedy := fmt.Sprintf("add [pool.%s]", t.V)
	if len(c.errs) < maxSuggestions {
		known := make([]string, 0, len(c.pools))
		for i := range c.cfg.Pools {
			known = append(known, c.cfg.Pools[i].Name)
		}
		if meant := Nearest(t.V, append(known, settings.MetricsPool, settings.StatsPool)); meant != "" {
			remedy = fmt.Sprintf("did you mean %q?", meant)
		}
	}
	c.add(t.At, fmt.Sprintf("there is no pool %q", t.V), remedy)
}

// overlap reports a frontend that would accept connections meant for an earlier one: it has the same port on the same
// address, or on all addresses.
func (c *checker) overlap(raws []*rawFrontend, earlier []settings.Frontend, raw *rawFrontend, one *settings.Frontend) {
	for i, f := range earlier {
		if !overlaps(f.Addr(), one.Addr()) || !samePortAndProtocol(raws[i], raw) {
			continue
		}
		msg := fmt.Sprintf("another frontend listens on %s already", raw.Listen.V)
		if f.Addr() != one.Addr() {
			msg = fmt.Sprintf("%s overlaps with %s of another frontend", raw.Listen.V, raws[i].Listen.V)
		}
		c.add(raw.Listen.At, msg, overlapRemedy(raws[i].Listen.At))
		return
	}
}

// forwards checks that a pool's backends can receive packets that pass no proxy.
func (c *frontendChecker) forwards(f *settings.Frontend) {
	for _, v := range c.cfg.VIPs {
		if v.Hook != nil && settings.Covers(f.Addr().Addr(), v.Address) {
			c.add(c.raw.Mode.At, fmt.Sprintf("packets for %s cannot be forwarded: with claim = \"hook\" the network lets only one node hold it", v.Address), `set mode = "tcp" or "udp"`)
		}
	}
	for _, p := range c.cfg.Pools {
		if p.Name != f.Pool {
			continue
		}
		if p.TLS != nil || p.SendProxy != 0 {
			c.add(c.raw.Pool.At, fmt.Sprintf("the pool %q uses tls or send_proxy, which cannot be used with mode %q", p.Name, f.Mode), "give it a pool of its own")
		}
		if p.atSocket() {
			c.add(c.raw.Pool.At, fmt.Sprintf("the pool %q has a backend at a Unix socket, to which no packets can be forwarded", p.Name), "give the backend's address and port")
		}
		for _, b := range p.Members.Backends {
			if port := max(b.Port, b.Addr.Port()); !f.NAT() && port != 0 && port != f.Addr().Port() {
				c.add(c.raw.Pool.At, fmt.Sprintf("the pool %q has a backend on port %d, and packets are forwarded to the port that the client asks for, %d", p.Name, port, f.Addr().Port()),
					"have the app listen on that port")
				break
			}
		}
	}
}

// samePortAndProtocol reports whether two frontends need packets of the same port. UDP has its own ports. "forward", "nat" and
// HTTP/3 use both TCP and UDP.
func samePortAndProtocol(a, b *rawFrontend) bool {
	datagrams := func(f *rawFrontend) bool { return settings.Suffix(f.Mode.V) != "" || f.HTTP3.V }
	return a.Mode.V != "udp" && b.Mode.V != "udp" || datagrams(a) && datagrams(b)
}

func overlapRemedy(first position) string {
	if first.line == 0 {
		return "give each another port or address"
	}
	return fmt.Sprintf("the other one is on line %d; give each another port or address", first.line)
}

// overlaps reports whether one connection could match both listening addresses. An invalid Addr stands for all addresses,
// and 0.0.0.0 and :: for all addresses of their family.
func overlaps(a, b netip.AddrPort) bool {
	return a.Port() == b.Port() && a.Port() != 0 && (settings.Covers(a.Addr(), b.Addr()) || settings.Covers(b.Addr(), a.Addr()))
}

// mode reports settings that have no effect in the frontend's mode.
func (c *frontendChecker) mode(f *settings.Frontend) {
	raw := c.raw
	if f.Mode == "http" {
		return
	}
	why := fmt.Sprintf("applies only to HTTP, but the mode is %q", f.Mode)
	remedy := "leave it out; tunnel_timeout closes idle connections"
	if f.Mode == "tcp" {
		c.noEffect(why, remedy, raw.leafOf(&raw.Idle))
	} else {
		remedy = "leave it out; idle_timeout ends idle UDP flows"
	}
	if raw.Redirect.V != "none" {
		c.noEffect(why, remedy, raw.Redirect)
	}
	keys := keysOf(reflect.TypeOf(raw).Elem()).fields
	for i := range keys {
		if keys[i].Tag.Get("only") == "http" {
			c.noEffect(why, remedy, keys[i].in(reflect.ValueOf(raw).Elem()).Interface().(value))
		}
	}
	if f.Connects() {
		return
	}
	why = fmt.Sprintf("applies only to proxied connections, but the mode is %q", f.Mode)
	remedy = "leave it out; allow, deny, maxconn and idle_timeout are for datagrams, too"
	if f.Forwards() {
		remedy = "leave it out: forwarded packets do not pass through the proxy"
		if !f.NAT() {
			c.noEffect(why, remedy, raw.leafOf(&raw.Allow), raw.leafOf(&raw.Deny), raw.AllowFiles, raw.DenyFiles)
		}
		c.noEffect(why, remedy, raw.leafOf(&raw.MaxConn))
	} else {
		c.noEffect(why, remedy, raw.leafOf(&raw.Tunnel))
	}
	c.noEffect(why, remedy, raw.leafOf(&raw.AcceptProxy), raw.leafOf(&raw.Header), raw.leafOf(&raw.Conns), raw.SourceRate)
	c.noEffect(why, remedy, raw.leafOf(&raw.ConnectFrom), raw.ConnectFromFiles)
	if raw.TLS.Key != (position{}) {
		c.add(raw.TLS.Key, "[frontend.tls] "+why, remedy)
	}
}

// sniPools checks "name=pool" routes.
func (c *frontendChecker) sniPools() (routes [][2]string) {
	seen := map[string]position{}
	for _, t := range c.raw.SNIPools.V {
		name, pool, found := strings.Cut(t.V, "=")
		name = strings.ToLower(name)
		switch {
		case !found || !isHost(strings.TrimPrefix(strings.TrimPrefix(name, "**."), "*.")):
			c.add(t.At, fmt.Sprintf("%q is not a server name and a pool", t.V), `write "www.example.com=web", or "*.example.com=web" for all names with one more label`)
		case !c.pools[pool] && !c.partial:
			c.add(t.At, fmt.Sprintf("there is no pool %q", pool), fmt.Sprintf("add [pool.%s]", pool))
		default:
			reportDuplicate(&c.report, seen, name, t.At, "the server name "+name)
			routes = append(routes, [2]string{name, pool})
		}
	}
	if c.raw.SNIPools.Set && len(c.raw.SNIPools.V) > 0 && (c.raw.Mode.V != "tcp" || c.raw.TLS.Key != (position{})) {
		c.add(c.raw.SNIPools.At, `sni_pools works only with TLS passthrough`, `set mode = "tcp", without [frontend.tls]`)
	}
	return routes
}

// plainPool checks the pool for connections without TLS.
func (c *frontendChecker) plainPool() string {
	t := c.raw.PlainPool
	if !t.Set || t.Bad {
		return ""
	}
	if c.ownPool(t); c.raw.Mode.V != "tcp" || c.raw.TLS.Key != (position{}) {
		c.add(t.At, "plain_pool works only with TLS passthrough", `set mode = "tcp", without [frontend.tls]`)
	}
	return t.V
}

// trustedHeader checks the header in which trusted proxies name their clients.
func (c *frontendChecker) trustedHeader() string {
	t := c.raw.TrustedHeader
	switch {
	case !t.Set || t.Bad:
	case len((&route.Rule{Headers: [][2]string{{t.V}}}).Problems()) > 0 || strings.EqualFold(t.V, "forwarded"):
		c.add(t.At, fmt.Sprintf("%q is not the name of a header with an address", t.V), `for example "CF-Connecting-IP"`)
	case len(c.raw.listOf(&c.raw.Trusted).V)+len(c.raw.TrustedFiles.V) == 0 && !c.partial:
		c.warn(t.At, "trusted_header has no effect without trusted", "list the networks of the proxies that send it in trusted")
	}
	return t.V
}

// rateText is COUNT/TIME, optionally followed by "burst COUNT". TIME may be a unit alone, which means one of it.
var rateText = lazyregexp.New(`^([0-9]{1,9})/([0-9]{0,9}(?:ms|s|m|h)|1?d)(?: burst ([0-9]{1,9}))?$`)

// rate checks a rate limit for one source; nil if there is none.
func (r *report) rate(t text) *route.Rate {
	rate := r.parseRate(t)
	if rate != nil && rate.Problem() != "" {
		r.add(t.At, fmt.Sprintf("%q: %s", t.V, rate.Problem()), `for example "100/s" or "5/m burst 10"`)
	}
	return rate
}

// parseRate is rate without the bounds.
func (r *report) parseRate(t text) *route.Rate {
	if !t.Set || t.Bad || t.V == "" {
		return nil
	}
	m := rateText().FindStringSubmatch(t.V)
	if m == nil {
		r.add(t.At, fmt.Sprintf("%q is not a rate", t.V), `for example "100/s", "20/10s", or "5/m burst 10": a count per period, and optionally a burst`)
		return nil
	}
	rate := new(route.Rate)
	rate.Count, _ = strconv.Atoi(m[1])
	if rate.Burst = rate.Count; m[3] != "" {
		rate.Burst, _ = strconv.Atoi(m[3])
	}
	per := m[2]
	if strings.HasSuffix(per, "d") {
		per = "24h"
	} else if strings.ContainsAny(per[:1], "msh") {
		per = "1" + per
	}
	rate.Per, _ = time.ParseDuration(per)
	return rate
}

// http2 checks [frontend.http2].
func (c *frontendChecker) http2() settings.HTTP2 {
	h := &c.raw.HTTP2
	secure := c.raw.TLS.Key != (position{})
	switch {
	case h.Key == (position{}):
	case c.raw.Mode.V != "http":
		c.add(h.Key, fmt.Sprintf("HTTP/2 cannot be used with mode %q", c.raw.Mode.V), "leave [frontend.http2] out: bytes are passed on as they are")
	case h.H2C && secure:
		c.add(h.leafOf(&h.H2C).At, "h2c is HTTP/2 without TLS, but this frontend uses TLS", "leave h2c out: over TLS, HTTP/2 is on unless enabled = false")
	case h.leafOf(&h.Enabled).Set && h.Enabled && !secure:
		c.add(h.leafOf(&h.Enabled).At, "browsers speak HTTP/2 over TLS only, and this frontend has no [frontend.tls]", "h2c = true serves clients that begin with HTTP/2 on plain connections, as gRPC's do")
	case !h.Enabled && !h.H2C && (h.leafOf(&h.MaxStreams).Set || h.leafOf(&h.StreamWindow).Set || h.leafOf(&h.Window).Set):
		c.warn(h.Key, "HTTP/2 is off here, so its limits have no effect", "leave them out")
	}
	out := h.HTTP2
	out.StreamWindowSet = h.leafOf(&h.StreamWindow).Set
	out.WindowSet = h.leafOf(&h.Window).Set
	return out
}

// maxHeaders limits the headers that are added to answers.
const maxHeaders = 64

// http3 checks the key http3.
func (c *frontendChecker) http3(tls *settings.TLS) *settings.HTTP3 {
	switch t := c.raw.HTTP3; {
	case !t.V:
		return nil
	case c.raw.Mode.V != "http":
		c.add(t.At, fmt.Sprintf("HTTP/3 cannot be used with mode %q", c.raw.Mode.V), "leave http3 out")
	case c.raw.TLS.Key == (position{}):
		c.add(t.At, "HTTP/3 always speaks TLS, and this frontend has no [frontend.tls]", "add it, or leave http3 out")
	case len(c.raw.ResponseHeaders.V) == maxHeaders:
		c.add(t.At, fmt.Sprintf("HTTP/3 is offered by one more header, Alt-Svc, and response_headers has %d already", maxHeaders), "leave one of them out")
	}
	keys := c.cfg.Cluster.BalancerKeys
	if len(keys) == 0 && tls != nil && len(tls.Certificates) > 0 { // the other balancers have the certificate's key as well
		keys = [][]byte{tls.Certificates[0].Key}
	}
	out := new(settings.HTTP3)
	for _, out.Secret = range secretsFor("tandem http3", keys) {
		break
	}
	return out
}

// maxErrorPage limits an error page. Each response with it needs as much memory.
const maxErrorPage = 32 << 10 // bytes

// fullResponseExt marks files that contain a complete HTTP answer, like HAProxy's errorfile.
const fullResponseExt = "message/http"

var errNotHTTPResponse = errors.New("not an HTTP response")

// splitResponse splits such a response.
func splitResponse(data []byte, status int) (kind string, body []byte, err error) {
	a, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(data)), nil)
	if err != nil {
		return "", nil, errNotHTTPResponse
	}
	defer a.Body.Close()
	if a.StatusCode != status {
		return "", nil, fmt.Errorf("it is a response with the status %d", a.StatusCode)
	}
	body, err = io.ReadAll(a.Body)
	return cmp.Or(a.Header.Get("Content-Type"), pageTypes[".html"]), body, err
}

// pageTypes are the types of error pages, by file extension.
var pageTypes = map[string]string{
	".http": fullResponseExt,
	".html": "text/html; charset=utf-8", ".htm": "text/html; charset=utf-8", ".txt": "text/plain; charset=utf-8", ".json": "application/json",
}

// errorPages reads the files of "STATUS=FILE".
func (f *files) errorPages(l list) (all []settings.ErrorPage) {
	seen := map[string]position{}
	for _, t := range l.V {
		code, file, found := strings.Cut(t.V, "=")
		status, err := strconv.Atoi(code)
		kind := pageTypes[strings.ToLower(filepath.Ext(file))]
		switch {
		case !found || err != nil || status < 400 || status > 599:
			f.add(t.At, fmt.Sprintf("%q is not a status from 400 to 599 and a file", t.V), `for example "503=/etc/tandem/503.html"`)
			continue
		}
		reportDuplicate(&f.report, seen, code, t.At, "the error page of "+code)
		body, err := f.text(file)
		if errors.Is(err, errTooOpen) { // an error page is public
			err = nil
		}
		if bytes.HasPrefix(body, []byte("HTTP/1.")) { // HAProxy's errorfile may have any name
			if _, _, bad := splitResponse(body, status); bad == nil || kind == "" { // otherwise it is the page that its name says
				kind = fullResponseExt
			}
		}
		if kind == "" {
			f.add(t.At, fmt.Sprintf("cannot tell the content type of %q", file), "end its name in .html, .txt, .json or .http")
			continue
		}
		if kind == fullResponseExt && err == nil {
			kind, body, err = splitResponse(body, status)
		}
		switch {
		case errors.Is(err, errNotHTTPResponse):
			f.add(t.At, fmt.Sprintf("%s does not contain an HTTP response", file), `its first line is like "HTTP/1.0 503 Service Unavailable", and an empty line comes before the body; a page alone is an .html file`)
		case err != nil:
			f.add(t.At, fmt.Sprintf("cannot read %s: %v", file, withoutPath(err)),
				cmp.Or(deniedRemedy(err), relativeRemedy(t.At)))
		case len(body) == 0:
			f.add(t.At, file+" is empty", "write something into it, or leave it out")
		case len(body) > maxErrorPage:
			f.add(t.At, fmt.Sprintf("%s is larger than %d bytes", file, maxErrorPage), "have it load its pictures from elsewhere")
		default:
			if !utf8.Valid(body) && (strings.Contains(strings.ToLower(kind), "utf-8") || kind == pageTypes[".json"]) {
				f.warn(t.At, file+" is not UTF-8, as browsers are told: some letters will look wrong", "save it as UTF-8")
			}
			all = append(all, settings.ErrorPage{Status: status, Type: kind, Body: body})
		}
	}
	return all
}

// name returns the name of a rule or filter, or its number in the list.
func (raw *rawEntry) name(i int) string {
	return cmp.Or(raw.OwnName.V, raw.defaultName, strconv.Itoa(i+1))
}

// rules checks [[frontend.rule]].
func (c *frontendChecker) rules() (all []route.Rule) {
	names := map[string]position{}
	for i, rr := range c.raw.Rule {
		r := c.rule(rr)
		r.Name = rr.name(i)
		c.sourceFiles("rule."+r.Name, &rr.rawEntry, &r)
		at := rr.Key
		if rr.OwnName.Set {
			at = rr.OwnName.At
			c.name(rr.OwnName, "the rule's name")
		}
		reportDuplicate(&c.report, names, r.Name, at, fmt.Sprintf("the rule %q", r.Name))
		if r.Pool != "" && !c.pools[r.Pool] && !c.partial {
			c.unknownPool(rr.Pool)
		}
		if i+1 < len(c.raw.Rule) && matchesAll(&r) {
			c.add(rr.Key, fmt.Sprintf("rule %s matches every request, so the rules below it never apply", r.Name), "put it last, or add a condition")
		}
		all = append(all, r)
	}
	c.hidingRules(all)
	switch {
	case len(c.raw.Rule) == 0:
	case settings.Suffix(c.raw.Mode.V) != "":
		c.add(c.raw.Rule[0].Key, fmt.Sprintf("rules apply only to HTTP, but the mode is %q", c.raw.Mode.V), "leave them out, and give each service a port")
	case c.raw.Mode.V == "tcp":
		c.add(c.raw.Rule[0].Key, `rules apply only to HTTP, but the mode is "tcp"`, "leave them out; sni_pools routes by server name")
	case c.redirectsAll():
		c.add(c.raw.Redirect.At, "every request is redirected, so no rule ever applies", `write it as the last rule: redirect = "https://{host}{path}{query}"`)
	}
	return all
}

func matchesAll(r *route.Rule) bool {
	if r.ReadsCertificate() {
		return false
	}
	return len(r.Hosts)+len(r.Methods)+len(r.Paths)+len(r.Prefixes)+len(r.Headers)+len(r.HeaderRegex)+len(r.QueryRegex)+len(r.Sources) == 0 && r.Regex+r.HostRegex == "" && !r.Negates()
}

// entry completes the part that rules and filters share. plain is the rule within raw's table.
func (r *report) entry(raw *rawEntry, plain *route.Rule) route.Rule {
	rule := *plain
	rule.Rate, rule.Auth = r.rate(raw.SourceRate), raw.UserList.V
	return rule
}

func (c *frontendChecker) rule(raw *rawRule) route.Rule {
	rule := c.entry(&raw.rawEntry, &raw.Rule)
	rule.BodyLimit, rule.Split = int64(raw.MaxBodyBytes.V), c.split(raw.Split)
	rule.Pool, rule.Redirect, rule.Status, rule.Body = raw.Pool.V, raw.Redirect.V, raw.Status.V, raw.Body.V
	rule.ReplacePrefix, rule.Rewrite, rule.RewriteRegex = raw.ReplacePrefix.V, raw.Rewrite.V, raw.RewriteRegex.V
	if raw.Body.Set || raw.ContentType.Set {
		rule.ContentType = raw.ContentType.V
	}
	for _, p := range rule.Problems() {
		c.add(positionOf(raw, raw.Key, p), p.Key+": "+p.Msg, p.Remedy)
	}
	return rule
}

// positionOf returns the place of a problem in a raw table, whose own place is header.
func positionOf(raw any, header position, p route.Problem) position {
	v, key, item := reflect.ValueOf(raw).Elem(), p.Key, p.Item
	for _, f := range keysOf(v.Type()).fields {
		if f.key != key {
			continue
		}
		l := f.in(v).Interface()
		if items, ok := l.(list); ok && item < len(items.V) {
			return items.V[item].At
		}
		if _, at, set := l.(value).isSet(); set {
			return at
		}
	}
	return header
}

// headerLines splits "Name: value" lines. Invalid lines fail their check later.
func headerLines(l list) (all [][2]string) {
	for _, t := range l.V {
		name, value, _ := strings.Cut(t.V, ":")
		all = append(all, [2]string{name, strings.Trim(value, " \t")})
	}
	return all
}

// compressionAlgorithms lists all algorithms, in the default order.
var compressionAlgorithms = []string{"zstd", "br", "gzip"}

// compressedTypes are the default: all kinds of text.
var compressedTypes = []string{
	"text/*", "application/json", "application/javascript", "application/xml", "application/wasm", "*+json", "*+xml",
}

// compression checks [frontend.compression]; nil if there is none.
func (c *frontendChecker) compression() *settings.Compression {
	r := &c.raw.Compression
	if r.Key == (position{}) {
		return nil
	}
	if c.raw.Mode.V != "http" {
		c.add(r.Key, fmt.Sprintf("compression applies only to HTTP, but the mode is %q", c.raw.Mode.V), "leave [frontend.compression] out: bytes are passed on as they are")
	}
	out := &settings.Compression{MinBytes: int64(r.MinBytes.V), Algorithms: compressionAlgorithms, Types: compressedTypes}
	if r.Algorithms.Set {
		out.Algorithms = c.uniqueItems(r.Algorithms, func(t text) {
			if !slices.Contains(compressionAlgorithms, t.V) {
				c.add(t.At, fmt.Sprintf("there is no algorithm %q", t.V), "write \"gzip\", \"br\" (Brotli) or \"zstd\"")
			}
		})
	}
	if r.Types.Set {
		out.Types = c.uniqueItems(r.Types, func(t text) {
			if !isMediaType(t.V) {
				c.add(t.At, fmt.Sprintf("%q is not a media type", t.V), `write "text/html", "text/*" or "*+json", without parameters`)
			}
		})
	}
	return out
}

// uniqueItems checks a list that must have items, but no item twice.
func (r *report) uniqueItems(l list, check func(text)) (out []string) {
	if len(l.V) == 0 && !l.Bad {
		r.add(l.At, "the list is empty", "leave it out for the default, or leave [frontend.compression] out")
	}
	seen := map[string]position{}
	for _, t := range l.V {
		check(t)
		reportDuplicate(r, seen, strings.ToLower(t.V), t.At, fmt.Sprintf("%q", t.V))
		out = append(out, t.V)
	}
	return out
}

// isMediaType reports whether s is a media type. A "*" may replace its beginning or its end.
func isMediaType(s string) bool {
	if s == "*" {
		return true
	}
	core := strings.TrimPrefix(strings.TrimSuffix(s, "*"), "*")
	for part := range strings.SplitSeq(core, "/") {
		if part != "" && !httpguts.ValidHeaderFieldName(part) {
			return false
		}
	}
	return core != "" && len(s)-len(core) <= 1 && strings.Count(core, "/") <= 1 && !strings.Contains(core, "*") &&
		(len(core) < len(s) || strings.Contains(core, "/"))
}

// auth finds the users for the rules and filters that ask for a password.
func (c *frontendChecker) auth() (used []settings.Auth) {
	var entries []*rawEntry
	for _, r := range c.raw.Rule {
		entries = append(entries, &r.rawEntry)
	}
	for _, f := range c.raw.Filter {
		entries = append(entries, &f.rawEntry)
	}
	seen := map[string]bool{}
	for _, r := range entries {
		name := r.UserList.V
		a, known := c.auths[name]
		switch {
		case !r.UserList.Set || r.UserList.Bad || seen[name]:
		case !known && !c.partial:
			c.add(r.UserList.At, fmt.Sprintf("there is no user list %q", name), fmt.Sprintf("add [auth.%s]", name))
		case known:
			used, seen[name] = append(used, a), true
		}
	}
	return used
}
