// Package accesslog writes a line about each request or TCP connection. The line is JSON, or has the form of
// HAProxy's option httplog or tcplog, for tools that read that. The package is pure: it waits for nothing,
// keeps nothing, and in steady state allocates nothing.
//
// A client cannot break a line: bytes that could end the line, or one of its fields, are escaped.
package accesslog

import (
	"encoding/hex"
	"net/netip"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// Never is the duration of a phase that was not reached.
const Never time.Duration = -1

// MaxField bounds each text from a client, in bytes. Longer texts are cut.
const MaxField = 2048

// Entry is one request or TCP connection. All fields except Time and Frontend may be zero. This package keeps no
// reference to an Entry's texts, so the caller may reuse their memory.
type Entry struct {
	Time     time.Time // when its first byte came
	Frontend string
	Client   netip.AddrPort
	// Source is the address by which the client is limited. Only JSON shows it, and only if it differs from Client.
	Source netip.Addr
	Trace  [16]byte // the request's trace, in JSON only; zero: none
	TCP    bool     // a TCP connection without a request
	TLS    bool

	Method, Host, Target, UserAgent, Referer []byte // Method is empty if the request was not understood
	Minor                                    int    // the minor version of HTTP/1
	HTTP2, HTTP3                             bool   // both are set for HTTP/3

	User        string             // the user who was authenticated by a password, or by a sign-in service
	Certificate *route.Certificate // the client's certificate

	Rule, Pool, Backend string
	BackendName         string // from the configuration
	Status              int    // 0: no response was sent
	In, Out             uint64

	// How long the phases took; Never for one that was not reached.
	Request  time.Duration // from its first byte until its head was complete
	Queue    time.Duration // until the first attempt on a backend
	Connect  time.Duration // until there was a connection to the backend that answered
	Response time.Duration // until the head of that backend's response had come
	Total    time.Duration // from the first byte until the last one of the response was with the kernel

	// Flags say how the request or connection ended, like the first two characters of HAProxy's termination state.
	// Flags[0] is the side that ended it: C the client, c a timeout of the client, S the backend, s a timeout of the
	// backend, P this proxy after an error or a refusal, L this proxy with a regular response of its own. Flags[1] is
	// the phase: R the request, Q the queue, C connecting, H the head of the response, D data. Both are '-' after a
	// normal end.
	Flags  [2]byte
	Reason string // why the proxy ended the request or connection, as a keyword that never changes

	Retries      int
	Redispatched bool
	// These count the connections and requests under way, like HAProxy's actconn, feconn, beconn and srv_conn.
	Conns, FrontendConns, PoolConns, BackendConns int64
}

// plain appends a text. It writes bytes that could end a field or a line as '_'.
func plain(dst []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c <= ' ' || c == 0x7f || c == '"' {
			dst = append(dst, '_')
		} else {
			dst = append(dst, c)
		}
	}
	return dst
}

func cut(b []byte) []byte { return b[:min(len(b), MaxField)] }

// none is what HAProxy writes if there is no server.
const none = "<NOSRV>"

// AppendHAProxy appends a line in the form of HAProxy's option httplog, or tcplog for TCP
// (configuration manual, 8.2.2 and 8.2.3), and a line feed:
//
//	192.0.2.1:40000 [30/Nov/2026:16:04:16.123] http web/s1 0/0/1/12/14 200 243 - - ---- 5/4/1/1/0 0/0 "GET /a HTTP/1.1"
func AppendHAProxy(dst []byte, e *Entry) []byte {
	dst = e.Client.Addr().AppendTo(dst)
	dst = strconv.AppendUint(append(dst, ':'), uint64(e.Client.Port()), 10)
	dst = e.Time.AppendFormat(append(dst, " ["...), "02/Jan/2006:15:04:05.000")
	dst = plain(append(dst, "] "...), e.Frontend)
	if e.TLS {
		dst = append(dst, '~')
	}
	pool, backend := e.Pool, e.Backend
	if pool == "" {
		pool = e.Frontend
	}
	if backend == "" {
		backend = none
	}
	dst = plain(append(dst, ' '), pool)
	dst = plain(append(dst, '/'), backend)
	dst = append(dst, ' ')
	if !e.TCP {
		dst = append(appendMillis(dst, int64(e.Request)), '/')
	}
	dst = append(appendMillis(dst, int64(e.Queue)), '/')
	dst = append(appendMillis(dst, int64(e.Connect)), '/')
	if !e.TCP {
		dst = append(appendMillis(dst, int64(e.Response)), '/')
	}
	dst = append(appendMillis(dst, int64(e.Total)), ' ')
	if !e.TCP {
		status := int64(e.Status)
		if status == 0 {
			status = -1
		}
		dst = append(strconv.AppendInt(dst, status, 10), ' ')
	}
	dst = strconv.AppendUint(dst, e.Out, 10)
	if !e.TCP {
		dst = append(dst, " - -"...)
	}
	dst = append(append(dst, ' '), flag(e.Flags[0]), flag(e.Flags[1]))
	if !e.TCP {
		dst = append(dst, "--"...)
	}
	for i, n := range [4]int64{e.Conns, e.FrontendConns, e.PoolConns, e.BackendConns} {
		dst = strconv.AppendInt(append(dst, " /"[min(i, 1)]), n, 10)
	}
	dst = append(dst, '/')
	if e.Redispatched {
		dst = append(dst, '+')
	}
	dst = append(strconv.AppendInt(dst, int64(e.Retries), 10), " 0/0"...)
	if !e.TCP {
		dst = append(e.appendLine(append(dst, ` "`...)), '"')
	}
	return append(dst, '\n')
}

