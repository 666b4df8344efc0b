package keepalived

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// schedulers are the policies of IPVS that have a counterpart.
var schedulers = map[string]string{"rr": "roundrobin", "wrr": "roundrobin", "lc": "leastconn", "wlc": "leastconn", "sh": "hash", "mh": "hash"}

// service returns the address and the protocol of a virtual_server. ok is false if no frontend can take its place.
func service(vs *statement) (at netip.AddrPort, protocol string, ok bool) {
	addr, err := netip.ParseAddr(vs.arg(1))
	port, perr := strconv.ParseUint(vs.arg(2), 10, 16)
	protocol = strings.ToLower(cmp.Or(vs.child("protocol").arg(1), "udp")) // the kernel's default is UDP
	return netip.AddrPortFrom(addr, uint16(port)), protocol, err == nil && perr == nil && port != 0 && (protocol == "tcp" || protocol == "udp")
}

// method returns how packets reach a server of a virtual_server: NAT, DR or TUN.
func method(s, vs *statement) string {
	return cmp.Or(find([]*statement{s, vs}, "lb_kind", "lvs_method").arg(1), "NAT")
}

// kernelModes are the modes that take the place of IPVS's methods.
var kernelModes = map[string]string{"DR": "forward", "NAT": "nat"}

// kernelMode returns the mode by which the kernel can reach all servers of a virtual_server, or "". It also returns
// these servers with their weights, sorted.
func kernelMode(vs *statement) (mode string, servers []string) {
	for _, c := range vs.body {
		kind := method(c, vs)
		switch c.words[0] {
		case "sorry_server":
			kind = cmp.Or(vs.child("sorry_server_lvs_method").arg(1), kind)
		case "real_server":
		default:
			continue
		}
		if kernelModes[kind] == "" || mode != "" && mode != kernelModes[kind] {
			return "", nil
		}
		addr, _ := serverAddr(c, vs)
		mode, servers = kernelModes[kind], append(servers, fmt.Sprint(kind, c.words[0], addr, c.child("weight").arg(1)))
	}
	slices.Sort(servers)
	return mode, servers
}

// frontendMode returns the mode by which the kernel carries a virtual_server, or says why the proxy must.
func frontendMode(vs *statement, all []*statement, vips []netip.Addr) (mode, whyProxied string) {
	at, _, _ := service(vs)
	mode, servers := kernelMode(vs)
	switch {
	case mode == "":
		return "", `the kernel does not tunnel, and reaches all servers of a frontend in one way: as with lb_kind DR (mode = "forward") or NAT (mode = "nat")`
	case !slices.Contains(vips, at.Addr()):
		return "", "mode = " + draft.Quote(mode) + " is only for VIPs, and no instance of this file has this address"
	case mode == "nat" && servedByBalancer(vs, all):
		return "", `mode = "nat" needs servers on other hosts, and one of these is a balancer`
	}
	for _, other := range all {
		if same, _, ok := service(other); ok && other != vs && other.words[0] == "virtual_server" && same == at {
			if _, theirs := kernelMode(other); !slices.Equal(theirs, servers) {
				return "", "mode = " + draft.Quote(mode) + " has one pool for the TCP and the UDP of a port, and they have different servers here"
			}
		}
	}
	return mode, ""
}

// servedByBalancer reports whether the file shows that a server runs on one of the balancers.
func servedByBalancer(vs *statement, all []*statement) bool {
	var balancers []string
	for _, s := range all {
		if s.words[0] == "vrrp_instance" {
			balancers = append(balancers, s.child("unicast_src_ip").arg(1))
			for _, peer := range s.child("unicast_peer").lines() {
				balancers = append(balancers, peer.words[0])
			}
		}
	}
	return slices.ContainsFunc(vs.body, func(c *statement) bool {
		addr, ok := serverAddr(c, vs)
		return ok && (c.words[0] == "real_server" || c.words[0] == "sorry_server") && (addr.Addr().IsLoopback() || slices.Contains(balancers, c.arg(1)))
	})
}

