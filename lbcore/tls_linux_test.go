package lbcore_test

import (
	"bufio"
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quic-go/quic-go/http3"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// withTLS gives the frontend certificates of a.
func withTLS(c *lbcore.TLSConfig) testbedOption {
	return func(_ *lbcore.Config, fe *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { fe.TLS = c }
}

// dialTLS connects a client that trusts a.
func (l *testbed) dialTLS(cfg *tls.Config) (*rawTLS, error) {
	l.t.Helper()
	c := l.dial()
	conn := tls.Client(c.TCPConn, cfg)
	if err := conn.Handshake(); err != nil {
		return nil, err
	}
	return &rawTLS{conn, bufio.NewReader(conn), c}, nil
}

func (l *testbed) mustTLS(cfg *tls.Config) *rawTLS {
	l.t.Helper()
	c, err := l.dialTLS(cfg)
	must(l.t, err)
	return c
}

type rawTLS struct {
	*tls.Conn
	r   *bufio.Reader
	raw *rawConn
}

func (c *rawTLS) send(s string) { _, _ = io.WriteString(c, s) }

func (c *rawTLS) response(t *testing.T) (*http.Response, string) {
	t.Helper()
	resp, err := http.ReadResponse(c.r, nil)
	if err != nil {
		t.Fatalf("no answer: %v", err)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("answer %s: body: %v", resp.Status, err)
	}
	return resp, string(body)
}

func trusting(a *authority, name string) *tls.Config {
	return &tls.Config{RootCAs: a.pool(), ServerName: name}
}

func TestAKeptTLSConnectionIsServedLikeAnother(t *testing.T) {
	a := newAuthority(t)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%s %s %d", r.Header.Get("X-Forwarded-Proto"), r.Method, len(body))
		})), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
		cfg := trusting(a, "x")
		cfg.MaxVersion = version
		c := l.mustTLS(cfg)
		for i := range 5 {
			c.send(get)
			if resp, body := c.response(t); resp.StatusCode != 200 || body != "https GET 0" {
				t.Fatalf("answer %d: %s %q", i, resp.Status, body)
			}
			c.send(post(100_000 * i))
			if resp, body := c.response(t); resp.StatusCode != 200 || body != fmt.Sprintf("https POST %d", 100_000*i) {
				t.Fatalf("answer %d: %s %q", i, resp.Status, body)
			}
		}
		n := l.counters()
		if n.TLS.Handshakes != 1 || n.TLS.Failed.Total() != 0 || n.Requests != 10 || n.Accepted != 1 {
			t.Errorf("counters %+v", n)
		}
		must(t, c.Close())
		testenv.Until(t, "the connection's end", func() bool { return l.counters().Current == 0 })
	}
}

// Bodies pass unchanged, however they are framed. A client that reads nothing stops the backend, since TLS
// takes no more than it can send.
func TestBodiesPassTLSUnchangedAndASlowClientStopsTheBackend(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	const size = 16 << 20
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	transport := &http.Transport{TLSClientConfig: trusting(a, "x")}
	t.Cleanup(transport.CloseIdleConnections)
	for _, framing := range []string{"length", "chunked", "close"} {
		req, err := http.NewRequest("POST", "https://"+l.addr+"/?size=3000000&framing="+framing, pattern(5<<20, 1))
		must(t, err)
		if framing == "length" {
			req.ContentLength = 5 << 20
		}
		resp, err := transport.RoundTrip(req)
		must(t, err)
		got := sum(resp.Body)
		resp.Body.Close()
		if resp.Header.Get("X-Received") != sum(pattern(5<<20, 1)) || got != sum(pattern(3_000_000, 2)) {
			t.Errorf("%s: one side received something else", framing)
		}
	}
	before := l.poolState().Backends[0].Counters.BytesIn
	c := l.mustTLS(trusting(a, "x"))
	c.send(fmt.Sprintf("GET /?size=%d&framing=length HTTP/1.1\r\nHost: x\r\n\r\n", size))
	testenv.Until(t, "the client's socket is full", func() bool { return lbcore.WaitsForClient(l.Proxy) })
	l.waitStalled()
	if taken := l.poolState().Backends[0].Counters.BytesIn - before; taken > size*3/4 {
		t.Errorf("%d bytes were taken from the backend for a client that reads nothing", taken)
	}
	if _, body := c.response(t); sum(strings.NewReader(body)) != sum(pattern(size, 2)) {
		t.Error("the client received something else")
	}
}

