package haproxy

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/netlist"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// TestRequest is a request that HAProxy with the old file and Tandem with the new one should answer in the same way.
type TestRequest struct {
	Bind   TestBind
	To     netip.AddrPort // an address in a bind line of the file
	TLS    bool
	Proxy  bool // the connection begins with a PROXY header
	From   netip.Addr
	Method string
	Host   string
	Path   string
	Header [2]string // one more header; the zero value is none
}

// TestBind describes the bind line to which a request goes.
type TestBind struct {
	File       string
	Line       int
	TCP        bool // its mode is tcp
	Guarded    bool // refusals or passwords depend on the path
	Covers     bool // some of them, or a limit, also cover the path in other letter case
	Forwarded  bool // it or a backend of it sends one of X-Forwarded-*
	Compresses bool
	Limited    bool   // it counts the requests of each source
	Authority  string // the ca-file for the certificates of clients
}

// Addresses of the clients that no line names.
var (
	Stranger4 = netip.MustParseAddr("198.19.0.1")
	Stranger6 = netip.MustParseAddr("2001:db8:7::1")
)

// WrongPassword is the password of no user.
const WrongPassword = "not the password"

// At returns the request for a socket that listens at this address.
func (q TestRequest) At(listen netip.AddrPort) TestRequest {
	q.To, q.From = listen, Stranger4
	anyOfThem := netip.MustParseAddr("198.18.0.1")
	if listen.Addr().Is6() {
		q.From, anyOfThem = Stranger6, netip.MustParseAddr("2001:db8::1")
	}
	if listen.Addr().IsUnspecified() {
		q.To = netip.AddrPortFrom(anyOfThem, listen.Port())
	}
	return q
}

// maxTestRequests limits the questions for one address.
const maxTestRequests = 1000

// unmatchedValue matches nothing in a file.
var unmatchedValue = TestRequest{Method: "GET", Host: "nobody.invalid", Path: "/nothing/of/that/name"}

// variations returns questions about everything that the lines of a section name, and of the backends that it leads to.
func (b *builder) variations(p *proxy, base TestRequest) []TestRequest {
	var seen conditionValues
	lines := slices.Clone(p.body)
	for _, to := range b.backendsOf(p) {
		if to != p {
			lines = append(lines, to.body...)
		}
	}
	if slices.ContainsFunc(lines, func(d directive) bool { return d.words[0] == "stats" || strings.Contains(d.Text, "auth") }) {
		seen.headers = b.credentials()
	}
	if uri, _, shows := p.statistics(); shows {
		seen.addTarget(uri)
		seen.paths = append(seen.paths, uri+";csv")
	}
	read := reader{body: lines, patterns: b.patterns}
	for _, d := range lines {
		w := d.words
		if w[0] == "acl" && len(w) > 2 {
			seen.add(read, w[2:])
		}
		for i := range w { // anonymous ACLs
			if strings.TrimLeft(w[i], "!") != "{" {
				continue
			}
			if n := slices.Index(w[i:], "}"); n > 1 {
				seen.add(read, w[i+1:i+n])
			}
		}
		if e, _, known, why := pathLine(w); known && why == "" {
			seen.add(read, []string{"path_reg", e.regex})
		}
		for _, word := range w {
			if w := predefined[strings.TrimPrefix(word, "!")]; w != nil {
				seen.add(read, w)
			}
		}
		if w[0] == "monitor-uri" && len(w) > 1 {
			seen.addTarget(w[1])
		}
		if w[0] == "stats" && len(w) > 2 && w[1] == "uri" {
			seen.addTarget(w[2])
		}
		if w[0] == "use_backend" && len(w) > 1 && hostFetch().MatchString(w[1]) {
			for _, line := range b.hostNames() {
				seen.hosts = append(seen.hosts, strings.Fields(line)[0])
			}
		}
		if m := mapFetch().FindStringSubmatch(cmp.Or(strings.Join(w[min(1, len(w)):min(2, len(w))], ""), "-")); m != nil {
			if keys, err := read.patternFile(m[4]); err == nil {
				for _, k := range keys[:min(len(keys), 20)] {
					seen.add(read, []string{m[1], strings.Fields(k)[0]})
				}
			}
		}
	}
	out, asked := []TestRequest{base}, map[TestRequest]bool{base: true}
	add := func(change func(*TestRequest)) {
		q := base
		change(&q)
		if !asked[q] && len(out) < maxTestRequests {
			out, asked[q] = append(out, q), true
		}
	}
	add(func(q *TestRequest) { q.Path = "/" })
	for _, m := range seen.methods {
		add(func(q *TestRequest) { q.Method = m })
	}
	for _, h := range seen.hosts {
		add(func(q *TestRequest) { q.Host = h })
	}
	for _, path := range seen.paths {
		add(func(q *TestRequest) { q.Path = path })
	}
	for _, from := range seen.sources {
		if from.Is4() == base.From.Is4() {
			add(func(q *TestRequest) { q.From = from })
		}
	}
	for _, h := range seen.headers {
		add(func(q *TestRequest) { q.Header = h })
	}
	for _, from := range seen.sources {
		if from.Is4() != base.From.Is4() {
			continue
		}
		for _, m := range seen.methods {
			add(func(q *TestRequest) { q.From, q.Method = from, m })
		}
		for _, h := range seen.hosts {
			add(func(q *TestRequest) { q.From, q.Host = from, h })
		}
		for _, h := range seen.headers {
			add(func(q *TestRequest) { q.From, q.Header = from, h })
		}
	}
	for _, host := range seen.hosts {
		for _, h := range seen.headers {
			add(func(q *TestRequest) { q.Host, q.Header = host, h })
		}
	}
	for _, path := range seen.paths {
		for _, h := range seen.headers {
			add(func(q *TestRequest) { q.Header, q.Path = h, path })
		}
		for _, h := range seen.hosts {
			add(func(q *TestRequest) { q.Host, q.Path = h, path })
		}
		for _, from := range seen.sources {
			if from.Is4() == base.From.Is4() {
				add(func(q *TestRequest) { q.From, q.Path = from, path })
			}
		}
		for _, m := range seen.methods {
			add(func(q *TestRequest) { q.Method, q.Path = m, path })
		}
	}
	return out
}

