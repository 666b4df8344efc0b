package compare

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

// check is the beginning of a check that a server got. One that only connects is not seen: HAProxy ends it before the
// server accepts it.
type check struct {
	what   string
	header http.Header // nil unless it is HTTP
}

func (m *mock) recordCheck(k link, c check) {
	if k.tls {
		c.what = strings.TrimSpace("TLS " + c.what)
	}
	if k.proxy != "" {
		c.what = "PROXY " + c.what
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if all := m.checks[k.server]; len(all) < 16 && !slices.ContainsFunc(all, func(o check) bool { return o.what == c.what }) {
		m.checks[k.server] = append(all, c)
	}
}

// checksOf returns the different checks that a server got, in order. On a busy machine a check may give up after its TLS
// handshake, so a mere handshake counts only if no check went further.
func (m *mock) checksOf(server string) []check {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := m.checks[server]
	whole := slices.DeleteFunc(slices.Clone(all), func(c check) bool {
		return strings.HasSuffix(c.what, "TLS") && slices.ContainsFunc(all, func(o check) bool { return strings.HasPrefix(o.what, c.what+" ") })
	})
	slices.SortFunc(whole, func(a, b check) int { return strings.Compare(a.what, b.what) })
	return whole
}

// greetAfter is how long a server whose check expects a greeting waits for the client to speak first.
const greetAfter = 150 * time.Millisecond

// greetingOf returns what a server says first.
func greetingOf(s *haproxy.TestServer) string {
	switch {
	case s.Check == "smtpchk":
		return "220 mock\r\n"
	case s.Check == "mysql-check":
		const hello = "\x0a8.0.0\x00\x01\x00\x00\x00abcdefgh\x00\xff\xf7\x21\x02\x00\x08\x00\x15\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00ijklmnopqrst\x00mysql_native_password\x00"
		return string([]byte{byte(len(hello)), 0, 0, 0}) + hello
	case s.Greets:
		return strings.Join(s.Expected, "\r\n") + "\r\n"
	}
	return ""
}

// begin returns the first bytes that a client sends, and leaves them in r. It greets a client that waits, and
// HAProxy's check of MySQL, which sends its login before it reads the greeting.
func begin(c net.Conn, r *bufio.Reader, s *haproxy.TestServer) []byte {
	if greeting := greetingOf(s); greeting != "" && (waits(c, r) || s.Check == "mysql-check" && sentMySQLLogin(r)) {
		io.WriteString(c, greeting)
	}
	r.Peek(1)
	first, _ := r.Peek(r.Buffered()) // cannot fail: the bytes are there
	return slices.Clone(first)
}

// sentMySQLLogin reports whether r begins with a short packet of MySQL that has the sequence number 1.
func sentMySQLLogin(r *bufio.Reader) bool {
	head, err := r.Peek(4)
	return err == nil && string(head[1:]) == "\x00\x00\x01"
}

// waits reports whether a client waits for the server to speak first.
func waits(c net.Conn, r *bufio.Reader) bool {
	c.SetReadDeadline(time.Now().Add(greetAfter))
	_, err := r.Peek(1)
	c.SetReadDeadline(time.Now().Add(time.Minute))
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// serveCheck answers a check that is not HTTP.
func (m *mock) serveCheck(c net.Conn, r *bufio.Reader, first []byte, k link, s *haproxy.TestServer) {
	if len(first) == 0 {
		if k.tls {
			m.recordCheck(k, check{})
		}
		return
	}
	what, reply := "", strings.Join(s.Expected, "\r\n")+"\r\n"
	switch s.Check {
	case "mysql-check":
		what, reply = "a login to MySQL", "\x07\x00\x00\x02\x00\x00\x00\x02\x00\x00\x00"
	case "pgsql-check":
		_, user, _ := strings.Cut(string(first), "user\x00")
		user, _, _ = strings.Cut(user, "\x00")
		what, reply = "a login to PostgreSQL as "+user, "R\x00\x00\x00\x08\x00\x00\x00\x00Z\x00\x00\x00\x05I"
	case "ldap-check":
		what, reply = "a bind of LDAP", "\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00"
	case "smtpchk":
		reply = "250 mock\r\n"
	case "redis-check":
		reply = "+PONG\r\n"
	}
	if what == "" {
		line, _, _ := strings.Cut(string(first), "\n")
		if what = fmt.Sprintf("%q", strings.TrimSpace(line)); strings.HasPrefix(strings.ToUpper(line), "AUTH") {
			what = "AUTH" // without the password
		}
	}
	m.recordCheck(k, check{what: what})
	for buf := make([]byte, 4096); !m.failsCheck(s); {
		if _, err := r.Read(buf); err != nil {
			return
		}
		io.WriteString(c, reply)
	}
}

// checks compares the checks that a server got.
func (v *verdict) checks(old, now []check) {
	describe := func(all []check) string {
		var texts []string
		for _, c := range all {
			texts = append(texts, c.what)
		}
		return or(strings.Join(texts, ", "), "nothing")
	}
	if v.differ("the check sends", describe(old), describe(now)) {
		return
	}
	for i := range old {
		a, b := old[i].header.Clone(), now[i].header.Clone()
		for _, name := range []string{"Host", "User-Agent"} {
			if len(a[name]) == 0 && len(b[name]) > 0 {
				v.intend(checksNameThemselves)
				delete(b, name)
			}
		}
		v.headers("the server", a, b)
	}
}