func TestTheCertificateIsChosenByName(t *testing.T) {
	a := newAuthority(t)
	rsa := a.signRSA("both.example.com")
	l := newTestbed(t, nil, withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{
		a.sign("default.example.org"), a.sign("www.example.com"), a.sign("*.example.com", "example.com"), rsa, a.sign("both.example.com"),
	}}))
	for _, c := range []struct{ ask, get string }{
		{"www.example.com", "www.example.com"},
		{"WWW.Example.com", "www.example.com"},
		{"other.example.com", "*.example.com"},
		{"example.com", "*.example.com"},
		{"a.b.example.com", "default.example.org"},
		{"", "default.example.org"},
		{"elsewhere.net", "default.example.org"},
		{"both.example.com", "both.example.com"},
	} {
		conn := l.mustTLS(&tls.Config{InsecureSkipVerify: true, ServerName: c.ask})
		if got := conn.ConnectionState().PeerCertificates[0].DNSNames[0]; got != c.get {
			t.Errorf("asked for %q: got the certificate of %q, want %q", c.ask, got, c.get)
		}
	}
	// An old client that knows only RSA gets the RSA certificate.
	conn := l.mustTLS(&tls.Config{
		InsecureSkipVerify: true, ServerName: "both.example.com", MaxVersion: tls.VersionTLS12,
		CipherSuites: []uint16{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256},
	})
	if !conn.ConnectionState().PeerCertificates[0].Equal(rsa.Leaf) {
		t.Error("a client that knows RSA alone got the other certificate")
	}
}

func TestHandshakesThatFailAreCountedByReason(t *testing.T) {
	t.Parallel()
	a, untrusted := newAuthority(t), newAuthority(t)
	l := newTestbed(t, nil, withTLS(&lbcore.TLSConfig{
		Certificates: []tls.Certificate{a.sign("x")}, MinVersion: tls.VersionTLS13,
		ClientCerts: lbcore.ClientCertsRequired, ClientCAs: a.pool(),
	}), distinctTimeouts)
	l.acceptSilentClients()
	try := func(cfg *tls.Config) {
		raw := l.dial()
		defer raw.Close()
		c := tls.Client(raw.TCPConn, cfg)
		err := c.Handshake()
		if err == nil { // with TLS 1.3, a client learns only with the first byte that it is refused
			_, err = c.Read(make([]byte, 1))
		}
		if err == nil {
			t.Error("a handshake that must fail succeeds")
		}
	}
	old := trusting(a, "x")
	old.MaxVersion = tls.VersionTLS12
	try(old)
	h2 := trusting(a, "x")
	h2.NextProtos = []string{"h3"}
	try(h2)
	try(trusting(untrusted, "x"))
	try(trusting(a, "x"))
	bad := trusting(a, "x")
	bad.Certificates = []tls.Certificate{untrusted.sign("me")}
	bad.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &bad.Certificates[0], nil }
	try(bad)
	openSSL, inTheClear := l.dial(), trusting(a, "x")
	inTheClear.VerifyConnection = func(tls.ConnectionState) error {
		openSSL.send("\x15\x03\x03\x00\x02\x02\x30") // unknown_ca
		return openSSL.CloseWrite()
	}
	_ = tls.Client(openSSL.TCPConn, inTheClear).Handshake()
	plain := l.dial()
	plain.send(get)
	l.dial().Close()
	half := l.dial()
	half.send("\x16\x03\x01\x02\x00\x01")
	quiet := l.dial()
	want := lbcore.TLSFailures{Timeout: 2, Gone: 1, NotTLS: 1, NoCommon: 2, Certificate: 2, Refused: 2}
	testenv.Until(t, "the others are counted", func() bool { return l.counters().TLS.Failed.Total() == want.Total()-want.Timeout })
	l.after(handshakeTimeout, "a handshake is given up", func() bool { return l.counters().TLS.Failed.Timeout > 0 })
	testenv.Until(t, "all are counted", func() bool { return l.counters().TLS.Failed.Total() == want.Total() })
	if got := l.counters().TLS; got.Failed != want || got.Handshakes != 0 {
		t.Errorf("counted %+v, want %+v", got, want)
	}
	half.ended(t)
	quiet.ended(t)
	plain.Close()
	half.Close()
	quiet.Close()
	testenv.Until(t, "nothing is left", func() bool { return l.counters().Current == 0 })
}