// virtualServer imports a virtual_server as a frontend and its pool. all are the statements of the file.
func (k *keepalivedImport) virtualServer(s *statement, all []*statement) {
	at, protocol, ok := service(s)
	switch {
	case !ok:
		k.skip(s, "a frontend is an address and a port of TCP or UDP")
		return
	case s.child("real_server") == nil:
		k.skipNeedless(s, "it has no real_server, and keepalived ignores it")
		return
	case k.forwarded[at]:
		k.skip(s, "an earlier virtual_server has the same servers: its frontend forwards both TCP and UDP, by its checks")
		return
	}
	mode, proxied := frontendMode(s, all, k.vips)
	k.forwarded[at] = proxied == ""
	name := draft.Label(fmt.Sprintf("%s-%d%s", strings.ReplaceAll(at.Addr().String(), ":", "-"), at.Port(), phrase.Either(protocol == "udp", "-udp", "")))
	f := k.Add("[[frontend]]", s.Position)
	f.SetRequired("listen", draft.Quote(at.String()), s.Position)
	f.SetRequired("pool", draft.Quote(name), s.Position)
	f.SetRequired("mode", draft.Quote(cmp.Or(mode, protocol)), s.Position)
	if mode != "" {
		k.confineKernelService(s, all, f, mode)
	}
	if mode == "nat" {
		f.SetRequired("nat_source", draft.Quote("client"), s.Position)
	}
	if protocol == "udp" || f.Value("protocol") == draft.Quote("both") {
		f.Set("idle_timeout", draft.Quote("5m"), s.Position) // as IPVS remembers datagrams
	}
	pool := k.Table(draft.PoolHead(name), s.Position)
	note := "the proxy listens there itself, so no other program of this host may have that port; servers see its address and not the client's, since " + proxied
	switch {
	case mode == "nat":
		note = `mode = "nat": servers see the client's address, as before; they must be other hosts, whose gateway is a VIP that moves with this one; ` +
			`without nat_source = "client" they see a VIP, and need no gateway` +
			phrase.Either(find([]*statement{s}, "lb_algo", "lvs_sched") == nil, "; "+hashOf(s, mode)+" chooses the server", "")
	case mode == "forward":
		note = `mode = "forward": servers see the client's address and answer it directly, as before; they must be other hosts on the segment of the VIP's interface; ` +
			"a hash of the client's address and port chooses the server"
	case find([]*statement{s}, "lb_algo", "lvs_sched") == nil:
		pool.Set("policy", draft.Quote(schedulers[algorithm(s)]), s.Position)
	}
	if mode == "nat" && bySource(s) {
		pool.Set("policy", draft.Quote("hash"), s.Position)
	}
	k.Record(s.Position, report.Changed, note+
		phrase.Either(s.child("protocol") == nil, "; without a protocol it is UDP, as in keepalived", "")+
		phrase.Either(s.child("delay_loop") == nil, "; without a delay_loop they are checked once a second, and not once a minute", "")+
		phrase.Either(len(k.vips) > 0, "; a balancer that sees fewer of them up than its peer hands the VIPs over", ""))
	for _, c := range s.body {
		switch word := c.words[0]; {
		case (word == "lb_algo" || word == "lvs_sched") && proxied == "":
			k.Record(c.Position, report.Changed, hashOf(s, mode)+" chooses the server"+phrase.Either(usesWeights(s), ", by weight", ""))
		case word == "lb_algo" || word == "lvs_sched":
			k.scheduler(c, pool)
		case word == "lb_kind" || word == "lvs_method":
			k.forwarding(c, mode)
		case word == "real_server":
			k.realServer(c, s, pool, mode)
		case word == "sorry_server":
			k.sorryServer(c, s, pool)
		case word == "delay_loop":
			k.checkTime(c, "check.interval", pool)
		case word == "persistence_timeout" && len(c.words) > 1 && !persists(c.arg(1)):
			k.Record(c.Position, report.Taken, "keepalived ignores this value: clients have no fixed server")
		case word == "persistence_timeout" && mode == "forward":
			k.skip(c, `a client's connections may reach different servers: if that matters more than its address, write mode = "`+protocol+`" and policy = "hash"`)
		case word == "persistence_timeout":
			pool.Set("policy", draft.Quote("hash"), c.Position)
			k.Record(c.Position, report.Changed, `policy = "hash": a client's address has its backend as long as that is up`)
		case inherited[word] || word == "protocol":
			k.Record(c.Position, report.Taken, phrase.Either(word == "protocol", "", "applied to its checks"))
		default:
			k.skip(c, cmp.Or(virtualServerSkipReasons[word], "Tandem has no equivalent"))
		}
	}
	draft.SetDefaultWeight(pool, s.Position)
}

// bySource reports whether a virtual_server keeps a client's address at one server.
func bySource(vs *statement) bool {
	p := vs.child("persistence_timeout")
	return schedulers[algorithm(vs)] == "hash" || p != nil && (len(p.words) == 1 || persists(p.arg(1)))
}

