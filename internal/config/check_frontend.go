package config

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/internal/pattern"
	"github.com/tandem-lb/tandem/internal/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// frontends checks all [[frontend]] tables. auths are the existing groups of users.
func (c *checker) frontends(raws []*rawFrontend, auths map[string]settings.Auth) (all []settings.Frontend) {
	if len(raws) == 0 && len(c.cfg.VIPs) == 0 && !c.partial { // a VIP may be for other services on this host
		c.add(place{file: c.cfg.Path}, "there is neither a frontend nor a VIP: there would be nothing to do", "add [[frontend]] with listen and pool")
	}
	names := map[string]place{}
	pools := map[string]bool{settings.StatsPool: true, settings.MetricsPool: true}
	for _, p := range c.cfg.Pools {
		pools[p.Name] = true
	}
	for i, raw := range raws {
		one := frontendChecker{checker: c, raw: raw, pools: pools, auths: auths}
		f := one.frontend()
		c.overlap(raws[:i], all, raw, &f)
		if raw.Name.Set && !raw.Name.Bad {
			once(&c.report, names, f.Name, raw.Name.At, fmt.Sprintf("the frontend name %q", f.Name))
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
}

func (c *frontendChecker) frontend() settings.Frontend {
	raw, log := c.raw, &c.cfg.AccessLog
	f := settings.Frontend{
		Name: raw.Name.V, Pool: raw.Pool.V, Mode: raw.Mode.V,
		HeaderTimeout: raw.HeaderTimeout.V, IdleTimeout: raw.IdleTimeout.V, ClientTimeout: raw.ClientTimeout.V,
		HalfClose: raw.HalfClose.V, TunnelTimeout: raw.TunnelTimeout.V,
		MaxHead: raw.MaxHeaderBytes.V, MaxBody: int64(raw.MaxBodyBytes.V), MinRate: raw.MinRate.V, MaxConn: raw.MaxConn.V,
		Forwarded: raw.Forwarded.V, Trusted: c.networks(raw.Trusted), Via: c.pseudonym(raw.Via),
		ClientHeader: c.ownHeader(raw.ClientHeader, "X-Real-IP"),
		RequestID:    c.ownHeader(raw.RequestID, "X-Request-ID"),
		HostHeader:   c.ownHeader(raw.HostHeader, "X-Forwarded-Host"),
		AcceptProxy:  c.networks(raw.AcceptProxy), SNI: c.sniPools(), Sources: c.sources(),
		HTTP2: c.http2(), TLS: c.tls(&raw.TLS), Compression: c.compression(),
		Rules: c.rules(), Auth: c.auth(), ErrorPages: c.errorPages(raw.ErrorPages), ResponseHeaders: c.responseHeaders(raw.ResponseHeaders),
		LogSample: log.Sample,
	}
	f.HTTP3 = c.http3(f.TLS)
	if listen, ok := c.listen(raw.Listen); ok {
		f.Listen = settings.ListenText(listen) + settings.Suffix(raw.Mode.V)
	}
	if raw.Name.Set && !raw.Name.Bad {
		c.name(raw.Name, "the frontend's name")
	} else {
		f.Name = raw.Listen.V + settings.Suffix(raw.Mode.V)
	}
	if raw.AccessLog.V && log.File != "" {
		f.LogFormat = log.Format
	}
	if f.RequestID != "" && strings.EqualFold(f.RequestID, f.ClientHeader) {
		c.add(raw.RequestID.At, "client_address_header has that name already", "give each a name of its own")
	}
	if f.HostHeader != "" && (strings.EqualFold(f.HostHeader, f.ClientHeader) || strings.EqualFold(f.HostHeader, f.RequestID)) {
		c.add(raw.HostHeader.At, "another key has that name already", "give each a name of its own")
	}
	if f.TLS == nil && f.Mode == "http" && f.Addr().Port() == 443 && !c.partial {
		c.warn(raw.Listen.At, "browsers speak TLS on port 443, and this frontend has no certificate", "add [frontend.tls] below it; it is right only behind a proxy that ends TLS")
	}
	if !raw.Mode.Bad {
		c.mode(&f)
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
	case !t.Set && !redirects && len(c.raw.Rule) == 0:
		c.add(c.raw.Key, "frontend.pool is missing", `for example: pool = "web"`)
	case t.Set && redirects:
		c.add(t.At, "nothing reaches the pool: every request is redirected", "leave pool or redirect out")
	case t.Set && !c.pools[f.Pool]:
		c.unknownPool(t)
	case f.Forwards():
		c.forwards(f)
	case f.UDP() && has(func(p *Pool) bool { return p.TLS != nil || p.SendProxy != 0 }):
		c.add(t.At, fmt.Sprintf("the pool %q is spoken to by connections (tls or send_proxy), but the mode is \"udp\"", f.Pool), "give datagrams a pool of their own")
	case f.UDP() && has((*Pool).atSocket):
		c.add(t.At, fmt.Sprintf("the pool %q has a backend at a Unix socket, which takes no datagrams from here", f.Pool), "give the backend's address and port")
	}
}

// maxVia limits a pseudonym, which is part of every request.
const maxVia = 64 // bytes

// pseudonym checks the value for Via: a host name or a token, with or without a port (RFC 9110, 7.6.3).
func (r *report) pseudonym(t text) string {
	wrong := func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-._~!$&'*+:[]", r))
	}
	if !t.Bad && t.Set && (len(t.V) > maxVia || strings.ContainsFunc(t.V, wrong)) {
		r.add(t.At, fmt.Sprintf("%q is not a name for Via", t.V), fmt.Sprintf("at most %d letters, digits and signs such as - and ., as in \"tandem\"", maxVia))
	}
	return t.V
}

// ownHeader checks the name of a header that tells backends something, such as the client's address.
func (r *report) ownHeader(t text, example string) string {
	example = fmt.Sprintf("for example %q", example)
	switch name := strings.ToLower(t.V); {
	case !t.Set || t.Bad:
	case !isToken(t.V) || len(t.V) > maxVia:
		r.add(t.At, fmt.Sprintf("%q is not the name of a header", t.V), example)
	case name == "x-forwarded-host" && strings.Contains(example, t.V):
	case name == "forwarded" || strings.HasPrefix(name, "x-forwarded-"):
		r.add(t.At, t.V+" is written as the key forwarded says", `write forwarded = "both", "forwarded" or "x-forwarded" for it`)
	case name == "host" || slices.Contains(framingHeaders, name):
		r.add(t.At, t.V+" has a meaning of its own in HTTP", example)
	}
	return t.V
}

func (c *frontendChecker) unknownPool(t text) {
	known := slices.Sorted(maps.Keys(c.pools))
	remedy := didYouMean(t.V, known)
	if len(known) == 0 || remedy[0] != 'd' {
		remedy = fmt.Sprintf("add [pool.%s]", t.V)
	}
	c.add(t.At, fmt.Sprintf("there is no pool %q", t.V), remedy)
}

// overlap reports a frontend that would accept connections meant for an earlier one: it has the same port on the same
// address, or on all addresses.
func (c *checker) overlap(raws []*rawFrontend, earlier []settings.Frontend, raw *rawFrontend, one *settings.Frontend) {
	for i, f := range earlier {
		if !overlaps(f.Addr(), one.Addr()) || !samePackets(raws[i], raw) {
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

// forwards checks that a pool's backends can receive unmodified packets.
func (c *frontendChecker) forwards(f *settings.Frontend) {
	for _, v := range c.cfg.VIPs {
		if v.Hook != nil && covers(f.Addr().Addr(), v.Address) {
			c.add(c.raw.Mode.At, fmt.Sprintf("packets for %s cannot be forwarded: with claim = \"hook\" the network lets only one node speak for it", v.Address), `set mode = "tcp" or "udp"`)
		}
	}
	for _, p := range c.cfg.Pools {
		if p.Name != f.Pool {
			continue
		}
		if p.TLS != nil || p.SendProxy != 0 {
			c.add(c.raw.Pool.At, fmt.Sprintf("the pool %q is spoken to by the proxy (tls or send_proxy), but the mode is \"forward\"", p.Name), "give it a pool of its own")
		}
		if p.atSocket() {
			c.add(c.raw.Pool.At, fmt.Sprintf("the pool %q has a backend at a Unix socket, to which no packets can be forwarded", p.Name), "give the backend's address and port")
		}
		for _, b := range p.Members.Backends {
			if port := max(b.Port, b.Addr.Port()); port != 0 && port != f.Addr().Port() {
				c.add(c.raw.Pool.At, fmt.Sprintf("the pool %q has a backend on port %d, and packets are forwarded to the port that the client asks for, %d", p.Name, port, f.Addr().Port()),
					"have the app listen on that port")
				break
			}
		}
	}
}

// samePackets says whether two frontends need packets of the same port. UDP has its own ports. "forward" and HTTP/3 use
// both TCP and UDP.
func samePackets(a, b *rawFrontend) bool {
	datagrams := func(f *rawFrontend) bool { return f.Mode.V == "udp" || f.Mode.V == "forward" || f.HTTP3.V }
	return a.Mode.V != "udp" && b.Mode.V != "udp" || datagrams(a) && datagrams(b)
}

func overlapRemedy(first place) string {
	if first.line == 0 {
		return "give each another port or address"
	}
	return fmt.Sprintf("it stands on line %d; give each another port or address", first.line)
}

// overlaps says whether one connection could match both listening addresses. An invalid Addr stands for all addresses,
// and 0.0.0.0 and :: for all addresses of their family.
func overlaps(a, b netip.AddrPort) bool {
	return a.Port() == b.Port() && a.Port() != 0 && (covers(a.Addr(), b.Addr()) || covers(b.Addr(), a.Addr()))
}

func covers(listen, a netip.Addr) bool {
	return !listen.IsValid() || listen == a || a.IsValid() && listen.IsUnspecified() && listen.Is4() == a.Is4()
}

// mode reports settings that have no effect in the frontend's mode.
func (c *frontendChecker) mode(f *settings.Frontend) {
	raw := c.raw
	if f.Mode == "http" {
		return
	}
	why := fmt.Sprintf("is about HTTP, but the mode is %q", f.Mode)
	remedy := "leave it out; tunnel_timeout bounds a connection on which nothing moves"
	if f.Mode == "tcp" {
		c.useless(why, remedy, raw.IdleTimeout)
	} else {
		remedy = "leave it out; idle_timeout ends a client's flow of datagrams on which nothing passes"
	}
	if raw.Redirect.V != "none" {
		c.useless(why, remedy, raw.Redirect)
	}
	c.useless(why, remedy, raw.ResponseHeaders, raw.MaxHeaderBytes, raw.MaxBodyBytes, raw.MinRate, raw.ClientTimeout,
		raw.HalfClose, raw.Forwarded, raw.Trusted, raw.Via, raw.ClientHeader, raw.RequestID, raw.HostHeader, raw.ErrorPages)
	if f.Connects() {
		return
	}
	why = fmt.Sprintf("is about connections to the proxy, but the mode is %q", f.Mode)
	remedy = "leave it out; allow, deny, maxconn and idle_timeout are for datagrams, too"
	if f.Forwards() {
		remedy = "leave it out: packets pass no proxy that could heed it"
		c.useless(why, remedy, raw.Allow, raw.Deny, raw.MaxConn)
	} else {
		c.useless(why, remedy, raw.TunnelTimeout)
	}
	c.useless(why, remedy, raw.AcceptProxy, raw.HeaderTimeout, raw.SourceMaxConn, raw.SourceRate)
	if raw.TLS.Key != (place{}) {
		c.add(raw.TLS.Key, "[frontend.tls] "+why, remedy)
	}
}

// sniPools checks "name=pool" routes.
func (c *frontendChecker) sniPools() (routes [][2]string) {
	seen := map[string]place{}
	for _, t := range c.raw.SNIPools.V {
		name, pool, found := strings.Cut(t.V, "=")
		name = strings.ToLower(name)
		switch {
		case !found || !isHost(strings.TrimPrefix(name, "*.")):
			c.add(t.At, fmt.Sprintf("%q is not a server name and a pool", t.V), `write "www.example.com=web", or "*.example.com=web" for all names with one more label`)
		case !c.pools[pool] && !c.partial:
			c.add(t.At, fmt.Sprintf("there is no pool %q", pool), fmt.Sprintf("add [pool.%s]", pool))
		default:
			once(&c.report, seen, name, t.At, "the server name "+name)
			routes = append(routes, [2]string{name, pool})
		}
	}
	if c.raw.SNIPools.Set && len(c.raw.SNIPools.V) > 0 && (c.raw.Mode.V != "tcp" || c.raw.TLS.Key != (place{})) {
		c.add(c.raw.SNIPools.At, `routes by server name pass TLS on as it is`, `set mode = "tcp", without [frontend.tls]`)
	}
	return routes
}

func (c *frontendChecker) sources() settings.Sources {
	return settings.Sources{
		Allow: c.networks(c.raw.Allow), Deny: c.networks(c.raw.Deny), MaxConn: c.raw.SourceMaxConn.V, Rate: c.rate(c.raw.SourceRate),
		Prefix6: c.raw.SourcePrefix6.V, Table: c.raw.SourceTable.V,
	}
}

// rateText is COUNT/TIME, optionally followed by "burst COUNT". TIME may be a unit alone, which means one of it.
var rateText = pattern.New(`^([0-9]{1,9})/([0-9]{0,9}(?:ms|s|m|h))(?: burst ([0-9]{1,9}))?$`)

// rate checks a rate limit for one source; nil if there is none.
func (r *report) rate(t text) *route.Rate {
	if !t.Set || t.Bad || t.V == "" {
		return nil
	}
	m := rateText().FindStringSubmatch(t.V)
	if m == nil {
		r.add(t.At, fmt.Sprintf("%q is not a rate", t.V), `for example "100/s", "20/10s", or "5/m burst 10": how many in what time, and how many at once`)
		return nil
	}
	rate := new(route.Rate)
	rate.Count, _ = strconv.Atoi(m[1])
	if rate.Burst = rate.Count; m[3] != "" {
		rate.Burst, _ = strconv.Atoi(m[3])
	}
	per := m[2]
	if strings.ContainsAny(per[:1], "msh") {
		per = "1" + per
	}
	rate.Per, _ = time.ParseDuration(per)
	if msg := rate.Problem(); msg != "" {
		r.add(t.At, fmt.Sprintf("%q: %s", t.V, msg), `for example "100/s" or "5/m burst 10"`)
	}
	return rate
}

// http2 checks [frontend.http2].
func (c *frontendChecker) http2() settings.HTTP2 {
	h := &c.raw.HTTP2
	out := settings.HTTP2{Enabled: h.Enabled.V, H2C: h.H2C.V, MaxStreams: h.MaxStreams.V, StreamWindow: h.StreamWindow.V, Window: h.Window.V}
	secure := c.raw.TLS.Key != (place{})
	switch {
	case h.Key == (place{}):
	case c.raw.Mode.V != "http":
		c.add(h.Key, fmt.Sprintf("HTTP/2 is HTTP, but the mode is %q", c.raw.Mode.V), "leave [frontend.http2] out: bytes are passed on as they are")
	case h.H2C.V && secure:
		c.add(h.H2C.At, "h2c is HTTP/2 without TLS, which this frontend speaks", "leave h2c out: over TLS, HTTP/2 is on unless enabled = false")
	case h.Enabled.Set && h.Enabled.V && !secure:
		c.add(h.Enabled.At, "browsers speak HTTP/2 over TLS only, and this frontend has no [frontend.tls]", "h2c = true serves clients that begin with HTTP/2 on plain connections, as gRPC's do")
	case !h.Enabled.V && !h.H2C.V && (h.MaxStreams.Set || h.StreamWindow.Set || h.Window.Set):
		c.warn(h.Key, "HTTP/2 is off here, so that its limits mean nothing", "leave them out")
	}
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
		c.add(t.At, fmt.Sprintf("HTTP/3 is HTTP, but the mode is %q", c.raw.Mode.V), "leave http3 out")
	case c.raw.TLS.Key == (place{}):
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

// maxErrorPage limits an error page. Each answer with it needs as much memory.
const maxErrorPage = 32 << 10 // bytes

// wholeAnswer marks files that contain a complete HTTP answer, like HAProxy's errorfile.
const wholeAnswer = "message/http"

var errNoAnswer = errors.New("no HTTP answer")

// answerOf splits such an answer.
func answerOf(data []byte, status int) (kind string, body []byte, err error) {
	a, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(data)), nil)
	if err != nil {
		return "", nil, errNoAnswer
	}
	defer a.Body.Close()
	if a.StatusCode != status {
		return "", nil, fmt.Errorf("it is an answer with the status %d", a.StatusCode)
	}
	body, err = io.ReadAll(a.Body)
	return cmp.Or(a.Header.Get("Content-Type"), pageTypes[".html"]), body, err
}

// pageTypes are the types of error pages, by file extension.
var pageTypes = map[string]string{
	".http": wholeAnswer,
	".html": "text/html; charset=utf-8", ".htm": "text/html; charset=utf-8", ".txt": "text/plain; charset=utf-8", ".json": "application/json",
}

// errorPages reads the files of "STATUS=FILE".
func (f *files) errorPages(l list) (all []settings.ErrorPage) {
	seen := map[string]place{}
	for _, t := range l.V {
		code, file, found := strings.Cut(t.V, "=")
		status, err := strconv.Atoi(code)
		kind := pageTypes[strings.ToLower(filepath.Ext(file))]
		switch {
		case !found || err != nil || status < 400 || status > 599:
			f.add(t.At, fmt.Sprintf("%q is not a status from 400 to 599 and a file", t.V), `for example "503=/etc/tandem/503.html"`)
			continue
		}
		once(&f.report, seen, code, t.At, "the error page of "+code)
		body, err := f.text(file)
		if errors.Is(err, errTooOpen) { // an error page is public
			err = nil
		}
		if bytes.HasPrefix(body, []byte("HTTP/1.")) { // HAProxy's errorfile may have any name
			if _, _, bad := answerOf(body, status); bad == nil || kind == "" { // otherwise it is the page that its name says
				kind = wholeAnswer
			}
		}
		if kind == "" {
			f.add(t.At, fmt.Sprintf("it is not known what type %q is of", file), "end its name in .html, .txt, .json or .http")
			continue
		}
		if kind == wholeAnswer && err == nil {
			kind, body, err = answerOf(body, status)
		}
		switch {
		case errors.Is(err, errNoAnswer):
			f.add(t.At, fmt.Sprintf("%s does not hold an HTTP answer", file), `its first line is like "HTTP/1.0 503 Service Unavailable", and an empty line stands before the body; a page alone is an .html file`)
		case err != nil:
			f.add(t.At, fmt.Sprintf("cannot read %s: %v", file, plain(err)), "is the name right? a relative one means beside this file")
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

// ruleName returns a rule's name, or its number in the list.
func ruleName(raw *rawRule, i int) string {
	if raw.Name.V != "" {
		return raw.Name.V
	}
	return strconv.Itoa(i + 1)
}

// rules checks [[frontend.rule]].
func (c *frontendChecker) rules() (all []route.Rule) {
	names := map[string]place{}
	for i, rr := range c.raw.Rule {
		r := c.rule(rr)
		r.Name = ruleName(rr, i)
		at := rr.Key
		if rr.Name.Set {
			at = rr.Name.At
			c.name(rr.Name, "the rule's name")
		}
		once(&c.report, names, r.Name, at, fmt.Sprintf("the rule %q", r.Name))
		if r.Pool != "" && !c.pools[r.Pool] && !c.partial {
			c.unknownPool(rr.Pool)
		}
		if i+1 < len(c.raw.Rule) && fitsAll(&r) {
			c.add(rr.Key, fmt.Sprintf("rule %s is for every request, so that nothing meets those below it", r.Name), "put it last, or say which requests it is for")
		}
		all = append(all, r)
	}
	switch {
	case len(c.raw.Rule) == 0:
	case c.raw.Mode.V == "udp" || c.raw.Mode.V == "forward":
		c.add(c.raw.Rule[0].Key, fmt.Sprintf("rules are about HTTP, but the mode is %q", c.raw.Mode.V), "leave them out, and give each service a port")
	case c.raw.Mode.V == "tcp":
		c.add(c.raw.Rule[0].Key, `rules are about HTTP, but the mode is "tcp"`, "leave them out; sni_pools routes by server name")
	case c.raw.Redirect.V == "https":
		c.add(c.raw.Redirect.At, "every request is redirected, so that nothing meets a rule", `write it as the last rule: redirect = "https://{host}{path}{query}"`)
	}
	return all
}

func fitsAll(r *route.Rule) bool {
	return len(r.Hosts)+len(r.Methods)+len(r.Paths)+len(r.Prefixes)+len(r.Headers)+len(r.HeaderRegex)+len(r.QueryRegex)+len(r.Sources) == 0 && r.Regex+r.HostRegex == ""
}

func (r *report) rule(raw *rawRule) route.Rule {
	rule := route.Rule{
		Hosts: words(raw.Host), Methods: words(raw.Method), Paths: words(raw.Path), Prefixes: words(raw.PathPrefix),
		HostRegex: raw.HostRegex.V, Regex: raw.PathRegex.V, Headers: headerLines(raw.Header), HeaderRegex: headerLines(raw.HeaderExpr),
		QueryRegex: words(raw.QueryRegex), Sources: r.networks(raw.Source), Rate: r.rate(raw.SourceRate), BodyLimit: int64(raw.MaxBodyBytes.V),
		Auth: raw.Auth.V, Pool: raw.Pool.V, Redirect: raw.Redirect.V, Status: raw.Status.V, Body: raw.Body.V,
		ReplacePrefix: raw.ReplacePrefix.V, Rewrite: raw.Rewrite.V, RewriteRegex: raw.RewriteRegex.V,
		SetRequest: headerLines(raw.SetRequest), AddRequest: headerLines(raw.AddRequest), RemoveRequest: words(raw.RemoveRequest),
		SetResponse: headerLines(raw.SetResponse), AddResponse: headerLines(raw.AddResponse), RemoveResponse: words(raw.RemoveResponse),
	}
	if raw.Body.Set || raw.ContentType.Set {
		rule.ContentType = raw.ContentType.V
	}
	r.asterisks(raw)
	for _, p := range rule.Problems() {
		r.add(raw.placeOf(p.Key, p.Item), p.Key+": "+p.Msg, p.Remedy)
	}
	return rule
}

// placeOf returns the place of a key's value, or of one item if the value is a list.
func (raw *rawRule) placeOf(key string, item int) place {
	v := reflect.ValueOf(raw).Elem()
	for _, f := range keysOf(v.Type()).fields {
		if f.key != key {
			continue
		}
		l := v.FieldByIndex(f.Index).Interface()
		if items, ok := l.(list); ok && item < len(items.V) {
			return items.V[item].At
		}
		_, at, _ := l.(value).given()
		return at
	}
	return raw.Key
}

// asterisks warns about paths that no request has.
func (r *report) asterisks(raw *rawRule) {
	for _, t := range slices.Concat(raw.Path.V, raw.PathPrefix.V) {
		if strings.HasSuffix(t.V, "*") {
			r.warn(t.At, fmt.Sprintf("%q is for paths with an asterisk in them", t.V),
				fmt.Sprintf("path_prefix = [%q] is for all that begin so; path_regex knows other patterns", cmp.Or(strings.TrimRight(t.V, "/*"), "/")))
		}
	}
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
	if r.Key == (place{}) {
		return nil
	}
	if c.raw.Mode.V != "http" {
		c.add(r.Key, fmt.Sprintf("answers of HTTP are compressed, but the mode is %q", c.raw.Mode.V), "leave [frontend.compression] out: bytes are passed on as they are")
	}
	out := &settings.Compression{MinBytes: int64(r.MinBytes.V), Algorithms: compressionAlgorithms, Types: compressedTypes}
	if r.Algorithms.Set {
		out.Algorithms = c.eachOnce(r.Algorithms, func(t text) {
			if !slices.Contains(compressionAlgorithms, t.V) {
				c.add(t.At, fmt.Sprintf("there is no algorithm %q", t.V), "write \"gzip\", \"br\" (Brotli) or \"zstd\"")
			}
		})
	}
	if r.Types.Set {
		out.Types = c.eachOnce(r.Types, func(t text) {
			if !isMediaType(t.V) {
				c.add(t.At, fmt.Sprintf("%q is not a media type", t.V), `write "text/html", "text/*" or "*+json", without parameters`)
			}
		})
	}
	return out
}

// eachOnce checks a list that must have items, but no item twice.
func (r *report) eachOnce(l list, check func(text)) (out []string) {
	if len(l.V) == 0 && !l.Bad {
		r.add(l.At, "the list is empty", "leave it out for the default, or leave [frontend.compression] out")
	}
	seen := map[string]place{}
	for _, t := range l.V {
		check(t)
		once(r, seen, strings.ToLower(t.V), t.At, fmt.Sprintf("%q", t.V))
		out = append(out, t.V)
	}
	return out
}

// isMediaType says whether s is a media type. A "*" may replace its beginning or its end.
func isMediaType(s string) bool {
	if s == "*" {
		return true
	}
	core := strings.TrimPrefix(strings.TrimSuffix(s, "*"), "*")
	for part := range strings.SplitSeq(core, "/") {
		if part != "" && !isToken(part) {
			return false
		}
	}
	return core != "" && len(s)-len(core) <= 1 && strings.Count(core, "/") <= 1 && !strings.Contains(core, "*") &&
		(len(core) < len(s) || strings.Contains(core, "/"))
}

// auth finds the users for the rules that ask for a password.
func (c *frontendChecker) auth() (used []settings.Auth) {
	for _, r := range c.raw.Rule {
		name := r.Auth.V
		a, known := c.auths[name]
		switch {
		case !r.Auth.Set || r.Auth.Bad || slices.ContainsFunc(used, func(u settings.Auth) bool { return u.Name == name }):
		case !known && !c.partial:
			c.add(r.Auth.At, fmt.Sprintf("there are no users %q", name), fmt.Sprintf("add [auth.%s]", name))
		case known:
			used = append(used, a)
		}
	}
	return used
}
