package config

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/option"
	"golang.org/x/net/http/httpguts"
)

func (c *checker) pool(name string, raw *rawPool) Pool {
	c.name(text{V: name, Set: true, At: raw.Key}, "the pool's name")
	p := Pool{raw.Pool, raw.Members}
	p.Name, p.Members.Name = name, name
	p.Hash, p.ErrorPages = c.hash(raw), c.errorPages(raw.ErrorPages)
	p.SendProxy = map[string]int{"v1": 1, "v2": 2}[raw.SendProxy.V]
	p.TLS = c.poolTLS(name, &raw.TLS)
	if p.Protocol == "h2" && p.SendProxy != 0 {
		c.add(raw.SendProxy.At, `send_proxy cannot be used with protocol "h2": its connections are shared between clients`, "leave one of the two out")
	}
	p.Check = c.poolCheck(&raw.Check, &p)
	seen := make(map[string]position, len(raw.Backends.V))
	p.Members.Backends = slices.Grow(p.Members.Backends, len(raw.Backends.V))
	for _, t := range raw.Backends.V {
		if b, ok := c.backend(t, p.Members.DefaultWeight); ok {
			who := b.Addr.String()
			switch {
			case b.Socket != "":
				who = unixPrefix + b.Socket
				c.atSocket(t.At, &b, &p)
			case b.Host != "":
				who = strings.ToLower(firstWord(t.V))
			}
			c.backendCookie(t.At, &b, &raw.Sticky)
			reportDuplicate(&c.report, seen, who, t.At, "the backend "+who)
			p.Members.Backends = append(p.Members.Backends, b)
		}
	}
	p.chooseFailback(raw, c.uses[name])
	p.RetryBudget = &settings.RetryBudget{Percent: raw.RetryBudget.V, PerSecond: raw.RetryBudgetFloor.V}
	if raw.leaves[&raw.RetryDelay] == nil {
		p.RestartWait = restartWait
	}
	p.Outlier = raw.Outlier.Outlier
	p.Outlier.MaxEjectionTime = max(p.Outlier.MaxEjectionTime, p.Outlier.EjectionTime)
	p.Sticky = c.sticky(name, &raw.Sticky)
	c.nameservers(raw.Nameservers, p.Members.Backends)
	p.Members.CloseOnDown = p.CloseOnDown
	p.Members.AllowTags, p.Members.BackupTags = c.tags(raw.AllowTags), c.tags(raw.BackupTags)
	return p
}

// restartWait is as long as HAProxy's three retries take.
const restartWait = 3 * time.Second

// poolTLS checks [pool.NAME.tls]; nil if there is none.
func (c *checker) poolTLS(name string, raw *rawPoolTLS) *settings.PoolTLS {
	if raw.Key == (position{}) {
		return nil
	}
	t := &settings.PoolTLS{CAs: c.caCerts(raw.CAFile), ServerName: raw.ServerName.V, MinVersion: tlsVersions[raw.MinVersion.V], Verify: raw.Verify.V}
	t.CipherSuites = c.suites(raw.Ciphers, raw.MinVersion, slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()))
	if raw.ServerName.Set && !raw.ServerName.Bad && !isHost(t.ServerName) {
		c.add(raw.ServerName.At, fmt.Sprintf("%q is not a host name", t.ServerName), "write the name that is in the certificates of the backends")
	}
	if raw.Certificate.Set && !raw.Certificate.Bad {
		if cert, ok := c.certificate(raw.Certificate, PoolCertificate); ok {
			t.Certificate = &cert
		}
	}
	switch {
	case raw.Verify.Bad || t.Verify:
	case raw.CAFile.Set:
		c.add(raw.CAFile.At, "ca_file has no effect with verify = false", "leave one of them out")
	default:
		c.warn(raw.Verify.At, fmt.Sprintf("the certificates of the backends of pool %s are not verified: a host that answers in place of a backend can read and change all requests", name), "give ca_file, and leave verify out")
	}
	c.verifyName(t, raw.VerifyName)
	if t.SNIFromHost = raw.SNIFromHost.V; t.SNIFromHost == "verify" && !t.Verify && !raw.Verify.Bad {
		c.add(raw.SNIFromHost.At, "with verify = false, no certificate is verified", `write sni_from_host = "send", or leave verify out`)
	}
	return t
}