func TestAClientCertificateLetsIn(t *testing.T) {
	a, untrusted := newAuthority(t), newAuthority(t)
	for _, mode := range []lbcore.ClientCerts{lbcore.ClientCertsOptional, lbcore.ClientCertsRequired} {
		l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withTLS(&lbcore.TLSConfig{
			Certificates: []tls.Certificate{a.sign("x")}, ClientCerts: mode, ClientCAs: a.pool(),
		}))
		roundTrip := func(certs ...tls.Certificate) error {
			cfg := trusting(a, "x")
			if len(certs) > 0 {
				cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certs[0], nil }
			}
			c, err := l.dialTLS(cfg)
			if err != nil {
				return err
			}
			c.send(get)
			_, err = http.ReadResponse(c.r, nil)
			return err
		}
		if err := roundTrip(a.sign("me")); err != nil {
			t.Errorf("%s: with a good certificate: %v", mode, err)
		}
		if err := roundTrip(untrusted.sign("me")); err == nil {
			t.Errorf("%s: a stranger's certificate lets in", mode)
		}
		if err := roundTrip(); (err == nil) != (mode == lbcore.ClientCertsOptional) {
			t.Errorf("%s: without a certificate: %v", mode, err)
		}
	}
}

// Clients that are connected already must show a certificate, too. They are asked for it on a new connection, so the
// reload costs no request.
func TestAReloadThatRequiresClientCertificatesAsksEveryClient(t *testing.T) {
	a := newAuthority(t)
	mine := a.sign("me")
	client := &tls.Config{
		RootCAs: a.pool(), ServerName: "x",
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &mine, nil },
	}
	for name, tr := range map[string]http.RoundTripper{
		"HTTP/1": &http.Transport{TLSClientConfig: client.Clone()},
		"HTTP/2": &http.Transport{TLSClientConfig: client.Clone(), ForceAttemptHTTP2: true},
		"HTTP/3": &http3.Transport{TLSClientConfig: client.Clone()},
	} {
		t.Run(name, func(t *testing.T) {
			var datagrams string
			l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withHTTP3(t, &datagrams))
			at := l.addr
			if name == "HTTP/3" {
				at = datagrams
			}
			c := &http.Client{Transport: tr, Timeout: time.Minute}
			defer c.CloseIdleConnections()
			reload := func(mode lbcore.ClientCerts, who *authority) {
				t.Helper()
				l.fe.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}, ClientCerts: mode, ClientCAs: who.pool()}
				must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
			}
			roundTrip := func() error {
				resp, err := c.Get("https://" + at)
				if err != nil {
					return err
				}
				defer resp.Body.Close()
				_, err = io.Copy(io.Discard, resp.Body)
				if resp.StatusCode != 200 {
					t.Errorf("%s", resp.Status)
				}
				return err
			}
			asksOn := func(connections uint64) {
				t.Helper()
				testenv.Until(t, fmt.Sprintf("the client is on connection %d", connections), func() bool {
					must(t, roundTrip())
					return l.counters().TLS.Handshakes == connections
				})
			}
			reload(lbcore.ClientCertsNone, a)
			asksOn(1)
			reload(lbcore.ClientCertsRequired, a)
			asksOn(2)
			reload(lbcore.ClientCertsRequired, a) // the same again
			for range 3 {
				asksOn(2)
			}
			reload(lbcore.ClientCertsRequired, newAuthority(t))
			testenv.Until(t, "a certificate that others have signed is refused", func() bool { return roundTrip() != nil })
		})
	}
}

// close_notify announces the end of a TLS stream before the connection ends. Without it, a client cannot tell a
// whole response from one that was cut off.
func TestTheEndOfTheStreamIsTold(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}), distinctTimeouts)
	for name, request := range map[string]string{
		"after the last answer": "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
		"after a refusal":       "GET / HTTP/3.1\r\n\r\n",
		"after the idle time":   get,
	} {
		t.Run(name, func(t *testing.T) {
			c := l.dial()
			spy := &alerts{Conn: c.TCPConn}
			conn := tls.Client(spy, trusting(a, "x"))
			_, err := io.WriteString(conn, request)
			must(t, err)
			r := bufio.NewReader(conn)
			if _, err := r.Peek(1); err == nil && request == get {
				l.advance(idleTimeout)
			}
			got, err := io.ReadAll(r)
			if err != nil || !bytes.HasPrefix(got, []byte("HTTP/1.1 ")) {
				t.Fatalf("%q, %v", got, err)
			}
			if spy.ended {
				t.Error("the connection ended before close_notify")
			}
		})
	}
}

// alerts records that the connection's own end was read.
type alerts struct {
	net.Conn
	ended bool
}

func (a *alerts) Read(p []byte) (int, error) {
	n, err := a.Conn.Read(p)
	a.ended = a.ended || errors.Is(err, io.EOF)
	return n, err
}

