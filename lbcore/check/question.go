// Package check asks a server whether it is healthy, and describes the result in words. Both the proxy, for its
// backends, and an agent, for its app, use this package, so their checks and messages are the same.
//
//	a, err := check.New(check.Question{Kind: check.HTTP, Path: "/healthz"})
//	err = a.Ask(ctx, addr, nil) // nil: it is well
//
// Each question has a connection of its own, which is closed afterwards. The response is read up to a limit, and is
// sanitized before it is shown: see [Reason].
//
// The caller decides when to ask, and what follows from a response.
package check

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Kind is the kind of a question.
type Kind string

// The kinds of questions.
const (
	TCP  Kind = "tcp"  // a connection, and perhaps a few bytes each way (the default)
	HTTP Kind = "http" // a request, HTTP/1.1 or HTTP/2
	GRPC Kind = "grpc" // grpc.health.v1.Health/Check, over HTTP/2
	LDAP Kind = "ldap" // an anonymous bind, which must succeed
	DNS  Kind = "dns"  // a query that must succeed; it is sent by UDP, unless there is TLS or a Preface

	MySQL    Kind = "mysql"    // a login to MySQL or MariaDB, without a password
	Postgres Kind = "postgres" // the start of a session with PostgreSQL
)

// Bounds of a [Question].
const (
	MaxStatus      = 16      // ranges
	maxHeaders     = 32      // lines
	MaxSend        = 4096    // bytes
	MaxExpect      = 1024    // bytes of the expected text
	maxExpectBytes = 1 << 20 // bytes of a response that are searched for the expected text
	MaxService     = 256     // bytes of a service's name
	MaxUser        = 128     // bytes of a user's name
	maxSteps       = 16

	DefaultExpectBytes = 16 << 10
)

// Question says what to ask, and which response is good. The zero value only opens a connection.
type Question struct {
	Kind Kind `json:"kind"`
	// Port replaces the port of the address, unless it is 0.
	Port uint16 `json:"port,omitempty"`

	// Method (default GET), Path (default "/"), Headers and HTTP2 are for requests by HTTP. Without TLS, HTTP/2
	// begins without asking the server (prior knowledge).
	Method  string      `json:"method,omitempty"`
	Path    string      `json:"path,omitempty"`
	Headers [][2]string `json:"headers,omitempty"`
	HTTP2   bool        `json:"http2,omitempty"`
	// Host is the host that HTTP and GRPC ask for; empty: the address.
	Host string `json:"host,omitempty"`
	// Status has the good statuses of HTTP (default 200 to 399).
	Status Statuses `json:"status,omitempty"`

	// Send is the body of a request by HTTP, or what TCP sends first.
	Send string `json:"send,omitempty"`
	// Expect must be in the response: in the body of an HTTP response, or in what comes over TCP. Pattern, an
	// expression of package regexp, must match the response. Both look only at the first ExpectBytes (default
	// DefaultExpectBytes). With HTTP, the pattern is tried once, when all of these bytes are there. Over TCP, nothing
	// marks the end of the response, so the pattern is tried after each read.
	Expect      string `json:"expect,omitempty"`
	Pattern     string `json:"pattern,omitempty"`
	ExpectBytes int    `json:"expect_bytes,omitempty"`

	// Preface is sent before everything else, even the TLS handshake. It is a header of the PROXY protocol.
	Preface string `json:"-"`
	// NameAddresses replaces the Preface, on TCP connections, by a PROXY header of version 1 with the connection's own
	// addresses. Version 1 cannot mark a connection as a health check, and some servers refuse its "UNKNOWN".
	NameAddresses bool `json:"-"`

	// Steps are a conversation over one TCP connection. They replace Send, Expect and Pattern.
	Steps []Step `json:"steps,omitempty"`

	// Service is the service that GRPC asks about; empty: the server as a whole.
	Service string `json:"service,omitempty"`

	// User is the name that MySQL and Postgres checks log in with. If it is set, a MySQL check passes only if the login
	// succeeds. If it is empty, a MySQL check also passes when the server denies access.
	User string `json:"user,omitempty"`

	// Domain (default ".") and Record (default "A") are the name and the type that DNS asks for.
	Domain string `json:"domain,omitempty"`
	Record string `json:"record,omitempty"`
}