func flag(c byte) byte {
	if c == 0 {
		return '-'
	}
	return c
}

func appendMillis(dst []byte, d int64) []byte {
	if d < 0 {
		return append(dst, "-1"...)
	}
	return strconv.AppendInt(dst, d/1e6, 10)
}

// appendLine appends the request line.
func (e *Entry) appendLine(dst []byte) []byte {
	if len(e.Method) == 0 {
		return append(dst, "<BADREQ>"...)
	}
	dst = append(encode(dst, e.Method), ' ')
	if len(e.Target) == 0 { // so that the line keeps its number of fields
		dst = append(dst, '-')
	}
	dst = encode(dst, cut(e.Target))
	return append(dst, e.proto()...)
}

func (e *Entry) proto() string {
	switch {
	case e.HTTP3:
		return " HTTP/3.0"
	case e.HTTP2:
		return " HTTP/2.0"
	case e.Minor == 0:
		return " HTTP/1.0"
	}
	return " HTTP/1.1"
}

// encode writes quotes, "#" and everything that is not visible ASCII as "#" and two hex digits, as HAProxy does.
func encode(dst, s []byte) []byte {
	const hex = "0123456789ABCDEF"
	for _, c := range s {
		if c <= ' ' || c >= 0x7f || c == '"' || c == '#' {
			dst = append(dst, '#', hex[c>>4], hex[c&15])
		} else {
			dst = append(dst, c)
		}
	}
	return dst
}

// AppendJSON appends a line of JSON. Missing values are left out. Times are in milliseconds.
func AppendJSON(dst []byte, e *Entry) []byte {
	dst = e.Time.UTC().AppendFormat(append(dst, `{"time":"`...), "2006-01-02T15:04:05.000Z")
	dst = quote(append(dst, `","frontend":`...), []byte(e.Frontend))
	dst = e.Client.AppendTo(append(dst, `,"client":"`...))
	dst = append(dst, '"')
	if e.Source.IsValid() && e.Source != e.Client.Addr() {
		dst = append(e.Source.AppendTo(append(dst, `,"source":"`...)), '"')
	}
	if e.TLS {
		dst = append(dst, `,"tls":true`...)
	}
	if !e.TCP && len(e.Method) > 0 {
		dst = quote(append(dst, `,"method":`...), e.Method)
		dst = optional(dst, `,"host":`, e.Host)
		dst = quote(append(dst, `,"target":`...), cut(e.Target))
		dst = append(append(append(dst, `,"proto":"`...), e.proto()[1:]...), '"')
	}
	if e.Trace != ([16]byte{}) {
		dst = append(hex.AppendEncode(append(dst, `,"trace":"`...), e.Trace[:]), '"')
	}
	dst = optional(dst, `,"user":`, []byte(e.User))
	if c := e.Certificate; c != nil {
		dst = optional(dst, `,"client_subject":`, []byte(c.Subject))
		dst = optional(dst, `,"client_fingerprint":`, []byte(c.Fingerprint))
	}
	dst = optional(dst, `,"rule":`, []byte(e.Rule))
	dst = optional(dst, `,"pool":`, []byte(e.Pool))
	dst = optional(dst, `,"backend":`, []byte(e.Backend))
	dst = optional(dst, `,"backend_name":`, []byte(e.BackendName))
	if e.Status != 0 {
		dst = strconv.AppendInt(append(dst, `,"status":`...), int64(e.Status), 10)
	}
	dst = strconv.AppendUint(append(dst, `,"bytes_in":`...), e.In, 10)
	dst = strconv.AppendUint(append(dst, `,"bytes_out":`...), e.Out, 10)
	dst = millis(dst, `,"request_ms":`, e.Request)
	dst = millis(dst, `,"queue_ms":`, e.Queue)
	dst = millis(dst, `,"connect_ms":`, e.Connect)
	dst = millis(dst, `,"response_ms":`, e.Response)
	dst = millis(dst, `,"total_ms":`, e.Total)
	if e.Retries > 0 {
		dst = strconv.AppendInt(append(dst, `,"retries":`...), int64(e.Retries), 10)
	}
	dst = append(append(dst, `,"flags":"`...), flag(e.Flags[0]), flag(e.Flags[1]), '"')
	dst = optional(dst, `,"reason":`, []byte(e.Reason))
	dst = optional(dst, `,"user_agent":`, e.UserAgent)
	dst = optional(dst, `,"referer":`, e.Referer)
	return append(dst, "}\n"...)
}

func optional(dst []byte, key string, value []byte) []byte {
	if len(value) == 0 {
		return dst
	}
	return quote(append(dst, key...), cut(value))
}

func millis(dst []byte, key string, d time.Duration) []byte {
	if d < 0 {
		return dst
	}
	return strconv.AppendFloat(append(dst, key...), float64(d.Microseconds())/1e3, 'f', -1, 64)
}

// quote appends s as a string of JSON; what is not UTF-8 becomes U+FFFD.
func quote(dst, s []byte) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	for i := 0; i < len(s); {
		c := s[i]
		switch {
		case c == '"' || c == '\\':
			dst = append(dst, '\\', c)
		case c < ' ' || c == 0x7f:
			dst = append(dst, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		case c < utf8.RuneSelf:
			dst = append(dst, c)
		default:
			r, n := utf8.DecodeRune(s[i:])
			if r == 0x2028 || r == 0x2029 { // some programs take them for line ends
				dst = append(dst, '\\', 'u', '2', '0', '2', hex[r&15])
			} else {
				dst = utf8.AppendRune(dst, r)
			}
			i += n
			continue
		}
		i++
	}
	return append(dst, '"')
}
