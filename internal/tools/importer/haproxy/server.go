package haproxy

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/option"
)

// server is a server line during parsing.
type server struct {
	disabled    bool // it starts in maintenance
	failsBack   bool // on-marked-up shutdown-backup-sessions
	exactWeight bool // tools set or read its weight, so the number counts, and not only the proportion

	p       *proxy
	from    directive
	addr    string
	notes   []string // small differences to HAProxy
	weight  int      // as in HAProxy: 1 by default
	words   []string // options after the backend's address
	cookie  string   // its value for the sticky cookie
	checked bool
	proto   string // PROXY header for it, or "none"
	tls     serverTLS

	mayBeDown    bool // see checkLacks
	proxiedCheck bool // its check sends the PROXY header to its own port
	relative     bool // its port is the client's port, plus or minus an offset

	shared map[string]string // keys that must be the same for all backends of a pool, with this server's values
}

// server parses server NAME ADDRESS:PORT with its options, after those of default-server.
func (b *builder) server(p *proxy, d directive) (became report.Verdict, note string) {
	w, maximum := d.words, 1
	if p.pool == nil || len(w) < 3 {
		return report.Left, "it belongs to a backend, with a name and an address"
	}
	if w[0] == "server-template" && len(w) > 3 { // PREFIX NUMBER or FROM-TO, then as in server
		from, to, ranged := strings.Cut(w[2], "-")
		first, err := strconv.Atoi(from)
		if maximum = first; ranged {
			last, lerr := strconv.Atoi(to)
			maximum, err = last-first+1, cmp.Or(err, lerr)
		}
		if err != nil || maximum < 1 {
			return report.Left, "the server count is not a number"
		}
		w = slices.Delete(slices.Clone(w), 2, 3)
	}
	addr := strings.TrimPrefix(strings.TrimPrefix(w[2], "ipv4@"), "ipv6@")
	socket := b.socketOf(addr)
	if len(strings.Fields(socket)) > 1 || len(socket) > check.MaxSocket {
		return report.Left, fmt.Sprintf("the path of a socket has no spaces here, and at most %d bytes", check.MaxSocket)
	}
	host, port, is := cutPort(addr)
	here := is && slices.Contains([]string{"", "*", "0.0.0.0", "::"}, host) && allDigits(port)
	if here {
		host, addr = "127.0.0.1", "127.0.0.1:"+port
	}
	s := &server{p: p, from: d, addr: addr, weight: 1, proto: "none", shared: map[string]string{}}
	if socket == "" && !strings.HasPrefix(addr, "_") && (!is || host == "" || !allDigits(port)) {
		var offset int
		if host, offset, s.relative = cutOffset(addr); !s.relative || host == "" || strings.ContainsAny(host, "@/") {
			return report.Left, "it has no address that is understood"
		}
		s.addr = fmt.Sprintf("%s:%+d", host, offset)
	}
	if b.called && draft.Label(w[1]) != "" {
		s.word("name", draft.Label(w[1]))
	}
	if here {
		s.note("it is on this host: HAProxy connects to the address that the client asked for, and Tandem to 127.0.0.1")
	}
	if socket != "" {
		s.addr = unixPrefix + socket
		s.note("the user tandem-proxy must be allowed to write to the socket")
	} else if _, err := netip.ParseAddr(host); err != nil {
		s.word("addresses", strconv.Itoa(min(maximum, 1000)))
		if host == "consul" || host == "unix" { // in lower case, with the colon, these begin other kinds of backends
			s.addr = strings.ToUpper(s.addr[:1]) + s.addr[1:]
			s.note("the capital letter keeps Tandem from reading " + host + ": as a kind of backend")
		}
		s.note("its name is looked up again when its TTL expires")
	}
	options := slices.Concat(p.serverDefaults, w[3:])
	s.tls.on = isOn(options, "ssl")
	link := p.checkLink(options)
	for i := 0; i < len(options); {
		next := ""
		if i+1 < len(options) {
			next = options[i+1]
		}
		n, why := b.serverOption(s, options[i], next)
		if why != "" {
			return report.Left, why
		}
		i += n
	}
	if s.disabled {
		b.LosePart(d.Position, disabledServer)
		return report.Needless, disabledServer
	}
	if s.tls.verify == "" && b.trusting && (s.tls.on || link.tls) {
		s.tls.verify = "none"
	}
	s.tls.caFile, s.tls.cert = b.file("ca-base", s.tls.caFile, d.Position), b.file("crt-base", s.tls.cert, d.Position)
	if p.addrs[s.addr] {
		if b.hasSocket() { // scripts may use its name
			b.LosePart(d.Position, repeatedServer)
		}
		return report.Needless, repeatedServer
	}
	if c, _ := p.find("cookie"); !p.tcp && len(c.words) > 1 && s.cookie != "" && slices.Contains(s.words, "backup") {
		s.note("clients leave this backup when another server is up again, where HAProxy keeps those with its cookie")
	}
	s.exactWeight = b.called && (s.weight != 1 || b.hasSocket())
	s.share()
	if why := b.setProtocol(s); why != "" {
		return report.Left, why
	}
	if s.checked {
		s.checkTLS(link)
		s.checkProxyHeader(link)
	}
	if s.tls.on || s.checked && link.tls {
		b.serversUseTLS = true
		b.serverCiphers(s)
	}
	if p.addrs == nil {
		p.addrs = map[string]bool{}
	}
	p.servers, p.addrs[s.addr] = append(p.servers, s), true
	if s.mayBeDown {
		b.ServesLess(d.Position)
	}
	if len(s.notes) > 0 {
		return report.Changed, strings.Join(s.notes, "; ")
	}
	return report.Taken, ""
}