// Step is a part of a conversation over TCP. It sends something, and then waits for a response, if one is
// expected.
type Step struct {
	Send    string `json:"send,omitempty"`
	Expect  string `json:"expect,omitempty"`
	Pattern string `json:"pattern,omitempty"`
}

// Statuses is a list of ranges of HTTP statuses. Each range is {first, last}, with both ends included.
type Statuses [][2]int

// String writes the ranges as in the configuration: 200-299,401.
func (s Statuses) String() string {
	words := make([]string, len(s))
	for i, r := range s {
		words[i] = strconv.Itoa(r[0])
		if r[1] != r[0] {
			words[i] += "-" + strconv.Itoa(r[1])
		}
	}
	return strings.Join(words, ",")
}

func (s Statuses) has(status int) bool {
	for _, r := range s {
		if status >= r[0] && status <= r[1] {
			return true
		}
	}
	return false
}

// Asker asks one question. It may be used from any goroutine.
type Asker struct {
	q       Question
	url     *url.URL // the URL for HTTP and GRPC, without scheme and host
	pattern *regexp.Regexp
	steps   []*Asker // one for each of Question.Steps
	query   []byte   // the query for DNS, with the ID 0
}

// New returns an Asker for q, with the defaults filled in. The error names everything that is wrong with q.
func New(q Question) (*Asker, error) {
	a := &Asker{q: q}
	a.defaults()
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	var err error
	if a.url, err = url.ParseRequestURI(a.q.Path); err != nil || a.q.Path[0] != '/' || !visible(a.q.Path) || !visible(a.q.Host) {
		bad("check of path %q, host %q: want visible ASCII, and a path that begins with /", withoutQuery(a.q.Path), a.q.Host)
	}
	if a.q.Pattern != "" {
		if a.pattern, err = regexp.Compile(a.q.Pattern); err != nil {
			bad("check pattern: %w", err)
		}
	}
	if a.q.Kind == DNS {
		if a.query, err = dnsQuery(a.q.Domain, a.q.Record); err != nil {
			bad("%w", err)
		}
	}
	a.validate(bad)
	sendsOrExpects := q.Send != "" || q.Expect != "" || q.Pattern != ""
	if len(q.Steps) > 0 && (a.q.Kind != TCP || sendsOrExpects) {
		bad("steps of a check: want kind %q, and nothing to send or to expect beside them", TCP)
	}
	for i, s := range q.Steps[:min(len(q.Steps), maxSteps)] {
		step, err := New(Question{Send: s.Send, Expect: s.Expect, Pattern: s.Pattern, ExpectBytes: a.q.ExpectBytes})
		if err != nil {
			bad("step %d: %w", i+1, err)
		}
		a.steps = append(a.steps, step)
	}
	return a, errors.Join(errs...)
}

func (a *Asker) defaults() {
	q := &a.q
	if q.Kind == "" {
		q.Kind = TCP
	}
	if q.Method == "" {
		q.Method = http.MethodGet
	}
	if q.Path == "" {
		q.Path = "/"
	}
	if len(q.Status) == 0 {
		q.Status = Statuses{{200, 399}}
	}
	if q.ExpectBytes == 0 {
		q.ExpectBytes = DefaultExpectBytes
	}
	if q.Kind == DNS {
		q.Domain, q.Record = cmp.Or(q.Domain, "."), cmp.Or(q.Record, "A")
	}
	if q.Kind == GRPC {
		q.Method, q.Path, q.HTTP2 = http.MethodPost, healthPath, true
	}
}

