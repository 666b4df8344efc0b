package lbcore_test

import (
	"bytes"
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// proxyLog is the proxy's own log.
type proxyLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (p *proxyLog) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (p *proxyLog) option(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
	c.Log = slog.New(slog.NewTextHandler(p, nil))
}

// causes returns the lines that name a cause.
func (p *proxyLog) causes() (lines []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for line := range strings.Lines(p.text.String()) {
		if strings.Contains(line, " cause=") {
			lines = append(lines, line)
		}
	}
	return lines
}

// secret stands where no log may quote it.
const secret = "hunter2"

func (p *proxyLog) wantLast(t *testing.T, parts ...string) {
	t.Helper()
	lines := p.causes()
	if len(lines) == 0 {
		t.Fatalf("the log names no cause, want %q", parts)
	}
	line := lines[len(lines)-1]
	for _, part := range parts {
		if !strings.Contains(line, part) || strings.Contains(line, secret) {
			t.Errorf("the log has %swant %q, and no secret", line, part)
		}
	}
}

func responding(t *testing.T, response string) lbcore.BackendConfig {
	return rawBackend(t, "b", func(_ int, c *rawConn) {
		if _, err := c.request(); err == nil {
			c.send(response)
		}
	})
}

// respondingInHTTP2 responds with these names and values, whether they are allowed or not.
func respondingInHTTP2(t *testing.T, fields ...string) lbcore.BackendConfig {
	return rawBackend(t, "b", func(_ int, c *rawConn) {
		_, _ = c.r.Discard(len(http2.ClientPreface))
		frames := http2.NewFramer(c, c.r)
		for err := frames.WriteSettings(); err == nil; {
			var f http2.Frame
			if f, err = frames.ReadFrame(); err != nil || f.Header().Type != http2.FrameHeaders {
				continue
			}
			var block bytes.Buffer
			encoder := hpack.NewEncoder(&block)
			for i := 0; i < len(fields); i += 2 {
				_ = encoder.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1], Sensitive: true})
			}
			err = frames.WriteHeaders(http2.HeadersFrameParam{
				StreamID: f.Header().StreamID, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true,
			})
		}
	})
}

func TestAnUntidyResponseInHTTP2GoesOnInCleanForm(t *testing.T) {
	backend := respondingInHTTP2(t, ":status", "200", "connection", "a", "upgrade", "h2", "a", "b\x01c")
	resp, _ := newTestbed(t, one(backend), toHTTP2).send("/").response(t, "GET")
	if resp.StatusCode != 200 || resp.Header.Get("A") != "b c" || resp.Header.Get("Upgrade") != "" {
		t.Errorf("%s, %q", resp.Status, resp.Header)
	}
}

func TestTheLogNamesTheCauseOfEach502(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\nServer: app\r\n"
	certificates := []tls.Certificate{newAuthority(t).sign("x")}
	unverified := backendTLS(&lbcore.BackendTLS{Unverified: true})
	gone, stop := stoppable(t, "b")
	for name, c := range map[string]struct {
		backend lbcore.BackendConfig
		option  testbedOption
		want    string
	}{
		"nothing listens": {gone, nil, "did not accept the connection: connection refused"},
		"TLS that closes": {responding(t, ""), nil, "its port may expect TLS"},
		"TLS that alerts": {responding(t, "\x15\x03\x03\x00\x02\x02\x50"), nil, "the port seems to expect TLS"},
		"only HTTP/2":     {responding(t, "\x00\x00\x00\x04\x00\x00\x00\x00\x00"), nil, "seems to expect HTTP/2"},
		"no HTTP/2":       {responding(t, okResponse), toHTTP2, "it did not begin HTTP/2"},
		"no TLS":          {httpBackend(t, "b", hello("b")), unverified, "speaks plain HTTP"},
		"no HTTP":         {responding(t, "SSH-2.0-"+secret+"\r\n"), nil, "may not be HTTP at all"},
		"client certificate": {
			tlsBackend(t, "b", &tls.Config{Certificates: certificates, ClientAuth: tls.RequireAnyClientCert}, hello("b")),
			unverified, "certificate required",
		},
		"large head": {
			responding(t, ok+"Set-Cookie: "+strings.Repeat(secret, 10_000)+"\r\n\r\n"), nil,
			"too large for max_header_bytes; its largest header is Set-Cookie",
		},
		"many headers": {responding(t, ok+strings.Repeat("A: b\r\n", 200)+"\r\n"), nil, "for max_header_fields"},
		"NUL":          {responding(t, ok+"Token: "+secret+"\x00\r\n\r\n"), nil, "control character in the header Token"},
		"no colon":     {responding(t, ok+"Token: a\n"+secret+"\r\n\r\n"), nil, "without a colon after the header Token"},
		"folded length": {
			responding(t, ok+"Content-Length:\r\n 0\r\n\r\n"), nil, "a folded line in the header Content-Length",
		},
		"dies in its head": {responding(t, ok), nil, "in the middle of it, as when a worker dies"},
		"CR in HTTP/2": {
			respondingInHTTP2(t, ":status", "200", "token", secret+"\r"), toHTTP2, "control character in the header token",
		},
		"chunks in HTTP/2": {
			respondingInHTTP2(t, ":status", "200", "transfer-encoding", "chunked"), toHTTP2, "forbids: transfer-encoding",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var log proxyLog
			options := []testbedOption{log.option, longChecks, noRetries, uncheckedTLS}
			if c.option != nil {
				options = append(options, c.option)
			}
			l := newTestbed(t, one(c.backend), options...)
			if c.backend.Addr == gone.Addr {
				stop()
			}
			if resp, _ := l.send("/?key="+secret).response(t, "GET"); resp.StatusCode != 502 {
				t.Fatal(resp.Status)
			}
			log.wantLast(t, "pool=web backend=b addr="+c.backend.Addr.String()+" status=502", c.want)
			if got := l.poolState().Backends[0].LastError; !strings.Contains(got, c.want) {
				t.Errorf("the last error is %q", got)
			}
		})
	}
}