// A client that has sent close_notify still gets its response, since it has ended only its own side.
func TestAClientMayCloseItsSideOfTLSAndIsAnswered(t *testing.T) {
	a := newAuthority(t)
	release := make(chan bool)
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, _ *http.Request) {
		<-release
		_, _ = io.WriteString(w, "late")
	})), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	c := l.mustTLS(trusting(a, "x"))
	c.send(get)
	must(t, c.CloseWrite())
	lbcore.Settle(l.Proxy)
	close(release)
	if _, body := c.response(t); body != "late" {
		t.Errorf("answer %q", body)
	}
	if rest, err := io.ReadAll(c.r); len(rest) > 0 || err != nil {
		t.Errorf("then %q, %v", rest, err)
	}
}

func TestADrainEndsTLSConnectionsBehindAnAnswer(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	c := l.mustTLS(trusting(a, "x"))
	c.send(get)
	c.response(t)
	l.Drain()
	c.send(get + get + get) // sent ahead: all are answered, the last one ends
	for i := range 3 {
		if resp, _ := c.response(t); resp.Close != (i == 2) {
			t.Errorf("answer %d says close: %v", i, resp.Close)
		}
	}
	if rest, err := io.ReadAll(c.r); len(rest) > 0 || err != nil {
		t.Errorf("then %q, %v", rest, err)
	}
}

func TestCertificatesAreReplacedUnderLiveConnections(t *testing.T) {
	a := newAuthority(t)
	first, second := a.sign("x"), a.sign("x")
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{first}}))
	old := l.mustTLS(trusting(a, "x"))
	fe := l.fe
	fe.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{second}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{fe}))
	if c := l.mustTLS(trusting(a, "x")); !c.ConnectionState().PeerCertificates[0].Equal(second.Leaf) {
		t.Error("a new connection got the old certificate")
	}
	for range 3 {
		old.send(get)
		if resp, _ := old.response(t); resp.StatusCode != 200 || resp.Close {
			t.Fatalf("the old connection: %s, close %v", resp.Status, resp.Close)
		}
	}
	fe.TLS = &lbcore.TLSConfig{}
	if err := l.SetFrontends([]lbcore.FrontendConfig{fe}); err == nil || !strings.Contains(err.Error(), "0 certificates") {
		t.Errorf("a set without certificates: %v", err)
	}
	if c := l.mustTLS(trusting(a, "x")); !c.ConnectionState().PeerCertificates[0].Equal(second.Leaf) {
		t.Error("a bad set took the certificate away")
	}
}

func TestRunEndsAHandshakeUnderWay(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, nil, withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	c := l.dial()
	c.send("\x16\x03\x01\x02\x00\x01") // the beginning of a greeting; a goroutine waits for the rest
	testenv.Until(t, "the handshake is under way", func() bool { return lbcore.HandshakesUnderWay(l.Proxy) == 1 })
	l.stop()
}

// When Run ends, it waits for the handshakes under way, so no other may begin.
func TestNoHandshakeBeginsWhenRunEnds(t *testing.T) {
	l := newTestbed(t, nil)
	if begun, err := lbcore.HandshakeDuringShutdown(l.Proxy); begun != 0 || err == nil {
		t.Errorf("%d have begun, and the error is %v", begun, err)
	}
}