// isOn reports whether a server has an option. The last one of NAME and no-NAME counts.
func isOn(options []string, name string) bool {
	last := ""
	for _, o := range options {
		if o == name || o == "no-"+name {
			last = o
		}
	}
	return last == name
}

// unixPrefix marks a backend with a Unix socket.
const unixPrefix = "unix:"

// socketOf returns the path of a server's Unix socket; "" if its address names none. HAProxy's paths start at its
// chroot.
func (b *builder) socketOf(addr string) string {
	path, named := strings.CutPrefix(addr, "unix@")
	if !named && !strings.HasPrefix(path, "/") {
		return ""
	}
	return filepath.Join("/", b.bases["chroot"], path)
}

// cutPort splits HOST:PORT. An IPv6 address may lack its brackets.
func cutPort(addr string) (host, port string, ok bool) {
	i := strings.LastIndexByte(addr, ':')
	if i < 0 || strings.HasPrefix(addr, "/") || strings.Contains(addr, "@") {
		return "", "", false
	}
	return strings.Trim(addr[:i], "[]"), addr[i+1:], true
}

// enabled reports whether an option is on. The last line about it counts.
func (p *proxy) enabled(option string) (on bool) {
	for _, d := range p.body {
		switch strings.Join(d.words, " ") {
		case "option " + option:
			on = true
		case "no option " + option:
			on = false
		}
	}
	return on
}

