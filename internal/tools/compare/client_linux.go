package compare

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"time"
)

// answer is all that client and server saw of one question.
type answer struct {
	failure string // why no response came; "" if one did
	status  int
	header  http.Header
	body    string

	version, certificate, alpn string // of TLS
	askedForCertificate        bool

	got    *received      // nil: no server got the request
	shares map[string]int // how often each server got a repeated request
}

// serversOwn stands for the certificate of any mock.
const serversOwn = "the server's own"

// Failures.
const (
	refused = "the connection is refused"
	closed  = "the connection is closed"
	silent  = "no answer"
	tooLate = "no time was left to ask"
)

// failureOf tells failures apart as far as a client would. A reset, a close and an alert of TLS are all the same to it.
func failureOf(err error) string {
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return refused
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return silent
	}
	return closed
}

// repetitions is how often a repeated question is asked.
const repetitions = 60

// ask asks one question.
func (s *side) ask(ctx context.Context, q question) answer {
	a := s.request(ctx, q)
	if !q.kind.repeats() || a.got == nil {
		return a
	}
	if q.kind == withCookie {
		q.headers = append(q.headers, a.cookies()...)
	}
	a.shares = map[string]int{}
	for range repetitions {
		got := s.request(ctx, q).got
		if got == nil {
			a.shares["no server"]++
			break
		}
		a.shares[got.server]++
	}
	return a
}

// cookies returns the headers with which a client sends the cookies of a response back.
func (a answer) cookies() (headers [][2]string) {
	for _, line := range a.header["Set-Cookie"] {
		cookie, _, _ := strings.Cut(line, ";")
		headers = append(headers, [2]string{"Cookie", cookie})
	}
	return headers
}

func (s *side) request(ctx context.Context, q question) (a answer) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	mark := fmt.Sprintf("%d %d %s", s.asked.Add(1), cmp.Or(q.status, 200), cmp.Or(q.contentType, "text/html"))
	c, err := s.connect(ctx, q, &a)
	if err == nil {
		defer c.Close()
		if a.alpn == "h2" {
			return a // the handshake was the question
		}
		err = exchange(c, q, mark, &a)
	}
	if err != nil {
		a.failure = failureOf(err)
	}
	if a.got = s.mock.take(mark); a.got != nil {
		a.got.fromClient = a.got.peer == q.From && !q.From.IsLoopback()
	}
	return a
}

// connect makes the connection, with its PROXY header and its handshake.
func (s *side) connect(ctx context.Context, q question, a *answer) (c net.Conn, err error) {
	err = s.host.Do(func() error {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: q.From.AsSlice()}}
		c, err = d.DialContext(ctx, "tcp", q.To.String())
		return err
	})
	if err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	c.SetDeadline(deadline)
	if q.Proxy { // a failure shows in what follows
		fmt.Fprintf(c, "PROXY %s %s %s 4711 %d\r\n", map[bool]string{true: "TCP4", false: "TCP6"}[q.From.Is4()], q.From, q.To.Addr(), q.To.Port())
	}
	if !q.TLS {
		return c, nil
	}
	config := &tls.Config{
		InsecureSkipVerify: true, // the certificates are compared instead
		MinVersion:         tls.VersionTLS10, MaxVersion: q.maxTLS, NextProtos: q.alpn,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			a.askedForCertificate = true
			return s.authorities.client(q.Bind.Authority, q.certificate)
		},
	}
	if !q.noSNI {
		config.ServerName, _, _ = strings.Cut(q.Host, ":")
	}
	t := tls.Client(c, config)
	if err := t.Handshake(); err != nil {
		c.Close()
		return nil, err
	}
	state := t.ConnectionState()
	leaf := state.PeerCertificates[0]
	a.version, a.alpn, a.certificate = tls.VersionName(state.Version), state.NegotiatedProtocol, serversOwn
	if leaf.Subject.CommonName != mockName {
		a.certificate = fmt.Sprintf("%q (%.4x)", leaf.Subject, sha256.Sum256(leaf.Raw))
	}
	return t, nil
}

// exchange writes the request as it is, which no client library would do, and reads the response.
func exchange(c net.Conn, q question, mark string, a *answer) error {
	var w bytes.Buffer
	fmt.Fprintf(&w, "%s %s %s\r\nHost: %s\r\n%s: %s\r\n", q.Method, q.Path, map[bool]string{false: "HTTP/1.1", true: "HTTP/1.0"}[q.http10], q.Host, markHeader, mark)
	for _, h := range append([][2]string{q.Header}, q.headers...) {
		if h[0] != "" {
			fmt.Fprintf(&w, "%s: %s\r\n", h[0], h[1])
		}
	}
	if q.body != "" {
		fmt.Fprintf(&w, "Content-Length: %d\r\n", len(q.body))
	}
	c.Write(append(w.Bytes(), "\r\n"+q.body...)) // a refusal may have come already, so read in any case
	r := bufio.NewReader(io.LimitReader(c, 16<<20))
	for { // a server that speaks first may have greeted
		if begin, err := r.Peek(7); err != nil {
			return err
		} else if string(begin) == "HTTP/1." {
			break
		}
		r.Discard(1)
	}
	got, err := http.ReadResponse(r, &http.Request{Method: q.Method})
	if err != nil {
		return err
	}
	a.status, a.header = got.StatusCode, got.Header
	var body io.Reader = got.Body
	switch {
	case q.Method == "HEAD", q.Method == "CONNECT" && a.status == 200:
		return nil
	case a.status == 101:
		io.WriteString(c, "ping")
		body = io.LimitReader(r, 4)
	case got.Header.Get("Content-Encoding") == "gzip":
		if unpacked, err := gzip.NewReader(body); err == nil {
			body = unpacked
		}
	}
	text, err := io.ReadAll(body)
	if a.body = string(text); err != nil {
		a.body += " (cut off)"
	}
	return nil
}

// requestTimeout limits one response. It is longer than the pauses of three retries.
const requestTimeout = 4 * time.Second