// verifyName applies the key verify_name of a pool or of its check.
func (c *checker) verifyName(t *settings.PoolTLS, key boolean) {
	if key.V || key.Bad || !t.Verify {
		return
	}
	if t.AnyName = true; len(t.CAs) == 0 {
		c.warn(key.At, "without ca_file, verify_name = false accepts the certificate of any public site", "give the ca_file of your own authority, or server_name in place of verify_name")
	}
}

// backendRemedy explains the form of a static backend. Host names are refused here: the file must mean the same on both
// balancers and at every start, even while the name server is down.
func backendRemedy(s string) string {
	switch meant := suggestEndpoint(s, 3000); {
	case !isSeed(meant):
		return `for example "10.0.0.21:3000", "[2001:db8::21]:3000" or "app.internal:3000"; ports are 1 to 65535`
	case strings.HasSuffix(s, ","):
		return fmt.Sprintf("write %q; separate the options with spaces, not commas", meant)
	case !strings.Contains(s, meant[strings.LastIndexByte(meant, ':'):]):
		return fmt.Sprintf("add the app's port, as in %q", meant)
	default:
		return fmt.Sprintf("write %q", meant)
	}
}

const (
	maxMaxConn   = 1_000_000
	maxAddresses = 1000 // of one host name
)

// backend parses an address and port, and options after it as in HAProxy's server lines: "10.0.0.21:3000 weight=50
// backup".
func (r *report) backend(t text, defaultWeight int) (b settings.StaticBackend, ok bool) {
	if items := backendItems(t.V); len(items) > 1 {
		r.add(t.At, fmt.Sprintf("%q has %d backends in one string", t.V, len(items)), "give each backend its own quotes: "+strings.Join(items, ", "))
		return b, false
	}
	words := strings.Fields(t.V)
	ap, err := netip.ParseAddrPort(firstWord(t.V))
	b = settings.StaticBackend{Addr: ap, Weight: defaultWeight}
	if path, unix := strings.CutPrefix(firstWord(t.V), unixPrefix); unix {
		if !strings.HasPrefix(path, "/") || path != filepath.Clean(path) || len(path) > check.MaxSocket {
			r.add(t.At, fmt.Sprintf("%q is not the path of a Unix socket", path), fmt.Sprintf(`write an absolute path of at most %d bytes: "unix:/run/app/app.sock"`, check.MaxSocket))
			return b, false
		}
		b.Addr, b.Socket = netip.AddrPort{}, path
	} else if name, port, ok := backendName(firstWord(t.V)); ok && err != nil {
		b.Addr, b.Host, b.Port = netip.AddrPort{}, name, port
	} else if err != nil || ap.Port() == 0 || ap.Addr().IsUnspecified() || ap.Addr().IsMulticast() || ap.Addr().Is4In6() {
		r.add(t.At, fmt.Sprintf("%q is not a backend's address and port", firstWord(t.V)), backendRemedy(firstWord(t.V)))
		return b, false
	}
	seen := map[string]bool{}
	for _, word := range words[1:] {
		key, value, valued := strings.Cut(word, "=")
		if seen[key] {
			r.add(t.At, fmt.Sprintf("%s is given twice", key), "leave one of them out")
			return b, false
		}
		seen[key] = true
		switch n, err := strconv.Atoi(value); {
		case key == "addresses" && b.Host != "" && err == nil && n >= 1 && n <= maxAddresses:
			b.Addresses = n
		case key == "addresses":
			r.add(t.At, fmt.Sprintf("%q is not a valid number of addresses for a host name", word), "for example app.internal:8080 addresses=3")
			return b, false
		case key == "name" && label().MatchString(value):
			b.Name = value
		case key == "name":
			r.add(t.At, fmt.Sprintf("%q is not a valid backend name", word), "for example name=web1; 1 to 63 letters, digits, dots, colons, dashes and underscores")
			return b, false
		case key == "cookie" && option.IsCookieValue(value):
			b.Cookie = value
		case key == "cookie":
			r.add(t.At, fmt.Sprintf("%q is not a valid value for a cookie", word), fmt.Sprintf(`for example cookie=s1; 1 to %d visible ASCII characters, without any of " , ; \ |`, option.MaxCookieValue))
			return b, false
		case key == "backup" && !valued:
			b.Backup = true
		case key == "nocheck" && !valued:
			b.Unchecked = true
		case key == "weight" && err == nil && n == 0:
			b.StickyOnly = true
		case key == "check_port" && err == nil && n >= 1 && n <= 65535:
			b.CheckPort = uint16(n)
		case key == "check_port":
			r.add(t.At, fmt.Sprintf("%q is not a valid port", word), "for example check_port=8080")
			return b, false
		case key == "weight" && err == nil && n >= 1 && n <= 256:
			b.Weight = n
		case key == "maxconn" && err == nil && n >= 1 && n <= maxMaxConn:
			b.MaxConn = n
		case key == "maxconn":
			r.add(t.At, fmt.Sprintf("%q is not a valid connection limit", word), fmt.Sprintf("for example maxconn=100; from 1 to %d", maxMaxConn))
			return b, false
		case key == "weight":
			r.add(t.At, fmt.Sprintf("%q is not a valid weight", word), "for example weight=50; from 0 to 256")
			return b, false
		default:
			r.add(t.At, fmt.Sprintf("%q is not a backend option", word), backendOptions)
			return b, false
		}
	}
	return b, true
}