// finish writes the settings that all servers of a section share.
func (p *proxy) finish() {
	p.putTimeouts(p.pool, "pool")
	p.restoreRetries()
	weighted, checked, backups := false, false, 0
	for _, s := range p.servers {
		if slices.ContainsFunc(s.words, func(w string) bool { return strings.HasPrefix(w, "maxconn=") }) {
			p.pool.Set("queue", config.LimitsOf("pool.queue").Max, s.from.Position) // HAProxy's queues have no limit
		}
		weighted = weighted || s.weight != p.servers[0].weight || s.weight == 0
		weighted = weighted || s.exactWeight
		checked = checked || s.checked
		if slices.Contains(s.words, "backup") {
			backups++
		}
	}
	stepPort := p.has("check.port")
	if !slices.ContainsFunc(p.servers, func(s *server) bool { return s.checked && !s.proxiedCheck }) {
		p.pool.Lines = slices.DeleteFunc(p.pool.Lines, func(l draft.Line) bool { return l.Key == "check.port" })
	}
	for _, s := range p.servers {
		words := slices.Clone(s.words)
		if stepPort || s.proxiedCheck { // the port in a connect line of the check overrides the server's port
			words = slices.DeleteFunc(words, func(w string) bool { return strings.HasPrefix(w, "check_port=") })
		}
		if p.cookieValues && option.IsCookieValue(s.cookie) && s.from.words[0] == "server" && !strings.HasPrefix(s.addr, "_") {
			words = append(words, "cookie="+s.cookie)
		}
		if weighted {
			words = append(words, "weight="+strconv.Itoa(s.weight))
		}
		if !s.checked {
			words = append(words, "nocheck")
		}
		addr := s.addr
		if host, port, _ := cutPort(addr); strings.Contains(host, ":") && !strings.HasPrefix(addr, unixPrefix) {
			addr = "[" + host + "]:" + port
		}
		p.pool.Append("backends", draft.Quote(strings.Join(append([]string{addr}, words...), " ")), s.from.Position)
	}
	draft.SetDefaultWeight(p.pool, p.from.Position)
	p.finishBackups(backups)
	p.finishCheck(checked)
}

// note records a small difference to HAProxy.
func (s *server) note(what string) {
	if !slices.Contains(s.notes, what) {
		s.notes = append(s.notes, what)
	}
}

// lose records that an option is left out.
func (s *server) lose(option, note string) {
	dropOption(s.p.log, s.from.Position, option)
	s.note(note)
}

// unsupported is an option that is left out, with what Tandem does instead.
type unsupported struct{ option, instead string }

// word sets an option after the address, once.
func (s *server) word(key, value string) {
	s.words = slices.DeleteFunc(s.words, func(w string) bool { return strings.HasPrefix(w+"=", key+"=") })
	s.words = append(s.words, strings.TrimSuffix(key+"="+value, "="))
}

// serverOption parses one option and returns its number of words. why is not empty if the server must be left out.
func (b *builder) serverOption(s *server, word, next string) (n int, why string) {
	if n = s.tls.option(word, next); n > 0 {
		return n, ""
	}
	switch word {
	case "send-proxy", "send-proxy-v2", "no-send-proxy", "no-send-proxy-v2":
		s.proto = cmp.Or(map[string]string{"send-proxy": "v1", "send-proxy-v2": "v2"}[word], "none")
		return 1, ""
	case "send-proxy-v2-ssl", "send-proxy-v2-ssl-cn":
		s.proto = "v2"
		s.lose(word, "the PROXY header says nothing about TLS")
		return 1, ""
	case "backup":
		s.word("backup", "")
		return 1, ""
	case "no-backup":
		s.words = slices.DeleteFunc(s.words, func(w string) bool { return w == "backup" })
		return 1, ""
	case "check", "no-check":
		s.checked = word == "check"
		return 1, ""
	case "disabled", "enabled":
		s.disabled = word == "disabled"
		return 1, ""
	case "check-ssl", "no-check-ssl", "no-ssl", "check-send-proxy":
		return 1, ""
	case "inter", "fastinter", "downinter", "slowstart":
		key := map[string]string{"inter": "check.interval", "fastinter": "check.fast_interval", "downinter": "check.down_interval", "slowstart": "slowstart"}[word]
		if t, ok := parseDuration(next); ok {
			s.shared[key] = quoteDuration(t)
		}
	case "rise", "fall":
		if n, err := strconv.Atoi(next); err == nil {
			s.shared["check."+word] = strconv.Itoa(n)
		}
	case "weight":
		n, err := strconv.Atoi(next)
		if err != nil || n < 0 || n > 256 {
			return 2, "its weight is not a number from 0 to 256"
		}
		s.weight = n
	case "maxconn":
		s.word("maxconn", next)
	case "port":
		if next != "" && !strings.HasPrefix(s.addr, unixPrefix) {
			s.word("check_port", next)
		}
	case "check-sni":
		s.tls.checkSNI = next
	case "on-marked-down":
		if next == "shutdown-sessions" {
			s.p.pool.Set("close_on_down", "true", s.from.Position)
		}
	case "on-marked-up":
		s.failsBack = next == "shutdown-backup-sessions"
		s.note(`on-marked-up becomes failback = "all" only where one server at a time is in use: one that is no backup, and no option allbackups`)
	case "cookie":
		s.cookie = next
	case "resolvers", "init-addr", "resolve-prefer", "resolve-opts", "resolve-net": // see server
	case "socks4":
		return 2, "Tandem does not connect through a SOCKS proxy"
	case "pool-max-conn", "pool-purge-delay", "max-reuse":
		s.idleOption(word, next)
	case "observe", "error-limit", "on-error", "id", "minconn", "pool-low-conn", "track", "source", "agent-port",
		"agent-inter", "agent-addr", "addr", "maxqueue", "log-proto", "tcp-ut", "namespace", "redir", "check-alpn", "check-proto":
		s.lose(word, word+" is not supported")
	default:
		s.lose(word, word+" is not understood")
		return 1, ""
	}
	return 2, ""
}