func (a *Asker) validate(bad func(string, ...any)) {
	q := &a.q
	if probes[q.Kind] == nil {
		bad("check kind %q: want one of %q", q.Kind, slices.Sorted(maps.Keys(probes)))
	}
	if strings.Trim(q.Method, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" || q.Method == http.MethodConnect {
		bad("check method %q: want one of upper-case letters, and not CONNECT", q.Method)
	}
	if strings.Contains(q.User, "\x00") {
		bad("check user %q: want a name without NUL", q.User)
	}
	for _, r := range q.Status {
		if r[0] < 100 || r[1] > 599 || r[0] > r[1] {
			bad("check status %d to %d: want a range within 100 to 599", r[0], r[1])
		}
	}
	for _, bound := range []struct {
		what      string
		n, atMost int
	}{
		{"ranges of statuses", len(q.Status), MaxStatus},
		{"headers", len(q.Headers), maxHeaders},
		{"steps", len(q.Steps), maxSteps},
		{"bytes to send", len(q.Send), MaxSend},
		{"bytes to expect", max(len(q.Expect), len(q.Pattern)), MaxExpect},
		{"bytes to look at", q.ExpectBytes, maxExpectBytes},
		{"bytes of a service's name", len(q.Service), MaxService},
		{"bytes of a user's name", len(q.User), MaxUser},
	} {
		if bound.n < 0 || bound.n > bound.atMost {
			bad("check with %d %s: want at most %d", bound.n, bound.what, bound.atMost)
		}
	}
}

// At returns an Asker for the same question at another port, without the Preface.
func (a *Asker) At(port uint16) *Asker {
	other := *a
	other.q.Port, other.q.Preface = port, ""
	return &other
}

// Question returns the question, with the defaults.
func (a *Asker) Question() Question { return a.q }

func (a *Asker) onlyConnects() bool {
	return a.q.Kind == TCP && a.q.Preface == "" && a.q.Send == "" && len(a.steps) == 0 && !a.expects()
}

func (a *Asker) expects() bool { return a.q.Expect != "" || a.pattern != nil }

// visible reports whether s is printable ASCII without a space.
func visible(s string) bool {
	return strings.IndexFunc(s, func(r rune) bool { return r <= ' ' || r >= 0x7f }) < 0
}

const (
	maxReason = 240 // bytes of a reason
	maxQuote  = 48  // bytes that are quoted of a response
)

// Unwell is a response other than the expected one: the server itself says that it is not healthy. It may be
// about to stop, and still finish its requests.
type Unwell struct {
	reason string
	status int // the status of an HTTP response, if the status is what is wrong
}

// NewUnwell returns an Unwell, for a check of the caller's own.
func NewUnwell(reason string) *Unwell { return &Unwell{reason: reason} }

// ErrFull matches the error of a check that the server has refused only because it has too many connections.
var ErrFull = errors.New("the server is full")

// ErrDenied matches the error of a check that failed because the server does not admit this host or user. Such a
// failure says nothing about the server's health or role: the same check from another balancer may pass.
var ErrDenied = errors.New("the server denies access")

// kindError makes an error also match a sentinel such as [ErrFull], without changing its text.
type kindError struct {
	error
	kind error
}

func (e kindError) Unwrap() []error { return []error{e.error, e.kind} }

func unhealthy(format string, args ...any) error {
	return &Unwell{reason: fmt.Sprintf(format, args...)}
}

// Error implements error.
func (u *Unwell) Error() string { return u.reason }

// Reason describes why something is not healthy, in a form that can be shown. It is one line of at most 240
// bytes, valid UTF-8, without control characters, whatever the response was.
func Reason(err error) string {
	s := strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, err.Error())
	s = strings.Join(strings.Fields(s), " ")
	if len(s) <= maxReason {
		return s
	}
	return truncate(s, maxReason-len("…")) + "…"
}

// quote shows the beginning of a response.
func quote(b []byte) string {
	if len(b) <= maxQuote {
		return strconv.QuoteToASCII(string(b))
	}
	q := strconv.QuoteToASCII(truncate(string(b), maxQuote))
	return strings.TrimSuffix(q, `"`) + `…"`
}

// truncate returns the first n bytes of s, or a few less if that would split a character.
func truncate(s string, n int) string {
	for less := range utf8.UTFMax {
		if utf8.RuneStart(s[n-less]) {
			return s[:n-less]
		}
	}
	return s[:n] // s is not valid UTF-8
}