// backendItems splits a text at each further backend that follows a comma, a semicolon or a space. It returns the backends with
// their options, each in quotes, or nil if the text does not begin with a backend.
func backendItems(s string) (items []string) {
	words := strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) })
	if len(words) < 2 {
		return nil
	}
	onlyHosts := len(words) == len(strings.Split(s, ",")) && !slices.ContainsFunc(words, func(w string) bool { return !isHost(w) || isBackendOption(w) })
	for _, word := range words {
		switch {
		case onlyHosts || isBackendAddress(word):
			items = append(items, word)
		case items == nil:
			return nil
		default:
			items[len(items)-1] += " " + word
		}
	}
	for i, item := range items {
		items[i] = strconv.Quote(item)
	}
	return items
}

// isBackendAddress reports whether a word is meant as the address of a backend. An IP address may lack the port.
func isBackendAddress(word string) bool {
	_, withPort := netip.ParseAddrPort(word)
	_, withoutPort := netip.ParseAddr(word)
	name, _, named := backendName(word)
	hasScheme := strings.HasPrefix(word, "http://") || strings.HasPrefix(word, "https://") || strings.HasPrefix(word, unixPrefix)
	return withPort == nil || withoutPort == nil || hasScheme || named && !isBackendOption(name) // weight:50 is a mistyped option
}

func isBackendOption(key string) bool {
	return slices.Contains([]string{"addresses", "backup", "check_port", "cookie", "maxconn", "name", "nocheck", "weight"}, key)
}

// backendCookie checks that a backend's own value for the sticky cookie can lead to it.
func (c *checker) backendCookie(at position, b *settings.StaticBackend, sticky *rawSticky) {
	switch {
	case b.Cookie == "":
	case !sticky.Cookie.Set:
		c.add(at, "cookie="+b.Cookie+" is a value for the sticky cookie, and the pool has none", `add sticky.cookie = "SERVERID", or leave it out`)
	case b.Host != "" && b.Addresses != 1:
		c.add(at, "cookie="+b.Cookie+" names one backend, and "+b.Host+" may stand for several", "add addresses=1, or list each address")
	}
}

// unixPrefix marks a backend at a Unix socket of the balancer itself.
const unixPrefix = "unix:"

// atSocket refuses settings that do not work with a Unix socket.
func (c *checker) atSocket(at position, b *settings.StaticBackend, p *Pool) {
	switch {
	case p.Check.Command != nil:
		c.add(at, "a check command needs an address, which a Unix socket does not have", "use another kind of check")
	case b.CheckPort != 0 || p.Check.Port != 0:
		c.add(at, "a Unix socket has no port that could be checked", "leave out check_port, and port of the pool's check")
	case p.TLS != nil && p.TLS.Verify && !p.TLS.AnyName && p.TLS.ServerName == "":
		c.add(at, "a Unix socket has no host name to verify its certificate against", "add server_name to [pool."+p.Name+".tls]")
	}
}