// share sets keys of the pool, since all of its backends are checked in the same way.
func (s *server) share() {
	for _, key := range []string{"check.interval", "check.fast_interval", "check.down_interval", "check.rise", "check.fall", "slowstart"} {
		value, seen := s.shared[key]
		switch is := s.p.pool.Value(key); {
		case !seen || is == value:
		case is != "":
			s.note("all backends of a pool have one " + key + ", which is " + is)
		default:
			s.p.pool.Set(key, value, s.from.Position)
		}
	}
}

// setProtocol sets the protocol settings that all servers of a pool share. why says why this server does not fit among them.
func (b *builder) setProtocol(s *server) (why string) {
	p := s.p
	if p.proto != "" && p.proto != s.proto {
		return "the servers of a pool are all sent a PROXY header, or none is"
	}
	keys, why := s.tls.keys(s)
	if why != "" {
		return why
	}
	if p.protocolSet != nil && *p.protocolSet != keys {
		return "all servers of a pool are reached in the same way: over TLS with the same ca-file, name and certificate, or in plain text"
	}
	if p.proto == "" && s.proto != "none" {
		p.pool.Set("send_proxy", draft.Quote(s.proto), s.from.Position)
	}
	if p.protocolSet == nil && keys.alpn != "" {
		p.pool.Set("protocol", draft.Quote(keys.alpn), s.from.Position)
	}
	if p.protocolSet == nil && s.tls.on {
		b.poolTLS(p, keys, s.from.Position)
	}
	p.proto, p.protocolSet = s.proto, &keys
	return ""
}

// serverTLS contains the TLS settings of a server line.
type serverTLS struct {
	on bool // for connections to the server

	verify, caFile, sni, host, cert string
	checkSNI                        string
	h2                              bool // alpn contains only h2
	other                           []unsupported

	ciphers    string             // its own list
	suites     []*tls.CipherSuite // what that list, or the default one, comes to
	maxVersion string             // the last ssl-max-ver
}

// tlsKeys are the values for [pool.NAME.tls]. The zero value means no TLS.
type tlsKeys struct {
	on, verify           bool
	ca, name, cert, alpn string
	sniFromHost          string
}

// option parses a TLS option and returns its number of words; 0: it is not a TLS option.
func (t *serverTLS) option(word, next string) int {
	switch word {
	case "ssl":
		return 1
	case "verify":
		t.verify = next
	case "ca-file":
		t.caFile = next
	case "sni":
		t.sni = next
	case "verifyhost":
		t.host = next
	case "crt":
		t.cert = next
	case "alpn", "proto":
		if word == "alpn" && !t.on { // it is a part of the handshake
			break
		}
		t.h2 = next == "h2"
		if !t.h2 && next != "h1" && next != "http/1.1" {
			t.other = append(t.other, unsupported{word, `Tandem uses HTTP/1.1, or HTTP/2 with protocol = "h2"`})
		}
	case "crl-file":
		t.other = append(t.other, unsupported{word, "this list of revoked certificates is not read"})
	case "ciphers":
		t.ciphers = next
	case "ciphersuites":
		if !hasNewSuites(next) {
			t.other = append(t.other, unsupported{word, newSuitesNote})
		}
	case "ssl-min-ver", "ssl-max-ver":
		if word == "ssl-max-ver" {
			t.maxVersion = next
		}
		t.other = append(t.other, unsupported{word, "Tandem uses TLS 1.2 and 1.3, and min_version can raise the minimum"})
	default:
		return 0
	}
	return 2
}