// hashOf says what chooses the server in one of the kernel's modes.
func hashOf(vs *statement, mode string) string {
	return "a hash of the client's address" + phrase.Either(mode == "nat" && bySource(vs), "", " and port")
}

// forwarding reports a line that says how packets reach the servers. mode is "" if the proxy carries them.
func (b *builder) forwarding(s *statement, mode string) {
	if mode != "" {
		b.Record(s.Position, report.Taken, "mode = "+draft.Quote(mode))
		return
	}
	b.skip(s, "the proxy connects to the servers from its own address: send_proxy in the pool tells them the client's, if they understand the PROXY protocol")
}

// virtualServerSkipReasons contains the reasons why lines of a virtual_server are left out.
var virtualServerSkipReasons = map[string]string{
	"delay_before_retry": retriesCome, "warmup": "checks begin at once, and jitter keeps them apart",
	"quorum":    "a pool serves while one backend is up: panic_threshold sets what happens when too few are up",
	"quorum_up": "write a [[hook]] for pool-minimum-met, and min_backends into the pool", "quorum_down": "write a [[hook]] for pool-below-minimum, and min_backends into the pool",
	"notify_up": "write a [[hook]] for backend-up", "notify_down": "write a [[hook]] for backend-down",
	"uthreshold": "write maxconn=N after the backend's address: more connections wait",
}

// persists reports whether keepalived accepts a persistence_timeout.
func persists(seconds string) bool {
	n, err := strconv.Atoi(seconds)
	return err == nil && n > 0
}

func (b *builder) scheduler(s *statement, pool *draft.Block) {
	if p := schedulers[s.arg(1)]; p != "" {
		if pool.Value("policy") == "" { // persistence_timeout may have set it
			pool.Set("policy", draft.Quote(p), s.Position)
		}
		b.Record(s.Position, report.Taken, "policy")
		return
	}
	b.Record(s.Position, report.Changed, "the policies are roundrobin, leastconn, random and hash; roundrobin replaces "+s.arg(1))
}

// realServer imports a real_server, which inherits settings from its virtual_server.
func (b *builder) realServer(s, vs *statement, pool *draft.Block, mode string) {
	addr, ok := serverAddr(s, vs)
	if !ok {
		b.skip(s, "a backend is an address and a port")
		return
	}
	s.body = slices.DeleteFunc(s.body, func(c *statement) bool {
		named := func(url *statement) bool { return url.words[0] == "url" && url.child("path").arg(1) != "" }
		ignored := isHTTPChecker(c) && !slices.ContainsFunc(c.body, named)
		if ignored {
			b.skipNeedless(c, "it names no path, and keepalived ignores it")
		}
		return ignored
	})
	has := func(is func(word string) bool) bool {
		return slices.ContainsFunc(s.body, func(c *statement) bool { return is(c.words[0]) })
	}
	became, note := report.Taken, "backend"
	if port := checkedPort(s, addr); port != "" {
		became, note = report.Changed, "backend; DR and TUN do not change the port of packets, so "+port+" is only for its check"
	}
	byProgram := checkedByPrograms(vs)
	isCheck := func(word string) bool { return checkers[word] || byProgram && word == "MISC_CHECK" }
	switch words := weightIn(s, vs); {
	case has(isCheck):
		draft.AddBackend(pool, addr, words, s.Position)
		b.Record(s.Position, became, note)
	case !has(otherCheck):
		draft.AddBackend(pool, addr, words+" nocheck", s.Position)
		b.Record(s.Position, became, note+"; it is not checked, as before")
	case strings.EqualFold(vs.child("protocol").arg(1), "tcp"):
		draft.AddBackend(pool, addr, words, s.Position)
		b.Record(s.Position, report.Changed, note+"; it is up while its pool's check succeeds, which connects to it unless another server defines a more specific check")
	default: // a server for datagrams may not accept connections
		draft.AddBackend(pool, addr, words+" nocheck", s.Position)
		b.Record(s.Position, report.Changed, note+"; it is not checked: if it has a port for TCP or HTTP, write that into check.port and remove nocheck")
	}
	checked := false
	for _, c := range s.body {
		switch word := c.words[0]; {
		case word == "weight" && c.arg(1) == "1", inherited[word]:
			b.Record(c.Position, report.Taken, phrase.Either(word == "weight", "", "applied to its checks"))
		case word == "weight":
			b.Record(c.Position, report.Taken, phrase.Either(usesWeights(vs), "", "lb_algo "+algorithm(vs)+" ignores it, unless it is 0"))
		case isCheck(word) && checked:
			b.skip(c, "a backend has only one check: let one path of the app report its overall health")
		case isCheck(word):
			checked = true
			b.checker(c, []*statement{c, s, vs}, pool, addr)
		case word == "lb_kind" || word == "lvs_method":
			b.forwarding(c, mode)
		case word == "MISC_CHECK":
			b.skip(c, "a pool has one kind of check: it runs programs only if each of its servers with a check has a misc_path, and no other check")
		case word == "notify_down" && c.arg(1) != "":
			_, program, _ := b.programOf(c.words[1:])
			b.skip(c, b.withChanges(c.Position, virtualServerSkipReasons[word], c.arg(1)+"\n"+program))
		case otherCheck(word):
			b.skip(c, "there is no such check: check.command of the pool can run a program, which finds the server in TANDEM_BACKEND_HOST and TANDEM_BACKEND_PORT")
		case virtualServerSkipReasons[word] != "":
			b.skip(c, virtualServerSkipReasons[word])
		default:
			b.skip(c, "Tandem has no equivalent")
		}
	}
}