// atSocket reports whether a backend of the pool uses a Unix socket.
func (p *Pool) atSocket() bool {
	return slices.ContainsFunc(p.Members.Backends, func(b settings.StaticBackend) bool { return b.Socket != "" })
}

// backendName parses a host name and a port, or the name of SRV records, which contain ports.
func backendName(s string) (name string, port uint16, ok bool) {
	if strings.HasPrefix(s, settings.ConsulPrefix) {
		name, ok = consulService(s)
		return name, 0, ok
	}
	if strings.HasPrefix(s, "_") {
		return strings.ToLower(s), 0, len(s) <= 253 && service().MatchString(s)
	}
	name, text, _ := strings.Cut(s, ":")
	n, err := strconv.ParseUint(text, 10, 16)
	return strings.ToLower(name), uint16(n), err == nil && n > 0 && isHost(name)
}

// service is a name of SRV records (RFC 2782).
var service = lazyregexp.New(`^_[A-Za-z0-9-]+\._(tcp|udp)(\.[A-Za-z0-9_-]+)+\.?$`)

const backendOptions = `the address may be followed by name=NAME, weight=N, maxconn=N, check_port=N, cookie=VALUE, nocheck and backup, as in "10.0.0.21:3000 weight=50 backup"`

func firstWord(s string) string {
	if words := strings.Fields(s); len(words) > 0 {
		return words[0]
	}
	return s
}

func (c *checker) hash(raw *rawPool) (h settings.Hash) {
	if raw.Policy != "hash" {
		c.noEffect(`is for the policy "hash"`, `add policy = "hash", or leave it out`, &raw.HashOn, &raw.HashFallback, &raw.HashFactor, &raw.HashStrict)
		return h
	}
	h.On, h.Header, _ = strings.Cut(raw.HashOn.V, ":")
	named := h.On == "header" && httpguts.ValidHeaderFieldName(h.Header)
	if !raw.HashOn.Bad && !named && raw.HashOn.V != "source" && raw.HashOn.V != "path" {
		c.add(raw.HashOn.At, fmt.Sprintf("%q is not a valid hash key", raw.HashOn.V), `write "source", "path" or a header, as in "header:X-Tenant"`)
	}
	if h.RandomFallback = raw.HashFallback.V == "random"; h.RandomFallback && h.On != "header" {
		c.noEffect("is for a header as the hash key", `add hash_on = "header:NAME", or leave it out`, &raw.HashFallback)
	}
	h.BalanceFactor = raw.HashFactor.V
	if f := h.BalanceFactor; f > 0 && f <= 100 {
		c.add(raw.HashFactor.At, fmt.Sprintf("hash_balance_factor = %d is too low to place every request", f), "give 101 or more, such as 125, or 0 for no bound")
	}
	if h.Strict = raw.HashStrict.V; h.Strict && h.BalanceFactor != 0 {
		c.add(raw.HashStrict.At, "hash_strict keeps a key with its backend, and hash_balance_factor gives it to another one", "leave one of them out")
	}
	return h
}

func (c *checker) sticky(pool string, raw *rawSticky) *settings.Sticky {
	if !raw.Cookie.Set {
		c.noEffect("needs a cookie", `add cookie = "lb"`, &raw.MaxAge, &raw.SameSite, &raw.Secure, &raw.Domain, &raw.HTTPOnly)
		return nil
	}
	if !raw.Cookie.Bad && (!httpguts.ValidHeaderFieldName(raw.Cookie.V) || !isCookieName(raw.Cookie.V)) {
		c.add(raw.Cookie.At, fmt.Sprintf("%q is not the name of a cookie", raw.Cookie.V), `at most 64 letters, digits, "-", "_" and ".", as in "lb"`)
	}
	if raw.MaxAge.V%time.Second != 0 {
		c.add(raw.MaxAge.At, fmt.Sprintf("a browser keeps a cookie for whole seconds, not for %v", raw.MaxAge.V), `for example "12h"`)
	}
	if raw.Domain.Set && !raw.Domain.Bad && !isHost(strings.TrimPrefix(raw.Domain.V, ".")) {
		c.add(raw.Domain.At, fmt.Sprintf("%q is not a domain", raw.Domain.V), `for example "example.com"`)
	}
	return &settings.Sticky{
		Secure: strings.TrimPrefix(raw.Secure.V, "tls"), Domain: raw.Domain.V, Scripts: !raw.HTTPOnly.V,
		Cookie: raw.Cookie.V, MaxAge: raw.MaxAge.V, SameSite: cmp.Or(raw.SameSite.V, "unset"), Secrets: secretsFor("tandem sticky cookies", c.cfg.Cluster.BalancerKeys),
	}
}