// keys returns the pool's TLS settings. why names an option that a pool cannot have. Then the server must be left out,
// since connections to it would work differently.
func (t *serverTLS) keys(s *server) (k tlsKeys, why string) {
	for _, o := range t.other {
		if o.option == "ssl-max-ver" && t.on && t.maxVersion != "TLSv1.2" && t.maxVersion != "TLSv1.3" {
			o.option += " " + t.maxVersion // with such a version the option is not harmless: the server may have no newer one
		}
		s.lose(o.option, o.option+" is not supported: "+o.instead)
	}
	if t.h2 {
		k.alpn = "h2"
	}
	if !t.on {
		return k, ""
	}
	name, static := strings.CutPrefix(t.sni, "str(")
	name, closed := strings.CutSuffix(name, ")")
	k.on, k.cert, k.name, k.verify = true, t.cert, name, t.verify != "none"
	if hostSample.MatchString(t.sni) && !s.p.tcp {
		k.name, k.sniFromHost = "", "send"
		if strings.HasPrefix(t.sni, clientSNI) {
			if s.p.plainClients {
				return k, "sni " + t.sni + ": a bind without ssl leads here, and for its clients HAProxy sends no name; write sni str(NAME) or sni req.hdr(host)"
			}
			s.note("the request's host is sent as SNI, not the name in the client's handshake; they differ if a client uses one connection for several hosts")
		}
	}
	switch {
	case t.sni != "" && (!static || !closed) && k.sniFromHost == "":
		return k, "sni " + t.sni + ": a pool asks for one name, or in mode http for the request's host; write sni str(NAME) or sni req.hdr(host)"
	case t.verify == "" && t.caFile == "" || t.verify == "required" && t.caFile == "":
		return k, "there is no ca-file to verify the server by: name it, or say verify none"
	case !k.verify:
		s.note("as in HAProxy, any certificate is accepted, so an attacker on the network could pose as this server; to prevent that, put ca_file in the place of verify = false")
		return k, ""
	case t.caFile != "@system-ca":
		k.ca = t.caFile
	}
	switch {
	case k.sniFromHost != "":
		k.sniFromHost = "verify"
		if t.host+t.checkSNI != "" {
			s.note("as in HAProxy, its certificate must be for the request's host; a check accepts any name that the authority has signed")
		}
	case k.name == "" && t.host != "":
		k.name = t.host
		s.note("server_name is also sent as SNI")
	case k.name == "":
		s.note("as in HAProxy, its certificate may have any name; to demand one, put server_name in the place of verify_name = false")
	}
	return k, ""
}

// clientSNI is the sample for the name in the client's handshake.
const clientSNI = "ssl_fc_sni"

// hostSample matches the samples for the request's host, with converters that only drop the port or lower the case.
var hostSample = regexp.MustCompile(`^((req\.f?hdr|hdr)\((?i:host)(,-?1)?\)|` + clientSNI + `)(,(lower|host_only|(field|word)\(1,:\)|regsub\(:(\.[*+]|\[0-9\][*+])\$?,,?\)))*$`)

// poolTLS writes the table.
func (b *builder) poolTLS(p *proxy, k tlsKeys, from report.Position) {
	t := b.Table(draft.PoolTLSHead(p.pool.Head), from)
	if k.ca != "" {
		t.SetRequired("ca_file", draft.Quote(k.ca), from)
	}
	if k.name != "" {
		t.SetRequired("server_name", draft.Quote(k.name), from)
	}
	if k.sniFromHost != "" {
		t.SetRequired("sni_from_host", draft.Quote(k.sniFromHost), from)
	}
	if k.cert != "" {
		t.SetRequired("certificate", draft.Quote(k.cert), from)
	}
	if !k.verify {
		t.SetRequired("verify", "false", from)
	} else if k.name == "" {
		t.SetRequired("verify_name", "false", from)
	}
}