// otherCheck reports whether a word begins a check without a counterpart.
func otherCheck(word string) bool { return strings.HasSuffix(word, "_CHECK") && !checkers[word] }

// algorithm returns how a virtual_server chooses a server.
func algorithm(vs *statement) string {
	return cmp.Or(find([]*statement{vs}, "lb_algo", "lvs_sched").arg(1), "wlc")
}

// usesWeights reports whether servers with a higher weight get more. Otherwise only the weight 0 has a meaning.
func usesWeights(vs *statement) bool { return algorithm(vs) != "rr" && algorithm(vs) != "lc" }

// weightIn returns a server's weight for the text after its address; "" if all servers have the same weight. If there
// are weights above 256, all are scaled down.
func weightIn(s, vs *statement) string {
	highest := 65535
	if !usesWeights(vs) {
		highest = 1
	}
	of := func(s *statement) int {
		n := 1
		if w := s.child("weight"); w != nil {
			n, _ = strconv.Atoi(w.arg(1)) // a text that is not a number counts as 0, as in keepalived
		}
		return min(max(n, 0), highest)
	}
	if vs.weights == nil {
		for _, c := range vs.body {
			if c.words[0] == "real_server" {
				vs.weights = append(vs.weights, of(c))
			}
		}
		vs.weights = slices.Compact(slices.Sorted(slices.Values(vs.weights)))
	}
	maximum, alike := 0, true
	if n := len(vs.weights); n > 0 {
		maximum, alike = vs.weights[n-1], n == 1 && vs.weights[0] == of(s)
	}
	n := of(s)
	if maximum > 256 && n > 0 {
		n = max(1, (n*256+maximum/2)/maximum)
	}
	return phrase.Either(alike && n > 0, "", " weight="+strconv.Itoa(n))
}

// serverAddr parses an address and a port. The default port is that of the virtual_server, which DR and TUN cannot
// change.
func serverAddr(s, vs *statement) (netip.AddrPort, bool) {
	text := s.arg(2)
	if kind := method(s, vs); text == "" || text == "0" || kind == "DR" || kind == "TUN" {
		text = vs.arg(2)
	}
	addr, err := netip.ParseAddr(s.arg(1))
	port, perr := strconv.ParseUint(text, 10, 16)
	return netip.AddrPortFrom(addr, uint16(port)), err == nil && perr == nil && port != 0
}

// checkedPort returns the port of a real_server if it is only for checks; else "".
func checkedPort(s *statement, addr netip.AddrPort) string {
	if p := s.arg(2); p != "" && p != "0" && p != strconv.Itoa(int(addr.Port())) {
		return p
	}
	return ""
}

// sorryServer imports the server that is used when no real server is up. It becomes a backup.
func (b *builder) sorryServer(s, vs *statement, pool *draft.Block) {
	addr, ok := serverAddr(s, vs)
	if !ok {
		b.skip(s, "a backend is an address and a port")
		return
	}
	for _, c := range vs.body {
		if a, ok := serverAddr(c, vs); ok && c.words[0] == "real_server" && a == addr {
			b.skip(s, "it is a real_server, too: a backup gets no traffic while others are up")
			return
		}
	}
	draft.AddBackend(pool, addr, " backup nocheck", s.Position)
	setSorryFailback(s, vs, pool)
	b.Record(s.Position, report.Taken, "a backup: it gets requests while no other backend is up")
}