func isCookieName(s string) bool {
	for i := range len(s) {
		switch c := s[i]; {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '-', c == '_', c == '.':
		default:
			return false
		}
	}
	return len(s) <= 64
}

// poolCheck checks [pool.NAME.check].
func (c *checker) poolCheck(raw *rawPoolCheck, p *Pool) settings.Check {
	ch := c.healthCheck(&raw.rawCheck)
	ch.Jitter, ch.FastInterval, ch.DownInterval = raw.Jitter.V, raw.FastInterval.V, raw.DownInterval.V
	ch.Port = uint16(raw.Port.V)
	switch {
	case raw.Protocol.Set && !raw.Protocol.Bad && ch.Kind != check.HTTP:
		c.add(raw.Protocol.At, "protocol applies only to an http check", `add http = "/", or leave it out`)
	case raw.Protocol.Set:
		ch.HTTP2 = raw.Protocol.V == "h2"
	case ch.Kind == check.HTTP:
		ch.HTTP2 = p.Protocol == "h2"
	}
	if raw.Command.Set {
		c.checkCommand(raw, &ch)
		return ch
	}
	c.checkTLS(raw, p, &ch)
	for _, s := range raw.Steps {
		ch.Steps = append(ch.Steps, c.step(s))
	}
	if len(raw.Steps) > 0 && (ch.Kind != check.TCP || raw.Send.Set || raw.Expect.Set || raw.ExpectRegex.Set) {
		c.add(raw.Steps[0].Key, "steps can be used only in a TCP check without send and expect", "put those into steps, or leave the steps out")
	}
	return ch
}

// step checks one of the steps of a TCP check.
func (r *report) step(raw *rawStep) check.Step {
	r.maxLength(raw.Send, "what is sent", check.MaxSend)
	r.maxLength(raw.Expect, "what is expected", check.MaxExpect)
	r.pattern(raw.ExpectRegex)
	return check.Step{Send: raw.Send.V, Expect: raw.Expect.V, Pattern: raw.ExpectRegex.V}
}

// checkTLS decides whether a check uses TLS, and which certificates it accepts. The pool's settings apply, unless the
// check has a server name of its own, or the pool has none.
func (c *checker) checkTLS(raw *rawPoolCheck, p *Pool, ch *settings.Check) {
	if raw.TLS.Bad {
		return
	}
	usesTLS := p.TLS != nil
	if raw.TLS.Set {
		usesTLS = raw.TLS.V
	}
	ch.Plain = !usesTLS && p.TLS != nil
	if !usesTLS {
		c.noEffect("applies only to a check with TLS", "add tls = true, or leave it out", &raw.ServerName, &raw.CAFile, &raw.Verify, &raw.VerifyName)
		return
	}
	if raw.CAFile.Set && p.TLS != nil {
		c.add(raw.CAFile.At, "the check uses the trusted authorities of the pool", fmt.Sprintf("put ca_file into [pool.%s.tls]", p.Name))
		return
	}
	if raw.ServerName.Set && !raw.ServerName.Bad && !isHost(raw.ServerName.V) {
		c.add(raw.ServerName.At, fmt.Sprintf("%q is not a host name", raw.ServerName.V), "write the name that is in the certificates of the backends")
		return
	}
	switch {
	case p.TLS != nil && !raw.ServerName.Set && raw.Verify.V && raw.VerifyName.V:
		return
	case p.TLS != nil:
		own := *p.TLS
		ch.TLS = &own
	default:
		ch.TLS = &settings.PoolTLS{CAs: c.caCerts(raw.CAFile), MinVersion: tlsVersions["1.2"], Verify: true}
	}
	if ch.TLS.Verify = ch.TLS.Verify && raw.Verify.V; raw.ServerName.Set {
		ch.TLS.ServerName, ch.TLS.SNIFromHost = raw.ServerName.V, ""
	}
	c.verifyName(ch.TLS, raw.VerifyName)
}