// Handshakes beyond the bound wait for those before them, and begin when one has ended.
func TestHandshakesBeyondTheBoundWait(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, nil, oneLoop, withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	defer lbcore.BoundHandshakes(l.Proxy, 2)()
	stalled := []*rawConn{l.dial(), l.dial()}
	for _, c := range stalled {
		c.send("\x16\x03\x01\x02\x00\x01")
	}
	testenv.Until(t, "two are under way", func() bool { return lbcore.HandshakesUnderWay(l.Proxy) == 2 })
	done := make(chan error, 3)
	for range 3 {
		go func() {
			_, err := l.dialTLS(trusting(a, "x"))
			done <- err
		}()
	}
	testenv.Until(t, "three wait", func() bool { return lbcore.HandshakesWaiting(l.Proxy) == 3 })
	stalled[0].Close()
	for range 3 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// Clients that send nothing, or have gone, do not use up the room that a handshake leaves.
func TestAWaitingHandshakeBeginsAfterClientsThatNeedNone(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, nil, oneLoop, acceptProxy, withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	defer lbcore.BoundHandshakes(l.Proxy, 1)()
	dial := func(send string) *rawConn {
		c := l.dial()
		c.send("PROXY TCP4 192.0.2.1 192.0.2.2 5000 8080\r\n" + send) // without it, the kernel would hold a silent client back
		return c
	}
	stalled := dial("\x16\x03\x01\x02\x00\x01")
	testenv.Until(t, "one is under way", func() bool { return lbcore.HandshakesUnderWay(l.Proxy) == 1 })
	dial("")
	gone := dial("")
	testenv.Until(t, "two wait", func() bool { return lbcore.HandshakesWaiting(l.Proxy) == 2 })
	gone.Close()
	last := dial("")
	testenv.Until(t, "three wait", func() bool { return lbcore.HandshakesWaiting(l.Proxy) == 3 })
	done := make(chan error, 1)
	go func() { done <- tls.Client(last.TCPConn, trusting(a, "x")).Handshake() }()
	stalled.Close()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// quietLog is for servers that are meant to fail.
var quietLog = log.New(io.Discard, "", 0)

// forwardedFor answers with what a backend is told of the client.
func forwardedFor(w http.ResponseWriter, r *http.Request) {
	fmt.Fprint(w, r.Header.Get("X-Forwarded-For"), " ", r.Header.Get("X-Forwarded-Port"), " ", r.Header.Get("X-Forwarded-Proto"))
}

func tool(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		testenv.Missing(t, "%s: apt-get install %[1]s", name)
	}
	return path
}

// openssl runs s_client against the frontend. Text written to in goes to it.
type openssl struct {
	t   *testing.T
	in  io.WriteCloser
	out *bufio.Reader
	cmd *exec.Cmd
}

func (l *testbed) openssl(t *testing.T, args ...string) *openssl {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), tool(t, "openssl"), append([]string{"s_client", "-connect", l.addr, "-servername", "x"}, args...)...)
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	cmd.Stderr = cmd.Stdout
	must(t, cmd.Start())
	t.Cleanup(func() {
		in.Close()
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	time.AfterFunc(testenv.Patience, func() { _ = cmd.Process.Kill() })
	return &openssl{t, in, bufio.NewReader(out), cmd}
}

// until reads up to a line that contains what.
func (o *openssl) until(what string) string {
	o.t.Helper()
	var all strings.Builder
	for {
		line, err := o.out.ReadString('\n')
		all.WriteString(line)
		if strings.Contains(line, what) {
			return all.String()
		}
		if err != nil {
			o.t.Fatalf("openssl never says %q: %v; it said:\n%s", what, err, all.String())
		}
	}
}

func TestOpenSSLUpdatesItsKeysAndIsServedOn(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "s1", hello("served\n"))), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	o := l.openssl(t, "-tls1_3", "-CAfile", a.caFile(), "-verify_return_error")
	o.until("Verify return code: 0 (ok)")
	for _, command := range []string{"k", "K", "K"} { // the keys of its side, or of both
		fmt.Fprintln(o.in, command)
		o.until("KEYUPDATE")
		fmt.Fprint(o.in, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		o.until("served")
	}
}

func TestOpenSSLMayNotRenegotiate(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "s1", hello("served\n"))), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
	o := l.openssl(t, "-tls1_2", "-CAfile", a.caFile())
	o.until("Verify return code: 0 (ok)")
	fmt.Fprintln(o.in, "R")
	o.until("RENEGOTIATING")
	o.until("alert unexpected message")
	testenv.Until(t, "the connection's end", func() bool { return l.counters().Current == 0 })
}

// A session that begins at one balancer can be resumed at the other one, which has the same secret, but only with
// TLS 1.3. If the secret opened a ticket of TLS 1.2, it would open recorded sessions, too.
func TestOnlyASessionOfTLS13ResumesAtTheOtherBalancer(t *testing.T) {
	a := newAuthority(t)
	secret := [][]byte{bytes.Repeat([]byte{7}, 32)}
	frontend := func(secret [][]byte) *testbed {
		return newTestbed(t, one(httpBackend(t, "s1", hello("served"))), withTLS(&lbcore.TLSConfig{
			Certificates: []tls.Certificate{a.sign("x")}, TicketSecrets: secret,
		}))
	}
	lb1, lb2, other := frontend(secret), frontend(secret), frontend([][]byte{bytes.Repeat([]byte{8}, 32)})
	without := frontend(nil)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		cfg := trusting(a, "x")
		cfg.MaxVersion = version
		cfg.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		shared := version == tls.VersionTLS13
		for i, step := range []struct {
			at      *testbed
			resumes bool
		}{{lb1, false}, {lb1, true}, {lb2, shared}, {lb1, shared}, {lb1, true}, {other, false}, {without, false}} {
			c := step.at.mustTLS(cfg)
			c.send(get) // with TLS 1.3, it brings the tickets
			c.response(t)
			if got := c.ConnectionState().DidResume; got != step.resumes {
				t.Errorf("%s, step %d: resumed %v, want %v", tls.VersionName(version), i, got, step.resumes)
			}
			c.Close()
		}
	}
	if n := lb2.counters().TLS; n.Handshakes != 2 || n.Resumed != 1 {
		t.Errorf("the second balancer counted %+v", n)
	}

	session := a.file("session")
	o := lb1.openssl(t, "-sess_out", session)
	o.until("Verify return code")
	fmt.Fprint(o.in, "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	_ = o.cmd.Wait()
	lb2.openssl(t, "-sess_in", session).until("Reused, TLSv1.3")
}

