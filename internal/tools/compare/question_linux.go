package compare

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

// question is a request with all that is special about it.
type question struct {
	haproxy.TestRequest
	how     string // says what is special, for the report
	kind    kind
	headers [][2]string
	body    string
	http10  bool

	status      int    // with which the server responds; 0: 200
	contentType string // of that response; "": HTML

	maxTLS      uint16 // 0: the newest
	noSNI       bool
	alpn        []string
	certificate certificateKind

	usual *answer // Tandem's answer to the request that this one was made of
}

// kind marks the questions that are asked or judged in a way of their own.
type kind int

const (
	ordinary      kind = iota
	oddPath            // another spelling of the path
	otherCase          // the path in upper case
	oddHost            // another spelling of the host
	forProxy           // CONNECT, or a whole URL
	repeated           // many times, to see which servers get it
	withCookie         // likewise, and with the cookies of the first response
	withOldCookie      // likewise, and with the cookies of HAProxy's first response in both programs
)

// repeats reports whether the question is asked many times.
func (k kind) repeats() bool { return k == repeated || k == withCookie || k == withOldCookie }

// certificateKind says which certificate a client shows if it is asked for one.
type certificateKind int

const (
	trusted certificateKind = iota
	none
	foreign
)

func (q question) String() string {
	target := q.Path
	if strings.HasPrefix(target, "/") {
		target = map[bool]string{false: "http://", true: "https://"}[q.TLS] + q.Host + q.Path
	}
	s := fmt.Sprintf("%s %s  to %s, from %s", q.Method, target, q.To, q.From)
	switch name := q.Header[0]; name {
	case "":
	case "Authorization":
		s += ", as " + userOf(q.Header[1])
	default:
		s += ", with the header " + name // its value may be a secret
	}
	return strings.TrimSuffix(s+", "+q.how, ", ")
}

func userOf(authorization string) string {
	user, password, _ := (&http.Request{Header: http.Header{"Authorization": {authorization}}}).BasicAuth()
	if password == haproxy.WrongPassword {
		return user + " with a wrong password"
	}
	return cmp.Or(user, "a user")
}

// browserHeaders are those that clients commonly send, and some that are odd but legal.
var browserHeaders = [][2]string{
	{"User-Agent", "Mozilla/5.0"},
	{"Accept", "*/*"},
	{"Referer", "http://elsewhere.invalid/"},
	{"Origin", "http://elsewhere.invalid"},
	{"Cookie", "a=1; b=2"},
	{"X-Twice", "1"},
	{"X-Twice", "2"},
	{"X_Underscore", "1"},
	{"X-Empty", ""},
	{"X-Real-IP", "192.0.2.9"},
	{"X-Long", strings.Repeat("x", 6000)},
}

// forwardedHeaders are those that a proxy in front sends.
var forwardedHeaders = [][2]string{{"X-Forwarded-For", "192.0.2.9"}, {"X-Forwarded-Proto", "https"}, {"X-Forwarded-Host", "front.invalid"}, {"Forwarded", "for=192.0.2.9"}}

// followUps returns more questions about a request whose result is known. served says that a server got it.
func followUps(base question, served bool, plan *haproxy.TestPlan) (all []question) {
	add := func(how string, change func(q *question)) {
		q := base
		q.how = how
		change(&q)
		all = append(all, q)
	}
	add("with a body", func(q *question) { q.Method, q.body = "POST", "a=1&b=2" })
	if base.Bind.TCP {
		return all
	}
	for _, method := range []string{"HEAD", "OPTIONS", "DELETE", "PROPFIND"} {
		add("", func(q *question) { q.Method = method })
	}
	add("in HTTP/1.0", func(q *question) { q.http10 = true })
	add("with the headers of a browser", func(q *question) { q.headers = browserHeaders })
	path, query, hasQuery := strings.Cut(base.Path, "?")
	if !hasQuery {
		add("", func(q *question) { q.Path += "?a=%2F&b=;c" })
	} else {
		query = "?" + query
	}
	spellings := []string{"/" + path, "/x/.." + path, path + ";a=b", path + "%2Fb", path + "/%2e%2e/b"}
	if len(path) > 1 {
		spellings = append(spellings, fmt.Sprintf("/%%%02X%s", path[1], path[2:]))
	}
	for _, spelling := range spellings {
		add("", func(q *question) { q.kind, q.Path = oddPath, spelling+query })
	}
	add("", func(q *question) { q.kind, q.Path = otherCase, strings.ToUpper(path)+query })
	add("", func(q *question) { q.kind, q.Host = oddHost, strings.ToUpper(q.Host) })
	if !strings.Contains(base.Host, ":") {
		add("", func(q *question) { q.kind, q.Host = oddHost, fmt.Sprint(q.Host, ":", q.To.Port()) })
	}
	if !served {
		return all
	}
	add("with the headers of a proxy in front", func(q *question) { q.headers = forwardedHeaders })
	own := slices.DeleteFunc(slices.Clone(plan.RequestHeaders), func(h [2]string) bool { return framing(h[0]) || strings.EqualFold(h[0], "host") })
	if len(own) > 0 {
		add("with the headers that the file changes", func(q *question) { q.headers = own })
	}
	for _, status := range []int{302, 404, 500} {
		add(fmt.Sprint("and the server answers ", status), func(q *question) { q.status = status })
	}
	for _, t := range []string{"text/html", "text/css", "application/json", "image/png"} {
		add("for "+t+" with gzip", func(q *question) { q.contentType, q.headers = t, [][2]string{{"Accept-Encoding", "gzip"}} })
	}
	add("for a WebSocket", func(q *question) {
		q.Method, q.status = "GET", 101
		q.headers = [][2]string{{"Connection", "Upgrade"}, {"Upgrade", "websocket"}, {"Sec-WebSocket-Version", "13"}, {"Sec-WebSocket-Key", "dGFuZGVtLWNvbXBhcmUtMQ=="}}
	})
	add("", func(q *question) { q.kind, q.Path = forProxy, "http://"+q.Host+q.Path })
	add("", func(q *question) {
		q.kind, q.Method, q.Host, q.Path = forProxy, "CONNECT", "far.invalid:443", "far.invalid:443"
	})
	return all
}

// handshakes returns questions about how a connection to a bind may begin.
func handshakes(base question) (all []question) {
	add := func(how string, change func(q *question)) {
		q := base
		q.how = how
		change(&q)
		all = append(all, q)
	}
	if base.Bind.TCP && base.TLS {
		add("", func(q *question) { q.TLS = false })
	} else if base.Bind.TCP {
		add("", func(q *question) { q.TLS = true })
	}
	if !base.TLS {
		return all
	}
	add("with TLS 1.2", func(q *question) { q.maxTLS = tls.VersionTLS12 })
	add("with TLS 1.1", func(q *question) { q.maxTLS = tls.VersionTLS11 })
	add("without a server name", func(q *question) { q.noSNI = true })
	add("offering HTTP/2", func(q *question) { q.alpn = []string{"h2", "http/1.1"} })
	if base.Bind.Authority != "" {
		add("without a certificate", func(q *question) { q.certificate = none })
		add("with a certificate of another authority", func(q *question) { q.certificate = foreign })
	}
	return all
}

// framing reports whether a header concerns one connection, or changes by itself.
func framing(name string) bool {
	return slices.Contains([]string{"Connection", "Keep-Alive", "Date", "Content-Length", "Transfer-Encoding", markHeader}, http.CanonicalHeaderKey(name))
}
