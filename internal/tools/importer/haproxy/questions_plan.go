package haproxy

import (
	"encoding/binary"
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

// TestPlan says how to ask a file of HAProxy what it does. It is made of the file's lines, whatever the import makes of them.
type TestPlan struct {
	Requests []TestRequest
	Servers  map[netip.AddrPort]*TestServer
	Sockets  []Socket
	Sections map[string]TestSection // those with servers
	Names    map[string]netip.Addr  // made-up addresses for the host names in the file

	NamePorts       []uint16          // at which name servers are asked
	Authorities     map[string]string // the path of each ca-file, by its name in the file
	RequestHeaders  [][2]string       // headers that lines change, each with a value that they apply to
	ResponseHeaders [][2]string
	Cookies         []string // the names of sticky cookies
	NotAsked        []string // what the file does that no request shows
}

// TestServer is what a mock needs to play a server, and to pass its checks.
type TestServer struct {
	Sections           []string // that send it requests; none for a port that is only checked
	Check              string   // the option that selects its check
	Sends              bool     // the check sends something
	Greets             bool     // the check begins by waiting for a text
	AsksForCertificate bool
	Backup             bool
	Status             int      // that the check expects; 0: any
	Expected           []string // texts that the check expects
	Authority          string   // the ca-file by which it is verified
	Names              []string // that its certificate needs
	HasAllHosts        bool     // it needs a certificate for the host of each request
}

// TestSection describes a section with servers.
type TestSection struct {
	Used         bool // a frontend leads to it
	Hashes       bool // it chooses a server by a hash or a table
	BySource     bool // it does so by the client's address
	Checked      bool
	CheckSpeaks  bool // the check expects a response, so a mock can fail it and still serve
	Backups      bool
	ForwardProxy bool
	Servers      int
	FailTime     time.Duration // the longest time for which a server that fails its checks stays in use
}

// Socket is a server with a Unix socket.
type Socket struct {
	Old, New string // its path in the file, and in Tandem's configuration
	*TestServer
}

// PlanTests creates questions for haproxy.cfg files. For each bind there is one that matches no rule, one for each host,
// path, method, header and address in the lines, and some for pairs of them.
func PlanTests(files []draft.Source, o draft.Options) (TestPlan, error) {
	o.Hash = func(string) (string, error) { return "$2a$10$" + strings.Repeat("x", 53), nil } // real hashes take time
	b := newBuilder(draft.New(o))
	if err := b.haproxy(files); err != nil {
		return TestPlan{}, err
	}
	a := &TestPlan{NamePorts: []uint16{53}, Servers: map[netip.AddrPort]*TestServer{}, Sections: map[string]TestSection{}, Names: map[string]netip.Addr{}, Authorities: map[string]string{}}
	for _, p := range b.proxies {
		for _, d := range p.body {
			a.addLine(b, d)
		}
		if p.from.kind != "frontend" {
			a.addServers(b, p)
		}
		if p.from.kind != "backend" {
			a.addBinds(b, p)
		}
	}
	for _, sec := range b.all {
		for _, d := range sec.body {
			if d.words[0] == "nameserver" && len(d.words) > 2 {
				if at, ok := listenOf(d.words[2]); ok && !slices.Contains(a.NamePorts, at.Port()) {
					a.NamePorts = append(a.NamePorts, at.Port())
				}
			}
			if sec.kind == "peers" && len(d.words) > 2 && (d.words[0] == "peer" || d.words[0] == "server") {
				a.addressOf(d.words[2]) // HAProxy does not start unless the name has an address
			}
			if d.wrong != "" {
				a.skip(d, "its words are not known")
			} else if sec.kind == "global" && strings.HasPrefix(strings.Join(d.words, " "), "stats socket") {
				a.skip(d, "the runtime socket")
			}
		}
	}
	return *a, nil
}

// BeginsSection reports whether a word begins a section of haproxy.cfg.
func BeginsSection(word string) bool { return slices.Contains(sectionKinds, word) }

// skip records that a line is not asked about.
func (a *TestPlan) skip(d directive, what string) {
	if s := fmt.Sprintf("%s:%d: %s", report.Printable(d.File), d.Line, what); !slices.Contains(a.NotAsked, s) {
		a.NotAsked = append(a.NotAsked, s)
	}
}

// addLine records the headers, cookies and authorities that a line names.
func (a *TestPlan) addLine(b *builder, d directive) {
	w := d.words
	if name := optionOf(w, "ca-file"); name != "" {
		a.Authorities[name] = b.file("ca-base", name, d.Position)
	}
	switch {
	case w[0] == "cookie" && len(w) > 1:
		a.Cookies = append(a.Cookies, w[1])
	case strings.Contains(d.Text, "track-sc"):
		a.skip(d, "limits that take many requests to reach")
	case len(w) > 2 && (strings.HasSuffix(w[1], "-header") || w[1] == "replace-value"):
		h := [2]string{w[2], "own"}
		if strings.HasPrefix(w[1], "replace-") && len(w) > 3 && lazyregexp.Example(w[3]) != "" {
			h[1] = lazyregexp.Example(w[3])
		}
		list := &a.ResponseHeaders
		if w[0] == "http-request" {
			list = &a.RequestHeaders
		}
		if !slices.Contains(*list, h) {
			*list = append(*list, h)
		}
	}
}

// addServers records the servers of a section.
func (a *TestPlan) addServers(b *builder, p *proxy) {
	section := TestSection{Used: b.anywhere || b.reached[p.from.name] || len(p.binds()) > 0, ForwardProxy: p.isForwardProxy()}
	section.CheckSpeaks = !slices.Contains([]string{"", "ssl-hello-chk", "external-check", "tcp-check"}, p.check) || len(p.steps) > 0
	var defaults []string
	for _, d := range p.body {
		w := d.words
		switch {
		case w[0] == "default-server":
			defaults = append(defaults, w[1:]...)
		case w[0] == "balance" && len(w) > 1:
			section.Hashes = section.Hashes || !slices.Contains([]string{"roundrobin", "static-rr", "leastconn", "first"}, w[1])
			section.BySource = w[1] == "source" || slices.ContainsFunc(p.body, byAddress)
		case w[0] == "stick":
			section.Hashes, section.BySource = true, section.BySource || byAddress(d)
		case w[0] == "server-template" && len(w) > 3:
			w = w[1:]
			fallthrough
		case w[0] == "server" && len(w) > 2:
			options := slices.Concat(w[3:], defaults) // optionOf finds the first
			checked := isOn(slices.Concat(defaults, w[3:]), "check")
			section.Checked, section.Servers = section.Checked || checked, section.Servers+1
			section.Backups = section.Backups || slices.Contains(options, "backup")
			if checked {
				section.FailTime = max(section.FailTime, failTime(options))
			}
			if !a.addServer(b, p, w[2], options, checked) {
				a.skip(d, "no mock can play this server")
			}
		}
	}
	if section.Servers > 0 {
		a.Sections[p.from.name] = section
	}
}

// failTime returns how long HAProxy takes at most to take out a server with these options.
func failTime(options []string) time.Duration {
	interval, ok := parseDuration(optionOf(options, "inter"))
	if !ok {
		interval = 2 * time.Second
	}
	fall, err := strconv.ParseUint(optionOf(options, "fall"), 10, 16)
	if err != nil {
		fall = 3
	}
	return time.Duration(fall) * min(interval, time.Hour)
}

// addServer records one server, and the port at which it is checked.
func (a *TestPlan) addServer(b *builder, p *proxy, server string, options []string, checked bool) (ok bool) {
	server = strings.TrimPrefix(strings.TrimPrefix(server, "ipv4@"), "ipv6@")
	host, _, _ := cutPort(server)
	describe := func(s *TestServer, serves, checks bool) {
		if serves && !slices.Contains(s.Sections, p.from.name) {
			s.Sections = append(s.Sections, p.from.name)
		}
		if name := optionOf(options, "ca-file"); name != "" {
			s.Authority = name
		}
		s.AsksForCertificate = s.AsksForCertificate || slices.Contains(options, "crt")
		s.HasAllHosts = s.HasAllHosts || hostSample.MatchString(optionOf(options, "sni"))
		sni := strings.TrimSuffix(strings.TrimPrefix(optionOf(options, "sni"), "str("), ")")
		s.Names = append(s.Names, host, sni, optionOf(options, "verifyhost"), optionOf(options, "check-sni"), optionOf(p.connectStep, "sni"))
		s.Backup = s.Backup || slices.Contains(options, "backup")
		if checks {
			s.expect(p, options)
		}
	}
	if path := b.socketOf(server); path != "" {
		i := slices.IndexFunc(a.Sockets, func(s Socket) bool { return s.New == path })
		if i < 0 {
			i, a.Sockets = len(a.Sockets), append(a.Sockets, Socket{strings.TrimPrefix(server, "unix@"), path, new(TestServer)})
		}
		describe(a.Sockets[i].TestServer, true, checked)
		return true
	}
	mock := func(at netip.AddrPort) *TestServer {
		if b.listensOn(at) {
			return new(TestServer) // a frontend of the same file
		}
		if a.Servers[at] == nil {
			a.Servers[at] = new(TestServer)
		}
		return a.Servers[at]
	}
	for _, server := range b.anyPort(server) {
		at, known := a.addressOf(server)
		if !known {
			continue
		}
		ok = true
		ports := p.checkPorts(options)
		describe(mock(at), true, checked && len(ports) == 0)
		for _, port := range ports {
			describe(mock(netip.AddrPortFrom(at.Addr(), port)), false, checked)
		}
	}
	return ok
}

// listensOn reports whether a frontend gets the connections to an address.
func (b *builder) listensOn(at netip.AddrPort) bool {
	return slices.ContainsFunc(b.listens(), func(l netip.AddrPort) bool {
		return l == at || l.Port() == at.Port() && l.Addr().IsUnspecified() && at.Addr().IsLoopback() && l.Addr().Is4() == at.Addr().Is4()
	})
}

// expect records what the check of a section expects.
func (s *TestServer) expect(p *proxy, options []string) {
	if p.check != "" {
		s.Check = p.check
	}
	sends := !slices.Contains([]string{"", "tcp-check", "external-check", "mysql-check"}, p.check)
	defer func() { s.Sends = s.Sends || sends || p.checkLink(options).tls }()
	for _, d := range p.body {
		w := d.words
		if w[0] == "tcp-check" && len(w) > 1 && p.check == "tcp-check" {
			sends = sends || strings.HasPrefix(w[1], "send")
			s.Greets = s.Greets || w[1] == "expect" && !sends
		}
		if len(w) < 4 || w[0] != "http-check" && w[0] != "tcp-check" || w[1] != "expect" || slices.Contains(w, "!") {
			continue
		}
		switch value := last(w); w[len(w)-2] {
		case "status":
			s.Status, _ = strconv.Atoi(value[:min(3, len(value))]) // 0 is as good as any
		case "rstatus":
			if all := statusesOf(value); len(all) > 0 {
				s.Status = all[0][0]
			}
		case "string":
			s.Expected = append(s.Expected, value)
		case "rstring":
			s.Expected = append(s.Expected, lazyregexp.Example(value))
		}
	}
}

// firstNamed is the first address for names: 198.18.64.1.
const firstNamed uint32 = 198<<24 | 18<<16 | 64<<8 | 1

// addressOf returns the address that stands for HOST:PORT in the file.
func (a *TestPlan) addressOf(server string) (netip.AddrPort, bool) {
	if at, ok := listenOf(server); ok {
		return at, true
	}
	host, port, ok := strings.Cut(server, ":")
	n, err := strconv.ParseUint(port, 10, 16)
	if !ok || err != nil || strings.ContainsAny(host, "/@*") {
		return netip.AddrPort{}, false
	}
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	addr, known := a.Names[host]
	if !known {
		addr, _ = netip.AddrFromSlice(binary.BigEndian.AppendUint32(nil, firstNamed+uint32(len(a.Names))))
		a.Names[host] = addr
	}
	return netip.AddrPortFrom(addr, uint16(n)), true
}

// anyPort returns a server without a port once for each port that clients may use. It returns other servers unchanged.
func (b *builder) anyPort(server string) (all []string) {
	host, offset, relative := cutOffset(server)
	if !relative || host == "" {
		return []string{server}
	}
	if host == "0.0.0.0" || strings.HasPrefix(host, "_") { // the request or a name server says where it is
		return nil
	}
	for _, at := range b.listens() {
		if port := int(at.Port()) + offset; port > 0 && port < 1<<16 {
			all = append(all, phrase.Either(strings.Contains(host, ":"), "["+host+"]", host)+":"+strconv.Itoa(port))
		}
	}
	return all
}

// checkPorts returns the ports other than its own on which a server with these options is checked.
func (p *proxy) checkPorts(options []string) (ports []uint16) {
	add := func(words []string) {
		if n, err := strconv.ParseUint(optionOf(words, "port"), 10, 16); err == nil && n > 0 {
			ports = append(ports, uint16(n))
		}
	}
	for _, d := range p.body {
		if d.words[0] == "tcp-check" || d.words[0] == "http-check" {
			add(d.words)
		}
	}
	if len(ports) == 0 {
		add(options)
	}
	return ports
}

// addBinds adds the questions for each address of a section.
func (a *TestPlan) addBinds(b *builder, p *proxy) {
	for _, d := range p.binds() {
		base := unmatchedValue
		base.Bind = TestBind{File: d.File, Line: d.Line, TCP: p.tcp, Guarded: b.guarded[p], Forwarded: slices.ContainsFunc(append(b.backendsOf(p), p), (*proxy).sendsForwarded)}
		base.Bind.Covers = p.coversPaths
		base.Bind.Limited = slices.ContainsFunc(p.body, func(d directive) bool { return strings.Contains(d.Text, "track-sc") })
		base.Bind.Compresses = slices.ContainsFunc(append(b.backendsOf(p), p), func(p *proxy) bool { _, is := p.find("compression"); return is })
		if verify := optionOf(d.words, "verify"); verify == "required" || verify == "optional" {
			base.Bind.Authority = optionOf(d.words, "ca-file")
		}
		base.TLS, base.Proxy = slices.Contains(d.words, "ssl") || p.routesBySNI(), slices.Contains(d.words, "accept-proxy")
		for _, addr := range eachPort(strings.Split(d.words[1], ",")) {
			at, ok := a.addressOf(addr)
			if !ok {
				a.skip(d, "a bind that is not for TCP, or has too many ports")
				continue
			}
			all := []netip.AddrPort{at}
			if at.Addr() == netip.IPv6Unspecified() { // it may be for IPv4, too
				all = append(all, netip.AddrPortFrom(netip.IPv4Unspecified(), at.Port()))
			}
			for i, at := range all {
				if i == 0 || !slices.Contains(b.listens(), at) {
					a.addVariations(b, p, d, base.At(at))
				}
			}
		}
	}
}

func (a *TestPlan) addVariations(b *builder, p *proxy, bind directive, base TestRequest) {
	all := b.variations(p, base)
	if a.Requests = append(a.Requests, all...); len(all) >= maxTestRequests {
		a.skip(bind, fmt.Sprintf("more than %d combinations of its conditions", maxTestRequests))
	}
}

// routesBySNI reports whether connections are distributed by the contents of their TLS ClientHello.
func (p *proxy) routesBySNI() bool {
	return p.tcp && slices.ContainsFunc(p.body, func(d directive) bool { return strings.Contains(d.Text, "ssl_sni") })
}
