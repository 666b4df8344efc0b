package importer

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"net/netip"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
)

// Question is a request that HAProxy with the old file and Tandem with the new one should answer in the same way.
type Question struct {
	To     netip.AddrPort // an address in a bind line of the file
	TLS    bool
	Proxy  bool // the connection begins with a PROXY header
	From   netip.Addr
	Method string
	Host   string
	Path   string
	Header [2]string // one more header; the zero value is none
}

// Asked contains the questions for a file.
type Asked struct {
	Questions []Question
	Servers   map[netip.AddrPort][]string // the servers in the file, with the sections that name them
	Names     map[string]netip.Addr       // made-up addresses for servers that the file gives by name
	Sockets   []Socket
}

// Socket is a server with a Unix socket.
type Socket struct {
	Old, New string   // its path in the file, and in Tandem's configuration
	Sections []string // sections that name it
}

// addSocket records a server if it has a Unix socket, and says whether it has one.
func (a *Asked) addSocket(b *builder, server, section string) bool {
	path := b.socketOf(server)
	if path == "" {
		return false
	}
	i := slices.IndexFunc(a.Sockets, func(s Socket) bool { return s.New == path })
	if i < 0 {
		i = len(a.Sockets)
		a.Sockets = append(a.Sockets, Socket{Old: strings.TrimPrefix(server, "unix@"), New: path})
	}
	a.Sockets[i].Sections = append(a.Sockets[i].Sections, section)
	return true
}

// firstNamed is the first address for names: 198.18.64.1.
const firstNamed = 198<<24 | 18<<16 | 64<<8 | 1

// addressOf returns the address of the test server that stands for a server in the file.
func (a *Asked) addressOf(server string) (netip.AddrPort, bool) {
	if at, err := netip.ParseAddrPort(server); err == nil {
		return at, true
	}
	host, port, ok := strings.Cut(server, ":")
	n, err := strconv.ParseUint(port, 10, 16)
	if !ok || err != nil || host == "" || strings.ContainsAny(host, "/@*") {
		return netip.AddrPort{}, false
	}
	if host == "localhost" {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), uint16(n)), true
	}
	host = strings.ToLower(host)
	addr, known := a.Names[host]
	if !known {
		addr, _ = netip.AddrFromSlice(binary.BigEndian.AppendUint32(nil, uint32(firstNamed+len(a.Names))))
		a.Names[host] = addr
	}
	return netip.AddrPortFrom(addr, uint16(n)), true
}

// maxQuestions limits the questions for one address.
const maxQuestions = 400

// stranger matches nothing in a file.
var stranger = Question{From: netip.MustParseAddr("198.18.7.7"), Method: "GET", Host: "nobody.invalid", Path: "/nothing/of/that/name"}

// Ask creates questions for haproxy.cfg files. For each bind there is one that matches no rule, one for each host,
// path, method, header and address in the lines, and some for pairs of them.
func Ask(sources []Source, o Options) (a Asked, err error) {
	b := newBuilder(o)
	var files []Source
	for _, s := range sources {
		if s.Data, err = plainText(s.Name, s.Data); err != nil {
			return a, err
		}
		if !isKeepalived(s.Data) {
			files = append(files, s)
		}
	}
	b.haproxy(files)
	a.Servers, a.Names = map[netip.AddrPort][]string{}, map[string]netip.Addr{}
	for _, p := range b.pools {
		for _, d := range p.body {
			var server string
			switch w := d.words; {
			case w[0] == "server" && len(w) > 2:
				server = w[2]
			case w[0] == "server-template" && len(w) > 3:
				server = w[3]
			}
			if a.addSocket(b, server, p.from.name) {
				continue
			}
			for _, server := range b.anyPort(server) {
				at, ok := a.addressOf(server)
				if !ok {
					continue
				}
				for _, port := range append(p.checkPorts(d), at.Port()) {
					if at := netip.AddrPortFrom(at.Addr(), port); !slices.Contains(a.Servers[at], p.from.name) {
						a.Servers[at] = append(a.Servers[at], p.from.name)
					}
				}
			}
		}
	}
	for _, p := range b.proxies {
		if p.from.kind == "backend" {
			continue
		}
		for _, d := range p.binds() {
			for _, addr := range eachPort(strings.Split(d.words[1], ",")) {
				to, ok := listenOf(addr)
				if !ok {
					continue
				}
				if to.Addr().IsUnspecified() {
					to = netip.AddrPortFrom(map[bool]netip.Addr{true: netip.MustParseAddr("198.18.0.1"), false: netip.MustParseAddr("2001:db8::1")}[to.Addr().Is4()], to.Port())
				}
				base := stranger
				if base.To = to; to.Addr().Is6() {
					base.From = netip.MustParseAddr("2001:db8:7::7")
				}
				base.TLS, base.Proxy = slices.Contains(d.words, "ssl") || p.looksAtTLS(), slices.Contains(d.words, "accept-proxy")
				a.Questions = append(a.Questions, b.variations(p, base)...)
			}
		}
	}
	return a, nil
}

