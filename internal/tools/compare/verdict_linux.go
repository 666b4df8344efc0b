package compare

import (
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

// verdict collects how two answers differ.
type verdict struct {
	plan     *haproxy.TestPlan
	volatile []string // headers whose values change with each request in both programs
	what     []string
	intended []string
}

// differ records a difference, if there is one.
func (v *verdict) differ(what, old, now string) bool {
	if old != now {
		v.what = append(v.what, fmt.Sprintf("%s: HAProxy %s; Tandem %s", what, short(or(old, "nothing")), short(or(now, "nothing"))))
	}
	return old != now
}

func (v *verdict) intend(what string) {
	if !slices.Contains(v.intended, what) {
		v.intended = append(v.intended, what)
	}
}

func or(s, other string) string {
	if s == "" {
		return other
	}
	return s
}

// short makes a text fit into a line of a terminal.
func short(s string) string {
	if len(s) > 120 {
		s = fmt.Sprintf("%s… (%d bytes)", s[:100], len(s))
	}
	if strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return s
}

// result says in a few words how a question ended.
func (a answer) result() string {
	switch {
	case a.failure != "":
		return a.failure
	case a.got != nil:
		return fmt.Sprintf("status %d from backend %s", a.status, or(strings.Join(a.got.sections, " or "), a.got.server))
	case a.status == 0:
		return "HTTP/2"
	}
	return fmt.Sprintf("status %d", a.status)
}

// sameResult reports whether two questions ended alike. A server may belong to several sections.
func sameResult(a, b answer) bool {
	if a.got == nil || b.got == nil {
		return a.result() == b.result()
	}
	shared := a.got.server == b.got.server || slices.ContainsFunc(a.got.sections, func(s string) bool { return slices.Contains(b.got.sections, s) })
	return shared && a.status == b.status && a.failure == b.failure
}

// answers compares all that client and server saw.
func (v *verdict) answers(q question, old, now answer) {
	if v.intendedResult(q, old, now) {
		return
	}
	if !sameResult(old, now) {
		v.what = append(v.what, fmt.Sprintf("HAProxy: %s; Tandem: %s", old.result(), now.result()))
		return
	}
	if old.failure != "" {
		return
	}
	if old.shares != nil && now.shares != nil {
		v.shares(q, old, now)
		return
	}
	v.differ("TLS", old.version, now.version)
	v.differ("the certificate", old.certificate, now.certificate)
	v.differ("ALPN", or(old.alpn, "http/1.1"), or(now.alpn, "http/1.1"))
	v.differ("asks the client for a certificate", strconv.FormatBool(old.askedForCertificate), strconv.FormatBool(now.askedForCertificate))
	old.header, now.header = old.header.Clone(), now.header.Clone()
	if old.got != nil {
		v.received(q, *old.got, *now.got)
		v.stickyCookies(old.header, now.header)
	} else {
		v.ownPages(q, &old, &now)
	}
	if q.Bind.Compresses && old.header.Get("Vary") == "" && now.header.Get("Vary") == "Accept-Encoding" {
		delete(now.header, "Vary")
		v.intend(variesAlways)
	}
	v.headers("the client", old.header, now.header)
	v.differ("the body", old.body, now.body)
}

// received compares what the servers saw.
func (v *verdict) received(q question, old, now received) {
	v.differ("the server gets", old.method+" "+old.target, now.method+" "+now.target)
	v.differ("the version of HTTP for the server", strconv.Itoa(old.major), strconv.Itoa(now.major))
	v.differ("the body for the server", old.body, now.body)
	if q.TLS && old.proxy+furtherFields == now.proxy {
		v.intend(namesInProxyHeader)
		now.proxy = old.proxy
	}
	v.differ("the PROXY header", old.proxy, now.proxy)
	v.differ("the server is called from the client's address", strconv.FormatBool(old.fromClient), strconv.FormatBool(now.fromClient))
	v.differ("TLS to the server", strconv.FormatBool(old.tls), strconv.FormatBool(now.tls))
	v.differ("the certificate shown to the server", old.client, now.client)
	switch {
	case old.tls && old.sni == "" && now.sni != "":
		v.intend(serversGetSNI)
	case old.sni != now.sni && plainSNI(old.sni) == now.sni:
		v.intend(sniIsPlain)
	default:
		v.differ("the name that the server is asked for", old.sni, now.sni)
	}
	a, b := old.header.Clone(), now.header.Clone()
	if !q.Bind.TCP {
		v.forwarded(q, a, b)
	}
	v.headers("the server", a, b)
}

// headers compares two lists of headers. Several lines mean the same as one with commas.
func (v *verdict) headers(who string, old, now http.Header) {
	names := slices.Concat(slices.Collect(maps.Keys(old)), slices.Collect(maps.Keys(now)))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		a, b := quoted(old[name]), quoted(now[name])
		switch {
		case framing(name), slices.Contains(v.volatile, name) && len(old[name]) == len(now[name]):
		case a != b && secret(name):
			v.what = append(v.what, fmt.Sprintf("header %s for %s differs", name, who))
		default:
			v.differ(fmt.Sprintf("header %s for %s", name, who), a, b)
		}
	}
}

func quoted(lines []string) string {
	if len(lines) == 0 {
		return ""
	}
	return "'" + strings.Join(lines, ", ") + "'"
}

// secret reports whether the values of a header must not be printed.
func secret(name string) bool {
	return slices.ContainsFunc([]string{"authorization", "token", "key", "secret", "pass"}, func(word string) bool { return strings.Contains(strings.ToLower(name), word) })
}

// volatile returns the headers whose values differ between two answers of one program.
func volatile(a, b answer) (names []string) {
	add := func(x, y http.Header) {
		for name := range x {
			if !slices.Equal(x[name], y[name]) && name != "Set-Cookie" {
				names = append(names, name)
			}
		}
	}
	if add(a.header, b.header); a.got != nil && b.got != nil {
		add(a.got.header, b.got.header)
	}
	return names
}

// maxShared is the most servers whose shares a repeated question shows.
const maxShared = 8

// shares compares which servers got a repeated request. Hashes and cookies need not choose the same server, but must stay with it.
func (v *verdict) shares(q question, old, now answer) {
	hashes, servers := q.kind == withCookie, 0
	for _, name := range old.got.sections {
		hashes, servers = hashes || v.plan.Sections[name].Hashes, max(servers, v.plan.Sections[name].Servers)
	}
	alike := true
	if q.kind != withOldCookie && (hashes || servers > maxShared) {
		alike = (len(old.shares) == 1) == (len(now.shares) == 1)
	} else {
		for _, server := range slices.Concat(slices.Collect(maps.Keys(old.shares)), slices.Collect(maps.Keys(now.shares))) {
			a, b := old.shares[server], now.shares[server]
			alike = alike && max(a-b, b-a) <= repetitions/5 && (min(a, b) > 0 || max(a, b) <= repetitions/15)
		}
	}
	if !alike {
		v.differ("the servers get", strings.TrimPrefix(fmt.Sprint(old.shares), "map"), strings.TrimPrefix(fmt.Sprint(now.shares), "map"))
	}
}

// plainSNI returns the name that Tandem sends for a Host header, which HAProxy sends as it is.
func plainSNI(host string) string {
	name := (&url.URL{Host: host}).Hostname()
	if _, err := netip.ParseAddr(name); err == nil {
		return ""
	}
	return strings.ToLower(name)
}