// credentials returns a header for each plain password in the files, and one with a wrong password for each user.
func (b *builder) credentials() (all [][2]string) {
	logins := slices.Clone(b.logins)
	for _, p := range b.proxies {
		for _, d := range p.pageUsers() {
			user, password, _ := strings.Cut(d.words[2], ":")
			logins = append(logins, [2]string{user, password})
		}
	}
	for _, l := range logins {
		for _, word := range []string{l[1], WrongPassword} {
			all = append(all, [2]string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte(l[0]+":"+word))})
		}
	}
	return all
}

// conditionValues contains the values in the conditions of a file.
type conditionValues struct {
	hosts, paths, methods []string
	sources               []netip.Addr
	headers               [][2]string
}

func (n *conditionValues) add(read reader, w []string) {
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
	for _, file := range s.files {
		s.patterns = append(s.patterns, file.examples()...)
	}
	for _, p := range s.patterns {
		text := p
		switch s.how {
		case "reg":
			text = lazyregexp.Example(p)
		case "dom":
			text = phrase.Either(isHost, "some."+strings.Trim(p, "."), "/"+p)
		case "end":
			text = phrase.Either(isHost, "www"+phrase.Either(strings.HasPrefix(p, "."), "", ".")+p, "/x"+p)
		case "beg", "sub":
			text = phrase.Either(isHost, p+".test", phrase.Either(strings.HasPrefix(p, "/"), "", "/")+p)
		}
		switch {
		case isHost && !strings.Contains(text, "*"): // no client asks for such a name
			n.hosts = append(n.hosts, strings.ToLower(text))
		case s.fetch == "path" && strings.HasPrefix(text, "/") && !strings.ContainsAny(text, " ?#%"):
			n.paths = append(n.paths, text, strings.TrimSuffix(text, "/")+"/more")
		case s.fetch == "method" && p != "CONNECT": // it has a question of its own
			n.methods = append(n.methods, p)
		case s.fetch == "src":
			if in, ok := netlist.Network(p); ok {
				if from := in.Addr().Next(); in.Contains(from) && in.Bits() > 0 {
					n.sources = append(n.sources, from)
				} else if in.Bits() > 0 {
					n.sources = append(n.sources, in.Addr())
				}
			}
		}
	}
}

// addTarget records a path that may have a query, and its neighbours: the path alone, and with another query.
func (n *conditionValues) addTarget(target string) {
	path, _, _ := strings.Cut(target, "?")
	n.paths = append(n.paths, target, path, path+"?other")
}

// addHeaders records a condition on a header or a cookie. It adds a matching value, both alone and after another value.
func (n *conditionValues) addHeaders(s sample) {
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
func (n *conditionValues) addParameters(s sample) {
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
			text = lazyregexp.Example(p)
		}
		all = append(all, text)
	}
	return all
}