// checkers are keepalived's checkers that can become a pool's check.
var checkers = map[string]bool{"HTTP_GET": true, "SSL_GET": true, "TCP_CHECK": true, "DNS_CHECK": true}

// inherited are statements of a virtual_server or real_server that apply to the checks in it.
var inherited = map[string]bool{"connect_timeout": true, "retry": true, "nb_get_retry": true, "virtualhost": true, "alpha": true}

const (
	retriesCome = "retries come one check.interval after the other"
	checkedOnce = "the backends of a pool are checked alike, as the first one is"
)

// checker converts one of the checkers, or MISC_CHECK, into a check. levels are the checker, its real_server and its
// virtual_server. A setting missing in one is taken from the next. The first checker of a virtual_server becomes the
// pool's check.
func (b *builder) checker(s *statement, levels []*statement, pool *draft.Block, addr netip.AddrPort) {
	check := &draft.Block{Head: pool.Head, From: s.Position}
	b.Record(s.Position, report.Taken, "one success brings the backend up")
	if find(levels, "retry", "nb_get_retry").arg(1) != "0" {
		b.AddDifference(s.Position, retriesCome)
	}
	if isHTTPChecker(s) && s.child("http_protocol") == nil {
		b.AddDifference(s.Position, "it asks with HTTP/1.1 instead of 1.0")
	}
	check.Set("check.rise", "1", s.Position)
	if port := checkedPort(levels[1], addr); port != "" && s.words[0] != "MISC_CHECK" {
		check.Set("check.port", draft.Number(port), levels[1].Position)
	}
	b.checkLines(s, check, addr)
	if isHTTPChecker(s) {
		b.url(s, levels, check)
	}
	if s.words[0] == "SSL_GET" {
		check.Set("check.tls", "true", s.Position)
		check.Set("check.verify", "false", s.Position)
	}
	retry, word := find(levels, "retry", "nb_get_retry"), cmp.Or(defaultRetries[s.words[0]], "1")
	at := s.Position
	if retry != nil {
		word, at = retry.arg(1), retry.Position
	}
	if n, err := strconv.Atoi(word); err == nil && n >= 0 && n < 100 {
		check.Set("check.fall", strconv.Itoa(n+1), at)
	}
	check.Set("check.timeout", draft.Quote("5s"), s.Position) // the default
	if t := find(levels, "connect_timeout"); t != nil && seconds().MatchString(t.arg(1)) {
		check.Set("check.timeout", draft.Quote(t.arg(1)+"s"), t.Position)
	}
	switch s.words[0] {
	case "DNS_CHECK":
		b.dnsCheck(s, check)
	case "MISC_CHECK":
		b.miscCheck(s, levels, check)
	}
	if !slices.ContainsFunc(pool.Lines, func(l draft.Line) bool { return strings.HasPrefix(l.Key, "check.") && l.Key != "check.interval" }) {
		interval := slices.ContainsFunc(check.Lines, func(l draft.Line) bool { return l.Key == "check.interval" })
		if interval {
			pool.Lines = slices.DeleteFunc(pool.Lines, func(l draft.Line) bool { return l.Key == "check.interval" })
		}
		pool.Lines = append(pool.Lines, check.Lines...)
		return
	}
	if !sameCheck(pool, check) {
		b.skip(s, checkedOnce)
	}
}

// sameCheck reports whether a check is the same as the pool's.
func sameCheck(pool, check *draft.Block) bool {
	n := 0
	for _, l := range pool.Lines {
		if strings.HasPrefix(l.Key, "check.") && l.Key != "check.interval" {
			n++
		}
	}
	for _, l := range check.Lines {
		is := func(o draft.Line) bool { return o.Key == l.Key && o.Value == l.Value }
		if n--; !slices.ContainsFunc(pool.Lines, is) {
			return false
		}
		if l.Key == "check.interval" {
			n++
		}
	}
	return n == 0
}

// find returns the statement with one of these words from the first level that has one.
func find(levels []*statement, words ...string) *statement {
	for _, l := range levels {
		for _, w := range words {
			if c := l.child(w); c != nil {
				return c
			}
		}
	}
	return nil
}