// healthCheck checks the settings that pools and agents have in common.
func (r *report) healthCheck(raw *rawCheck) settings.Check {
	ch := raw.Check
	ch.Kind = check.TCP
	r.checkKind(raw, &ch)
	r.strayKeys(raw, ch.Kind)
	q := &ch.Question
	switch ch.Kind {
	case check.HTTP:
		q.Path, q.Method, q.Host = r.checkPath(raw.HTTP), raw.Method.V, raw.Host.V
		q.Headers, q.Status = r.checkHeaders(raw.Headers), r.statuses(raw.Status)
	case check.GRPC:
		q.Host, q.Service = raw.Host.V, raw.Service.V
		r.maxLength(raw.Service, "the service's name", check.MaxService)
		return ch
	case check.MySQL, check.Postgres:
		q.User = raw.User.V
		r.maxLength(raw.User, "the user's name", check.MaxUser)
		if strings.Contains(q.User, "\x00") {
			r.add(raw.User.At, fmt.Sprintf("%q is not the name of a user", q.User), "")
		}
		return ch
	case check.DNS:
		q.Domain, q.Record = raw.DNS.V, raw.DNSType.V
		if _, err := check.New(check.Question{Kind: check.DNS, Domain: q.Domain}); err != nil {
			r.add(raw.DNS.At, err.Error(), `for example "www.example.com"`)
		}
		return ch
	case check.LDAP:
		return ch
	}
	q.Send, q.Expect, q.Pattern = raw.Send.V, raw.Expect.V, raw.ExpectRegex.V
	r.maxLength(raw.Send, "what is sent", check.MaxSend)
	r.maxLength(raw.Expect, "what is expected", check.MaxExpect)
	r.pattern(raw.ExpectRegex)
	if q.Expect == "" && q.Pattern == "" {
		return ch
	}
	q.ExpectBytes = raw.ExpectBytes.V
	return ch
}

// checkKind finds out which kind of check is meant.
func (r *report) checkKind(raw *rawCheck, ch *settings.Check) {
	var setAt []position
	for _, k := range []struct {
		kind check.Kind
		set  bool
		at   position
	}{
		{check.HTTP, raw.HTTP.Set, raw.HTTP.At},
		{check.GRPC, raw.GRPC.V, raw.GRPC.At},
		{check.DNS, raw.DNS.Set, raw.DNS.At},
		{check.LDAP, raw.LDAP.V, raw.LDAP.At},
		{check.MySQL, raw.MySQL.V, raw.MySQL.At},
		{check.Postgres, raw.Postgres.V, raw.Postgres.At},
		{check.TCP, raw.TCP.V, raw.TCP.At},
	} {
		if k.set {
			if len(setAt) == 0 {
				ch.Kind = k.kind
			}
			setAt = append(setAt, k.at)
		}
	}
	switch {
	case len(setAt) > 1:
		r.add(setAt[len(setAt)-1], "a check is one of http, grpc, dns, ldap, mysql, postgres and tcp", "leave the others out")
	case len(setAt) == 0 && raw.TCP.Set && !raw.TCP.Bad:
		r.add(raw.TCP.At, "tcp = false leaves no check", `write http = "/", or leave tcp out`)
	}
}