// If a server has no port, HAProxy uses the port that the client used, plus or minus an offset. Until all frontends are
// known, such a backend is written with its offset: "10.0.0.1:+0".

// cutOffset splits the address of a server without a port of its own.
func cutOffset(addr string) (host string, offset int, is bool) {
	i := strings.LastIndexByte(addr, ':')
	if i < 0 || strings.HasSuffix(addr, "]") {
		return strings.Trim(addr, "[]"), 0, true
	}
	host, port := strings.Trim(addr[:i], "[]"), addr[i+1:]
	if port == "" {
		return host, 0, true
	}
	offset, err := strconv.Atoi(port)
	return host, offset, err == nil && (port[0] == '+' || port[0] == '-')
}

var withOffset = lazyregexp.New(`^("[^" ]*:)([+-][0-9]+)([ "].*)$`)

// clientPorts gives backends without a port the port of the frontends that lead to them. If these have several ports,
// each port gets its own pool.
func (b *builder) clientPorts() {
	for _, p := range b.proxies {
		if p.pool == nil || !slices.ContainsFunc(p.servers, func(s *server) bool { return s.relative }) {
			continue
		}
		ports := b.portsTo(p.poolName)
		if len(ports) < 2 {
			b.atPort(p.pool, append(ports, "")[0])
			continue
		}
		if became, _ := b.LastResult(p.from.Position); became == report.Taken {
			b.Record(p.from.Position, report.Taken, "a pool for each port that clients use, since a server has none of its own")
		}
		p.keepHosts(ports[0])
		for _, port := range ports {
			name := b.poolName(p.from.name + ":" + port)
			b.copyPool(p, name, port)
			b.eachFrontend(func(listens string, blk *draft.Block) {
				if listens == port {
					replacePool(blk, p.poolName, name)
				}
			})
		}
		b.Blocks = slices.DeleteFunc(b.Blocks, func(x *draft.Block) bool {
			x.Gone = x.Head == p.pool.Head || x.Head == draft.PoolTLSHead(p.pool.Head)
			return x.Gone
		})
	}
}

// keepHosts makes the pools of a section's ports agree on the host of a client, although each has its own view of the
// servers. They all check the same port, and none leaves a server that is up because it refuses or is full at one port.
func (p *proxy) keepHosts(firstPort string) {
	if p.pool.Value("policy") != draft.Quote("hash") || p.pool.Has("hash_on") {
		return
	}
	if !p.leavesHashedServer() {
		p.pool.Set("hash_strict", "true", p.from.Position)
	}
	port, _ := strconv.Atoi(firstPort)
	backends := p.pool.List("backends", p.from.Position).Items
	for i, x := range backends {
		m := withOffset().FindStringSubmatch(x.Value)
		if m == nil || p.has("check.port") || slices.ContainsFunc(strings.Fields(strings.Trim(m[3], `"`)), setsCheckPort) {
			continue
		}
		if offset, _ := strconv.Atoi(m[2]); port+offset >= 1 && port+offset <= 65535 { // HAProxy 1 checked the first port
			backends[i].Value = fmt.Sprintf(`%s check_port=%d"`, strings.TrimSuffix(x.Value, `"`), port+offset)
		}
	}
}

func setsCheckPort(word string) bool {
	return word == "nocheck" || strings.HasPrefix(word, "check_port=")
}

// leavesHashedServer reports whether HAProxy's retries go to another server than that of the client's address. Its default
// hash chooses the same one again, also with option redispatch.
func (p *proxy) leavesHashedServer() (leaves bool) {
	for _, d := range p.body {
		if slices.Contains(d.words, "redispatch") && slices.Contains([]string{"option", "no", "redispatch"}, d.words[0]) {
			leaves = d.words[0] != "no" && last(d.words) != "0"
		}
	}
	kind, _ := p.find("hash-type")
	return leaves && (slices.Contains(kind.words, "consistent") || slices.ContainsFunc(p.body, byAddress))
}