func TestATicketOfTLS12OutlivesAReloadUnlessTheAuthoritiesChange(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "s1", hello("served"))), withTLS(&lbcore.TLSConfig{
		Certificates: []tls.Certificate{a.sign("x")}, TicketSecrets: [][]byte{make([]byte, 32)},
	}))
	cfg := trusting(a, "x")
	cfg.MaxVersion, cfg.ClientSessionCache = tls.VersionTLS12, tls.NewLRUClientSessionCache(1)
	for i, step := range []struct {
		authorities string
		resumes     bool
	}{{"1", false}, {"1", true}, {"2", false}, {"2", true}} {
		next := *l.fe.TLS
		next.ClientCAsID, l.fe.TLS = step.authorities, &next
		must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
		c := l.mustTLS(cfg)
		if got := c.ConnectionState().DidResume; got != step.resumes {
			t.Errorf("step %d: resumed %v, want %v", i, got, step.resumes)
		}
		c.Close()
	}
}

func TestCurlAsksOverTLS(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%s %d;", r.Header.Get("X-Forwarded-Proto"), n)
	})), withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}, ClientCerts: lbcore.ClientCertsRequired, ClientCAs: a.pool()}))
	host, port, _ := strings.Cut(l.addr, ":")
	url := "https://x:" + port + "/"
	me := a.certFile(a.sign("me"))
	out, err := exec.Command(tool(t, "curl"), "-sS", "--http1.1", "--resolve", "x:"+port+":"+host, "--cacert", a.caFile(), "--cert", me,
		url, url, "--next", "-sS", "--http1.1", "--resolve", "x:"+port+":"+host, "--cacert", a.caFile(), "--cert", me, "-d", strings.Repeat("x", 70_000), url).CombinedOutput()
	if err != nil || string(out) != "https 0;https 0;https 70000;" {
		t.Errorf("curl: %v: %q", err, out)
	}
	if n := l.counters(); n.TLS.Handshakes != n.Accepted || n.Requests != 3 {
		t.Errorf("counted %+v", n)
	}
	out, err = exec.Command(tool(t, "curl"), "-sS", "--resolve", "x:"+port+":"+host, "--cacert", a.caFile(), url).CombinedOutput()
	if err == nil {
		t.Errorf("curl without a certificate is let in: %q", out)
	}
}

// authority signs certificates.
type authority struct {
	t    testing.TB
	cert *x509.Certificate
	key  crypto.Signer
	next int64
}

func newAuthority(t testing.TB) *authority {
	t.Helper()
	a := &authority{t: t, key: ecKey(t), next: 2}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "Test CA"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, a.key.Public(), a.key)
	must(t, err)
	a.cert, err = x509.ParseCertificate(der)
	must(t, err)
	return a
}

func ecKey(t testing.TB) crypto.Signer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	return key
}

// sign makes a certificate for names, good for servers and clients, with an own ECDSA key.
func (a *authority) sign(names ...string) tls.Certificate { return a.signKey(ecKey(a.t), names...) }

// signRSA is sign with an RSA key.
func (a *authority) signRSA(names ...string) tls.Certificate {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(a.t, err)
	return a.signKey(key, names...)
}