// strayKeys reports keys that have no effect for this kind of check.
func (r *report) strayKeys(raw *rawCheck, kind check.Kind) {
	const remedy = `add http = "/", or leave it out`
	http := kind == check.HTTP
	if !http && kind != check.GRPC {
		r.noEffect("applies only to an http or grpc check", remedy, &raw.Host)
	}
	if !http {
		r.noEffect("applies only to an http check", remedy, &raw.Status, &raw.Method, &raw.Headers)
	}
	if kind != check.GRPC {
		r.noEffect("applies only to a grpc check", "add grpc = true, or leave it out", &raw.Service)
	}
	if kind != check.DNS {
		r.noEffect("applies only to a dns check", `add dns = "www.example.com", or leave it out`, &raw.DNSType)
	}
	if kind != check.MySQL && kind != check.Postgres {
		r.noEffect("applies only to a mysql or postgres check", "add mysql = true or postgres = true, or leave it out", &raw.User)
	}
	if !http && kind != check.TCP {
		r.noEffect("applies only to an http or tcp check", remedy, &raw.Send, &raw.Expect, &raw.ExpectRegex, &raw.ExpectBytes)
	}
	switch method := raw.Method.V; {
	case raw.Host.Set && !raw.Host.Bad && kind != check.TCP && !isSeed(raw.Host.V):
		r.add(raw.Host.At, fmt.Sprintf("%q is not a host", raw.Host.V), `for example "www.example.com"`)
	case raw.ExpectBytes.Set && !raw.Expect.Set && !raw.ExpectRegex.Set && kind != check.GRPC:
		r.add(raw.ExpectBytes.At, "expect_bytes has no effect without expect or expect_regex", "add expect or expect_regex, or leave it out")
	case kind != check.HTTP || raw.Method.Bad:
	case raw.Send.Set && method != "POST" && method != "PUT":
		r.add(raw.Send.At, fmt.Sprintf("a %s request has no body", method), `write method = "POST", or leave send out`)
	case method == "HEAD" && (raw.Expect.Set || raw.ExpectRegex.Set):
		r.add(raw.Method.At, "a response to HEAD has no body to match", `write method = "GET", or expect nothing`)
	}
}

// maxLength reports a text that is too long for a check.
func (r *report) maxLength(t text, what string, atMost int) {
	if t.Set && !t.Bad && len(t.V) > atMost {
		r.add(t.At, fmt.Sprintf("%s has %d bytes, more than %d", what, len(t.V), atMost), "")
	}
}

// pattern checks a regular expression for responses.
func (r *report) pattern(t text) {
	if t.V == "" {
		return
	}
	r.maxLength(t, "what is expected", check.MaxExpect)
	if _, err := regexp.Compile(t.V); err != nil {
		r.add(t.At, strings.TrimPrefix(err.Error(), "error parsing regexp: "), "see https://github.com/google/re2/wiki/Syntax")
	}
}

// checkPath checks the path of an HTTP check.
func (r *report) checkPath(t text) string {
	if t.Set && !t.Bad && !isPath(t.V) {
		r.add(t.At, fmt.Sprintf("%q is not a valid request path", t.V), `begin it with "/", without spaces and host name`)
	}
	return t.V
}

// isPath reports whether s can be the path in a request line.
func isPath(s string) bool {
	if !strings.HasPrefix(s, "/") || len(s) > 1024 {
		return false
	}
	if _, err := url.ParseRequestURI(s); err != nil {
		return false
	}
	return strings.IndexFunc(s, func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '#' }) < 0
}

// checkHeaders checks the headers that an HTTP check sends.
func (r *report) checkHeaders(l list) [][2]string {
	for _, t := range l.V {
		if name, _, _ := strings.Cut(t.V, ":"); strings.EqualFold(name, "host") {
			r.add(t.At, "the Host header is set by the key host", `write host = "www.example.com"`)
		}
	}
	return r.responseHeaders(l)
}

// statuses parses "200-299,401".
func (r *report) statuses(t text) (all check.Statuses) {
	if t.Bad {
		return nil
	}
	for word := range strings.SplitSeq(t.V, ",") {
		first, last, found := strings.Cut(strings.TrimSpace(word), "-")
		if !found {
			last = first
		}
		low, err1 := strconv.Atoi(first)
		high, err2 := strconv.Atoi(last)
		if err1 != nil || err2 != nil || low < 200 || high > 599 || low > high {
			r.add(t.At, fmt.Sprintf("%q is not a range of final HTTP statuses", word), `for example "200", "200-399" or "200-299,401"; from 200 to 599`)
			return nil
		}
		all = append(all, [2]int{low, high})
	}
	if len(all) > check.MaxStatus {
		r.add(t.At, fmt.Sprintf("there are %d ranges, more than %d", len(all), check.MaxStatus), "")
	}
	return all
}