// anyPort returns a server without a port once for each port that clients may use. It returns other servers unchanged.
func (b *builder) anyPort(server string) (all []string) {
	host, offset, relative := cutOffset(server)
	if !relative || host == "" {
		return []string{server}
	}
	for _, at := range b.listens() {
		if port := int(at.Port()) + offset; port > 0 && port < 1<<16 {
			all = append(all, either(strings.Contains(host, ":"), "["+host+"]", host)+":"+strconv.Itoa(port))
		}
	}
	return all
}

// looksAtTLS says whether connections are distributed by the contents of their TLS greeting.
func (p *proxy) looksAtTLS() bool {
	return p.tcp && slices.ContainsFunc(p.body, func(d directive) bool { return strings.Contains(d.text, "ssl_sni") })
}

// checkPorts returns the ports, besides the server's own, on which a server is checked.
func (p *proxy) checkPorts(server directive) (ports []uint16) {
	for _, d := range append(slices.Clone(p.body), server) {
		i := slices.Index(d.words, "port")
		if d.words[0] == "server" && d.place != server.place || i < 1 || i+1 == len(d.words) {
			continue
		}
		if n, err := strconv.ParseUint(d.words[i+1], 10, 16); err == nil && n > 0 {
			ports = append(ports, uint16(n))
		}
	}
	return ports
}

// variations returns questions about everything that the lines of a section name, and of the backends that it leads to.
func (b *builder) variations(p *proxy, base Question) []Question {
	var seen named
	for _, l := range b.logins {
		for _, word := range []string{l[1], "another"} {
			seen.headers = append(seen.headers, [2]string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte(l[0]+":"+word))})
		}
	}
	lines := slices.Clone(p.body)
	for _, d := range p.body {
		if (d.words[0] == "use_backend" || d.words[0] == "default_backend") && len(d.words) > 1 {
			if to := b.backend(d.words[1]); to != nil {
				lines = append(lines, to.body...)
			}
		}
	}
	read := reader{body: lines, readFile: b.ReadFile}
	for _, d := range lines {
		w := d.words
		if w[0] == "acl" && len(w) > 2 {
			seen.add(read, w[2:])
		}
		for i := 0; i < len(w); i++ { // anonymous ACLs
			if w[i] != "{" {
				continue
			}
			if n := slices.Index(w[i:], "}"); n > 1 {
				seen.add(read, w[i+1:i+n])
			}
		}
		if e, _, known, why := pathLine(w); known && why == "" {
			seen.add(read, []string{"path_reg", e.regex})
		}
		if w[0] == "monitor-uri" && len(w) > 1 {
			seen.addTarget(w[1])
		}
		if w[0] == "stats" && len(w) > 2 && w[1] == "uri" {
			seen.addTarget(w[2])
		}
		if m := mapFetch().FindStringSubmatch(cmp.Or(strings.Join(w[min(1, len(w)):min(2, len(w))], ""), "-")); m != nil {
			if keys, err := read.patternFile(m[4]); err == nil {
				for _, k := range keys[:min(len(keys), 20)] {
					seen.add(read, []string{m[1], strings.Fields(k)[0]})
				}
			}
		}
	}
	out := []Question{base}
	add := func(change func(*Question)) {
		q := base
		change(&q)
		if !slices.Contains(out, q) && len(out) < maxQuestions {
			out = append(out, q)
		}
	}
	add(func(q *Question) { q.Path = "/" })
	for _, m := range seen.methods {
		add(func(q *Question) { q.Method = m })
	}
	for _, h := range seen.hosts {
		add(func(q *Question) { q.Host = h })
	}
	for _, path := range seen.paths {
		add(func(q *Question) { q.Path = path })
	}
	for _, from := range seen.sources {
		if from.Is4() == base.From.Is4() {
			add(func(q *Question) { q.From = from })
		}
	}
	for _, h := range seen.headers {
		add(func(q *Question) { q.Header = h })
	}
	for _, path := range seen.paths {
		for _, h := range seen.headers {
			add(func(q *Question) { q.Header, q.Path = h, path })
		}
		for _, h := range seen.hosts {
			add(func(q *Question) { q.Host, q.Path = h, path })
		}
		for _, from := range seen.sources {
			if from.Is4() == base.From.Is4() {
				add(func(q *Question) { q.From, q.Path = from, path })
			}
		}
		for _, m := range seen.methods {
			add(func(q *Question) { q.Method, q.Path = m, path })
		}
	}
	return out
}