func (a *authority) signKey(key crypto.Signer, names ...string) tls.Certificate {
	a.t.Helper()
	a.next++
	template := &x509.Certificate{
		SerialNumber: big.NewInt(a.next), Subject: pkix.Name{CommonName: names[0]}, DNSNames: names,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	must(a.t, err)
	leaf, err := x509.ParseCertificate(der)
	must(a.t, err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// pool trusts a alone.
func (a *authority) pool() *x509.CertPool {
	p := x509.NewCertPool()
	p.AddCert(a.cert)
	return p
}

// file writes PEM blocks for programs that read files.
func (a *authority) file(name string, blocks ...*pem.Block) string {
	a.t.Helper()
	path := filepath.Join(a.t.TempDir(), name)
	var out []byte
	for _, b := range blocks {
		out = append(out, pem.EncodeToMemory(b)...)
	}
	must(a.t, os.WriteFile(path, out, 0o600))
	return path
}

func (a *authority) caFile() string {
	return a.file("ca.pem", &pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})
}

// certFile writes certificate and key.
func (a *authority) certFile(c tls.Certificate) string {
	a.t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	must(a.t, err)
	return a.file("cert.pem", &pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate[0]}, &pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

// With strict_sni there is no default certificate. A client whose name has none is told so.
func TestStrictSNIShakesHandsForItsNamesOnly(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withTLS(&lbcore.TLSConfig{
		StrictSNI: true, Certificates: []tls.Certificate{a.sign("www.example.com"), a.sign("*.example.org")},
	}))
	for _, name := range []string{"www.example.com", "a.example.org"} {
		c := l.mustTLS(trusting(a, name))
		c.send(get)
		if resp, _ := c.response(t); resp.StatusCode != 200 {
			t.Errorf("%s: status %d", name, resp.StatusCode)
		}
	}
	for _, name := range []string{"", "example.com", "a.b.example.org", "elsewhere.net"} {
		_, err := l.dialTLS(&tls.Config{InsecureSkipVerify: true, ServerName: name})
		if err == nil || !strings.Contains(err.Error(), "unrecognized name") {
			t.Errorf("%q: %v", name, err)
		}
	}
	testenv.Until(t, "all are counted", func() bool { return l.counters().TLS.Failed.UnknownName == 4 })
	if n := l.counters().TLS; n.Handshakes != 2 || n.Failed.Total() != 4 {
		t.Errorf("counted %+v", n)
	}
}

func TestAFrontendForTCPAgreesOnAListedProtocol(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withTLS(&lbcore.TLSConfig{ALPN: []string{"h2"}, Certificates: []tls.Certificate{a.sign("rpc.example")}}),
		func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Mode = lbcore.ModeTCP })
	for agreed, offered := range map[string][]string{"h2": {"other", "h2"}, "": nil} {
		cfg, got := trusting(a, "rpc.example"), "no handshake"
		cfg.NextProtos, cfg.VerifyConnection = offered, func(s tls.ConnectionState) error {
			got = s.NegotiatedProtocol
			return nil
		}
		c := l.mustTLS(cfg)
		c.send(get) // the bytes pass unchanged, whatever was agreed
		if resp, _ := c.response(t); resp.StatusCode != 200 || got != agreed {
			t.Errorf("offered %q: status %d, protocol %q", offered, resp.StatusCode, got)
		}
	}
}

func backendTLS(c *lbcore.BackendTLS) testbedOption {
	return func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.TLS = c }
}

// tlsBackend is httpBackend with TLS.
func tlsBackend(t testing.TB, id string, cfg *tls.Config, h http.HandlerFunc) lbcore.BackendConfig {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.TLS = cfg
	s.Config.ErrorLog = quietLog
	s.StartTLS()
	t.Cleanup(s.Close)
	return backendAt(id, s.Listener.Addr())
}

func TestBackendsAreSpokenToOverTLSOnKeptConnections(t *testing.T) {
	a := newAuthority(t)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		cfg := &tls.Config{Certificates: []tls.Certificate{a.sign("app.example")}, MaxVersion: version, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: a.pool()}
		l := newTestbed(t, one(tlsBackend(t, "s1", cfg, mirror)), longChecks, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
			p.TLS = &lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app.example", Certificates: []tls.Certificate{a.sign("lb")}}
			p.Check.Kind, p.Check.Path = check.HTTP, "/?size=1&framing=length"
		})
		c := l.dial()
		for i, framing := range []string{"length", "chunked", "length"} {
			body := 1_000_000 * i
			c.send(fmt.Sprintf("POST /?size=3000000&framing=%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", framing, body))
			go func() { _, _ = io.Copy(c, pattern(body, 1)) }()
			resp, got := c.response(t, "POST")
			if resp.StatusCode != 200 || resp.Header.Get("X-Received") != sum(pattern(body, 1)) || sum(strings.NewReader(got)) != sum(pattern(3_000_000, 2)) {
				t.Errorf("%s, %s: one side received something else (%s)", tls.VersionName(version), framing, resp.Status)
			}
		}
		lbcore.Settle(l.Proxy) // the tickets came before the responses, and must not end it
		c.send(get)
		c.response(t, "GET")
		if n := l.poolState().Backends[0].Counters; n.Connects != 1 || n.Reused != 3 || n.Errors != (lbcore.BackendErrors{}) {
			t.Errorf("%s: counted %+v", tls.VersionName(version), n)
		}
	}
}