func uncheckedTLS(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.Check.Checker = alwaysHealthy{}
}

func TestTheLogNamesAWorkerThatDiesAndOneThatHangs(t *testing.T) {
	var log proxyLog
	backend, conns := heldBackend(t, "b")
	l := newTestbed(t, one(backend), log.option, longChecks, noRetries)

	client := l.send("/")
	app := <-conns
	app.send("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf")
	must(t, app.CloseWrite())
	_, _ = io.Copy(io.Discard, client)
	log.wantLast(t, "a response was cut off", "as when a worker dies")

	client = l.send("/")
	must(t, (<-conns).CloseWrite())
	client.response(t, "GET")
	log.wantLast(t, "status=502", "before responding: connection ended, as when a worker dies")

	client = l.send("/")
	<-conns
	testenv.Until(t, "the request times out", func() bool { l.advance(time.Second); return client.readable() })
	log.wantLast(t, "status=504", "did not answer in time: server_timeout is 30s")
}

func TestACauseIsLoggedOnceAMinute(t *testing.T) {
	var log proxyLog
	l := newTestbed(t, one(responding(t, "HTTP/1.1 200 OK\r\nA\r\n\r\n")), log.option, longChecks)
	fail := func(n int) {
		for range n {
			l.send("/").response(t, "GET")
			l.send("/a b").response(t, "GET")
		}
	}
	fail(4)
	l.advance(time.Minute)
	fail(1)
	lines := log.causes()
	if len(lines) != 4 || !strings.Contains(lines[2], "not_logged=3") || !strings.Contains(lines[3], "not_logged=3") {
		t.Errorf("the log has\n%s", lines)
	}
}

func TestTheLogSaysWhyARequestIsRefused(t *testing.T) {
	var log proxyLog
	l := newTestbed(t, one(httpBackend(t, "b", func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
	})), log.option, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Rules = []route.Rule{{Name: "admin", Prefixes: []string{"/admin"}, Status: 403}}
	})
	const head = "POST /" + secret + " HTTP/1.1\r\nHost: a\r\n"
	for request, want := range map[string]string{
		"\x16\x03\x01\x02\x00": "may not be HTTP at all",
		"GET /" + secret + "/../admin HTTP/1.1\r\nHost: a\r\n\r\n":   "reason=ambiguous_path",
		head + "Content_Length: " + secret + "\r\n\r\n":              "in the header Content_Length",
		head + "Cookie: " + secret + "\x01\r\n\r\n":                  "a control character in the header Cookie",
		head + "Cookie: a\r\n" + secret + " b\r\n\r\n":               "after the header Cookie",
		head + "Cookie: " + strings.Repeat(secret, 5000):             "its largest header is Cookie",
		head + "Transfer-Encoding: chunked\r\n\r\nx" + secret + "\n": "an invalid chunk size",
	} {
		c := l.dial()
		c.send(request)
		resp, _ := c.response(t, "POST")
		log.wantLast(t, "a request was refused", "client="+c.LocalAddr().String(), "status="+resp.Status[:3], want)
	}
}