// named contains the values in the conditions of a file.
type named struct {
	hosts, paths, methods []string
	sources               []netip.Addr
	headers               [][2]string
}

func (n *named) add(read reader, w []string) {
	s, err := read.sampleOf(w)
	if err != nil {
		return
	}
	isHost := (s.fetch == "hdr" || s.fetch == "fhdr") && strings.EqualFold(s.arg, "host") || strings.HasSuffix(s.fetch, "ssl_sni")
	if isHeader := s.fetch == "hdr" || s.fetch == "fhdr"; !isHost && (isHeader || s.fetch == "cook") && s.arg != "" {
		n.addHeaders(s)
		return
	}
	if s.isParameter() {
		n.addParameters(s)
		return
	}
	for _, p := range s.patterns {
		text := p
		switch s.how {
		case "reg":
			text = example(p)
		case "dom":
			text = either(isHost, "www."+strings.Trim(p, "."), "/"+p)
		case "end":
			text = either(isHost, "www"+either(strings.HasPrefix(p, "."), "", ".")+p, "/x"+p)
		case "beg", "sub":
			text = either(isHost, p+".test", either(strings.HasPrefix(p, "/"), "", "/")+p)
		}
		switch {
		case isHost && !strings.Contains(text, "*"): // no client asks for such a name
			n.hosts = append(n.hosts, strings.ToLower(text))
		case s.fetch == "path" && strings.HasPrefix(text, "/") && !strings.ContainsAny(text, " ?#%"):
			n.paths = append(n.paths, text, strings.TrimSuffix(text, "/")+"/more")
		case s.fetch == "method":
			n.methods = append(n.methods, p)
		case s.fetch == "src":
			if text, ok := network(p); ok {
				n.sources = append(n.sources, netip.MustParsePrefix(text).Addr().Next())
			}
		}
	}
}

// addTarget records a path that may have a query, and its neighbours: the path alone, and with another query.
func (n *named) addTarget(target string) {
	path, _, _ := strings.Cut(target, "?")
	n.paths = append(n.paths, target, path, path+"?other")
}

// addHeaders records a condition on a header or a cookie. It adds a matching value, both alone and after another value.
func (n *named) addHeaders(s sample) {
	for _, text := range s.examples() {
		if s.fetch == "cook" {
			n.headers = append(n.headers, [2]string{"Cookie", "a=b; " + s.arg + "=" + text}, [2]string{"Cookie", strings.ToUpper(s.arg) + "=" + text})
		} else {
			n.headers = append(n.headers, [2]string{s.arg, text}, [2]string{s.arg, "a, " + text})
		}
	}
}

// addParameters records a condition on a parameter. It adds a matching value: alone, after another value of that name,
// and under similar names.
func (n *named) addParameters(s sample) {
	for _, text := range s.examples() {
		if p := s.arg + "=" + text; !strings.ContainsAny(p, " #") {
			n.paths = append(n.paths, "/?"+p, "/?"+s.arg+"=other;"+p+"&a=b", "/?x"+p+"&"+strings.ToUpper(s.arg)+"="+text)
		}
	}
}

// examples returns a matching value for each pattern.
func (s sample) examples() (all []string) {
	values := map[string]string{"beg": "%sx", "end": "x%s", "sub": "x%sx"}
	if s.how == "found" {
		s.patterns = []string{"x"}
	}
	for _, p := range s.patterns {
		text := p
		if format := values[s.how]; format != "" {
			text = fmt.Sprintf(format, p)
		} else if s.how == "reg" {
			text = example(p)
		}
		all = append(all, text)
	}
	return all
}

// example returns a short text that a regular expression matches, or at least resembles.
func example(expr string) string {
	re, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return ""
	}
	return exampleOf(re.Simplify())
}

func exampleOf(re *syntax.Regexp) string {
	switch re.Op {
	case syntax.OpLiteral:
		return string(re.Rune)
	case syntax.OpCharClass:
		for i := 0; i+1 < len(re.Rune); i += 2 {
			if r := max(re.Rune[i], 'a'); r <= re.Rune[i+1] && r <= 'z' {
				return string(r)
			}
		}
		if len(re.Rune) > 0 {
			return string(max(re.Rune[0], '!'))
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return "x"
	case syntax.OpCapture, syntax.OpPlus:
		return exampleOf(re.Sub[0])
	case syntax.OpAlternate:
		return exampleOf(re.Sub[0])
	case syntax.OpConcat:
		var all strings.Builder
		for _, s := range re.Sub {
			all.WriteString(exampleOf(s))
		}
		return all.String()
	}
	return ""
}