// checkLines parses the settings that all checkers have.
func (b *builder) checkLines(s *statement, check *draft.Block, addr netip.AddrPort) {
	for _, c := range s.body {
		switch word, v := c.words[0], c.arg(1); word {
		case "connect_port":
			b.Record(c.Position, report.Taken, "check.port")
			check.Lines = slices.DeleteFunc(check.Lines, func(l draft.Line) bool { return l.Key == "check.port" })
			if v != strconv.Itoa(int(addr.Port())) {
				check.Set("check.port", draft.Number(v), c.Position)
			}
		case "connect_ip":
			if a, err := netip.ParseAddr(v); err != nil || a != addr.Addr() {
				b.Record(c.Position, report.Left, "a check connects to the backend's own address")
			} else {
				b.Record(c.Position, report.Taken, "")
			}
		case "connect_timeout":
			b.Record(c.Position, report.Taken, "check.timeout")
		case "retry", "nb_get_retry":
			b.Record(c.Position, report.Changed, "check.fall: the first failure and its retries; "+retriesCome)
		case "delay_loop":
			b.checkTime(c, "check.interval", check)
		case "delay_before_retry":
			b.Record(c.Position, report.Left, retriesCome)
		case "warmup":
			b.Record(c.Position, report.Left, virtualServerSkipReasons[word])
		case "alpha", "fast_recovery":
			b.Record(c.Position, report.Taken, "this is always the case")
		case "url", "virtualhost", "enable_sni", "http_protocol":
			if !isHTTPChecker(s) {
				b.skip(c, "this check sends no HTTP request")
			}
		default:
			if !slices.Contains(ownLines[s.words[0]], word) {
				b.skip(c, "Tandem has no equivalent")
			}
		}
	}
}

// checkTime takes over a time in seconds.
func (b *builder) checkTime(s *statement, key string, block *draft.Block) {
	n, err := strconv.ParseFloat(s.arg(1), 64)
	if err != nil || n <= 0 || n >= 1e6 {
		b.skip(s, "it is not a number of seconds")
		return
	}
	block.Set(key, draft.Quote(strconv.FormatFloat(n, 'f', -1, 64)+"s"), s.Position)
	b.Record(s.Position, report.Taken, key)
}

// url parses the first url of HTTP_GET or SSL_GET, and the host name for the request.
func (b *builder) url(s *statement, levels []*statement, check *draft.Block) {
	check.Set("check.http", draft.Quote("/"), s.Position)
	check.Set("check.status", draft.Quote("200-299"), s.Position)
	var first *statement
	for _, c := range s.body {
		switch c.words[0] {
		case "url":
			if first != nil {
				b.skip(c, "a check requests only one path: let it report the overall health")
				continue
			}
			first = c
			b.Record(c.Position, report.Taken, "")
			b.urlLines(c, check)
		case "http_protocol":
			b.Record(c.Position, report.Changed, "the check uses HTTP/1.1")
		case "virtualhost":
			b.Record(c.Position, report.Taken, "check.host")
		case "enable_sni":
			b.Record(c.Position, report.Taken, "check.server_name")
		}
	}
	if first != nil {
		levels = append([]*statement{first}, levels...)
	}
	if host := find(levels, "virtualhost"); host != nil && host.arg(1) != "" {
		check.Set("check.host", draft.Quote(host.arg(1)), host.Position)
		if s.words[0] == "SSL_GET" && s.child("enable_sni") != nil {
			check.Set("check.server_name", draft.Quote(host.arg(1)), host.Position)
		}
	}
}

func (b *builder) urlLines(url *statement, check *draft.Block) {
	for _, c := range url.body {
		switch word, v := c.words[0], c.arg(1); {
		case word == "path" && v != "":
			check.Set("check.http", draft.Quote(v), c.Position)
			b.Record(c.Position, report.Taken, "check.http")
		case word == "status_code" && v != "":
			check.Set("check.status", draft.Quote(strings.Join(c.words[1:], ",")), c.Position)
			b.Record(c.Position, report.Taken, "check.status")
		case word == "virtualhost":
			b.Record(c.Position, report.Taken, "check.host")
		case word == "digest":
			b.skip(c, "a check matches text, not a digest: write the expected text into check.expect")
		case word == "regex" && url.child("regex_no_match") == nil && url.child("regex_options") == nil && isRegexp(v):
			check.Set("check.expect_regex", draft.Quote(v), c.Position)
			b.Record(c.Position, report.Taken, "check.expect_regex")
		default:
			b.skip(c, "Tandem has no equivalent")
		}
	}
}

func isRegexp(s string) bool {
	_, err := regexp.Compile(s)
	return err == nil && s != ""
}