// appCheck checks [app.check]: the settings that pools have as well, and those for TLS, for which a pool has a separate
// table.
func (c *agentChecker) appCheck(raw *rawAppCheck) settings.Check {
	ch := c.healthCheck(&raw.rawCheck)
	if raw.Protocol.Set && !raw.Protocol.Bad && ch.Kind != check.HTTP {
		c.add(raw.Protocol.At, "protocol applies only to an http check", `add http = "/", or leave it out`)
	}
	ch.HTTP2 = raw.Protocol.V == "h2"
	if raw.TLS.Bad || !c.usesTLS(raw) {
		return ch
	}
	if raw.CAFile.Set && !raw.Verify.V && !raw.Verify.Bad {
		c.add(raw.CAFile.At, "ca_file has no effect with verify = false", "leave ca_file out, or verify = false")
	}
	if t := raw.ServerName; t.Set && !t.Bad && !isHost(t.V) {
		c.add(t.At, fmt.Sprintf("%q is not a host name", t.V), "write the name that is in the certificate of the app")
	}
	ca := raw.CAFile
	ca.V = c.absPath(ca)
	ch.TLS = &settings.PoolTLS{CAs: c.caCerts(ca), ServerName: raw.ServerName.V, MinVersion: tlsVersions["1.2"], Verify: raw.Verify.V}
	return ch
}

// usesTLS reports whether the check uses TLS. It does if there is any setting about TLS.
func (c *agentChecker) usesTLS(raw *rawAppCheck) bool {
	if raw.TLS.Set && !raw.TLS.V {
		c.noEffect("applies only to a check with TLS", "write tls = true, or leave it out", &raw.ServerName, &raw.CAFile, &raw.Verify)
		return false
	}
	return raw.TLS.V || raw.ServerName.Set || raw.CAFile.Set || raw.Verify.Set
}

type rawConsul struct {
	table
	Address    text `toml:"address" default:"http://127.0.0.1:8500"`
	TokenFile  text `toml:"token_file"`
	Datacenter text `toml:"datacenter"`
	CAFile     text `toml:"ca_file"`
}

// consul checks the settings for the Consul catalog.
func (c *checker) consul(raw *rawConsul) settings.Consul {
	s := settings.Consul{Token: c.password(raw.TokenFile), Datacenter: raw.Datacenter.V, CAs: c.caCerts(raw.CAFile)}
	address := strings.TrimSuffix(raw.Address.V, "/")
	if address != settings.DefaultConsul {
		s.Address = address
	}
	if u, err := url.Parse(address); !raw.Address.Bad && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.Path != "" || u.RawQuery != "" || u.User != nil) {
		c.add(raw.Address.At, fmt.Sprintf("%q is not a valid Consul address", raw.Address.V), `for example "http://127.0.0.1:8500", without a path`)
	}
	if s.Token != "" && strings.HasPrefix(s.Address, "http://") && !strings.HasPrefix(s.Address, "http://127.") && !strings.HasPrefix(s.Address, "http://localhost") {
		c.warn(raw.TokenFile.At, "the token crosses the network unencrypted", "use the Consul agent on this host, or https")
	}
	return s
}

// consulService parses "consul:web" and "consul:web,prod".
func consulService(s string) (host string, ok bool) {
	rest, ok := strings.CutPrefix(s, settings.ConsulPrefix)
	for word := range strings.SplitSeq(rest, ",") {
		ok = ok && label().MatchString(word)
	}
	return s, ok
}

// nameservers gives the backends with host names the pool's name servers.
func (c *checker) nameservers(l list, backends []settings.StaticBackend) {
	var servers []string
	for _, t := range l.V {
		at, err := netip.ParseAddrPort(t.V)
		if a, bare := netip.ParseAddr(t.V); bare == nil {
			at, err = netip.AddrPortFrom(a, 53), nil
		}
		if err != nil || at.Port() == 0 {
			c.add(t.At, fmt.Sprintf("%q is not the address of a name server", t.V), `for example "10.0.0.2" or "127.0.0.1:8600"`)
		}
		servers = append(servers, at.String())
	}
	for i := range backends {
		if b := &backends[i]; b.Host != "" && !strings.HasPrefix(b.Host, settings.ConsulPrefix) {
			b.Nameservers = strings.Join(servers, ",")
		}
	}
}