func TestABackendThatCannotProveWhoItIsIsDownAndGetsNothing(t *testing.T) {
	a, untrusted := newAuthority(t), newAuthority(t)
	served := false
	serve := func(http.ResponseWriter, *http.Request) { served = true }
	signed := func(by *authority, name string) *tls.Config {
		return &tls.Config{Certificates: []tls.Certificate{by.sign(name)}}
	}
	for name, c := range map[string]struct {
		cfg      *tls.Config
		wantText string
	}{
		"another name":      {signed(a, "other.example"), "other.example"},
		"another authority": {signed(untrusted, "app.example"), "unknown authority"},
		"too old":           {&tls.Config{Certificates: []tls.Certificate{a.sign("app.example")}, MaxVersion: tls.VersionTLS12}, "version"},
	} {
		l := newTestbed(t, nil, backendTLS(&lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app.example", MinVersion: tls.VersionTLS13}))
		must(t, l.Pool("web").Set(one(tlsBackend(t, "s1", c.cfg, serve))))
		testenv.Until(t, name+" is checked", func() bool { return !l.poolState().Backends[0].CheckedAt.IsZero() })
		if b := l.poolState().Backends[0]; b.State != lbcore.StateDown || !strings.Contains(b.Reason, c.wantText) {
			t.Errorf("%s: %s because %q, want %q", name, b.State, b.Reason, c.wantText)
		}
		// Even if the pool's own check accepts such a backend, no request reaches it.
		l = newTestbed(t, one(tlsBackend(t, "s1", c.cfg, serve)), backendTLS(&lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app.example", MinVersion: tls.VersionTLS13}),
			func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
				p.Check.Checker = alwaysHealthy{}
			})
		conn := l.dial()
		conn.send(get)
		if resp, _ := conn.response(t, "GET"); resp.StatusCode != 502 && resp.StatusCode != 503 || served {
			t.Errorf("%s: %s, served %v", name, resp.Status, served)
		}
		if b := l.poolState().Backends[0]; !strings.Contains(b.LastError, c.wantText) {
			t.Errorf("%s: the last error is %q", name, b.LastError)
		}
	}
	l := newTestbed(t, one(tlsBackend(t, "s1", signed(untrusted, "x"), hello("unverified"))), backendTLS(&lbcore.BackendTLS{Unverified: true}))
	conn := l.dial()
	conn.send(get)
	if _, body := conn.response(t, "GET"); body != "unverified" {
		t.Errorf("%q", body)
	}
}

// A backend may accept the TCP connection and then say nothing. It is given up after the connect timeout, and
// closed once its goroutine has ended.
func TestABackendThatStallsInItsHandshakeIsGivenUp(t *testing.T) {
	a := newAuthority(t)
	stalls := backendAt("stalls", listenBacklog(t, 10))
	good := tlsBackend(t, "good", &tls.Config{Certificates: []tls.Certificate{a.sign("app")}}, hello("good"))
	before := descriptors(t)
	l := newTestbed(t, []lbcore.BackendConfig{stalls, good}, oneLoop, backendTLS(&lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app"}),
		func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
			p.Check.Checker = alwaysHealthy{}
			p.Timeouts.Connect = connectTimeout
		})
	for i := range 2 {
		c := l.dial()
		if c.send(get); i == 0 {
			l.after(connectTimeout, "it is tried again", func() bool { return l.counters().Retries > 0 })
		}
		if resp, body := c.response(t, "GET"); resp.StatusCode != 200 || body != "good" {
			t.Errorf("%s %q", resp.Status, body)
		}
		c.Close()
	}
	if n := l.counters(); n.Retries != 1 {
		t.Errorf("counted %+v", n)
	}
	testenv.Until(t, "the stalled one is closed", func() bool { return l.poolState().Backends[0].Counters.Conns == 0 })
	l.stop()
	testenv.Until(t, "no descriptor is left", func() bool { return descriptors(t) <= before+1 })
}

func TestAKeptConnectionFromBeforeAReloadIsNotUsedWithoutTLS(t *testing.T) {
	a := newAuthority(t)
	secured := tlsBackend(t, "s1", &tls.Config{Certificates: []tls.Certificate{a.sign("app")}}, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.TLS != nil)
	})
	l := newTestbed(t, one(secured), longChecks, backendTLS(&lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "app"}))
	c := l.dial()
	c.send(get)
	if _, body := c.response(t, "GET"); body != "true" {
		t.Fatalf("%q", body)
	}
	plain := l.pool
	plain.TLS = nil
	must(t, l.SetPools([]lbcore.PoolConfig{plain}))
	c.send(get)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 400 { // net/http's answer to plain text
		t.Errorf("%s", resp.Status)
	}
}