// eachFrontend calls do for each table of each frontend, with the frontend's port.
func (b *builder) eachFrontend(do func(port string, blk *draft.Block)) {
	port := ""
	for _, blk := range b.Blocks {
		switch {
		case blk.Head == "[[frontend]]":
			listen := strings.Trim(blk.Value("listen"), `"`)
			port = listen[strings.LastIndexByte(listen, ':')+1:]
		case !strings.HasPrefix(strings.TrimLeft(blk.Head, "["), "frontend."):
			continue
		}
		do(port, blk)
	}
}

// portsTo returns the ports at which clients reach a pool.
func (b *builder) portsTo(pool string) (ports []string) {
	b.eachFrontend(func(port string, blk *draft.Block) {
		if replacePool(blk, pool, pool) && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	})
	return ports
}

// replacePool replaces a pool's name in a table of a frontend. It returns whether the table contained the name.
func replacePool(b *draft.Block, from, to string) (is bool) {
	for i := range b.Lines {
		l := &b.Lines[i]
		if (l.Key == "pool" || l.Key == "plain_pool") && l.Value == draft.Quote(from) {
			l.Value, is = draft.Quote(to), true
		}
		for j := range l.Items {
			if name, found := strings.CutSuffix(l.Items[j].Value, "="+from+`"`); found && l.Key == "sni_pools" {
				l.Items[j].Value, is = name+"="+to+`"`, true
			} else if l.Key == "pools" && l.Items[j].Value == draft.Quote(from) {
				l.Items[j].Value = draft.Quote(to)
			}
		}
	}
	return is
}

// copyPool adds the tables of a pool again, for the clients of one port.
func (b *builder) copyPool(p *proxy, name, port string) {
	for _, old := range [][2]string{{p.pool.Head, draft.PoolHead(name)}, {draft.PoolTLSHead(p.pool.Head), draft.PoolTLSHead(draft.PoolHead(name))}} {
		i := slices.IndexFunc(b.Blocks, func(x *draft.Block) bool { return x.Head == old[0] })
		if i < 0 {
			continue
		}
		blk := &draft.Block{Head: old[1], From: b.Blocks[i].From, Lines: slices.Clone(b.Blocks[i].Lines)}
		for j := range blk.Lines {
			blk.Lines[j].Items = slices.Clone(blk.Lines[j].Items)
		}
		b.Blocks = append(b.Blocks, blk)
		b.atPort(blk, port)
	}
}

// atPort completes the backends of a pool whose clients use that port; "" if there are no clients.
func (b *builder) atPort(pool *draft.Block, port string) {
	client, _ := strconv.Atoi(port)
	complete := func(x draft.ListItem) (value, why string) {
		m := withOffset().FindStringSubmatch(x.Value)
		if m == nil {
			return x.Value, ""
		}
		offset, _ := strconv.Atoi(m[2]) // cannot fail: cutOffset has parsed it
		switch to := client + offset; {
		case port == "":
			return "", "it has no port, and HAProxy takes the one that clients use: no frontend leads here"
		case to < 1 || to > 65535:
			return "", fmt.Sprintf("clients use port %d, and there is no port %d", client, to)
		default:
			return m[1] + strconv.Itoa(to) + m[3], ""
		}
	}
	for i := range pool.Lines {
		l := &pool.Lines[i]
		if l.Key != "backends" {
			continue
		}
		var kept []draft.ListItem
		for _, x := range l.Items {
			if value, why := complete(x); why == "" {
				kept = append(kept, draft.ListItem{Value: value, From: x.From})
			} else {
				b.Record(x.From, report.Left, why)
			}
		}
		l.Items = kept
	}
	pool.Lines = slices.DeleteFunc(pool.Lines, func(l draft.Line) bool { return l.Key == "backends" && len(l.Items) == 0 })
}
