package lbcore_test

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"golang.org/x/net/http2"
)

// wantNoDelayedACK repeats an exchange until it is faster than the kernel's shortest delay of an acknowledgement. A slow
// machine needs more tries, but an exchange that waits for that delay never gets there.
func wantNoDelayedACK(t *testing.T, exchange func()) {
	t.Helper()
	for range 20 { // the kernel acknowledges the first packets of a connection at once
		exchange()
	}
	testenv.Until(t, "three exchanges in a row wait for no delayed ACK", func() bool {
		began := time.Now()
		for range 3 {
			exchange()
		}
		return time.Since(began) < 35*time.Millisecond
	})
}

func TestAClientWithNaglesRuleSpeaksRightAfterItsHandshake(t *testing.T) {
	a := newAuthority(t)
	backend := rawBackend(t, "b", func(_ int, c *rawConn) { c.send("ok") })
	for name, version := range map[string]uint16{"TLS 1.3": tls.VersionTLS13, "resumed TLS 1.2": tls.VersionTLS12} {
		t.Run(name, func(t *testing.T) {
			server := &lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("a.test")}, TicketSecrets: [][]byte{make([]byte, 32)}}
			l := newTestbed(t, one(backend), withTLS(server),
				func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Mode = lbcore.ModeTCP })
			cfg := trusting(a, "a.test")
			cfg.MaxVersion, cfg.ClientSessionCache = version, tls.NewLRUClientSessionCache(1)
			exchange := func() time.Duration {
				c := l.mustTLS(cfg)
				defer c.Close()
				must(t, c.raw.SetNoDelay(false))
				began := time.Now()
				c.send("hello")
				_, err := io.ReadFull(c, make([]byte, 2))
				must(t, err)
				return time.Since(began)
			}
			exchange() // this makes the session
			if !l.mustTLS(cfg).ConnectionState().DidResume {
				t.Fatal("the session is not resumed")
			}
			testenv.Until(t, "the first bytes wait for no delayed ACK", func() bool { return exchange()+exchange()+exchange() < 35*time.Millisecond })
		})
	}
}

func TestHTTP1MessagesInPartsWaitForNoDelayedACK(t *testing.T) {
	const post, ok = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n"
	send := func(c net.Conn, parts []string) {
		for _, p := range parts {
			_, _ = io.WriteString(c, p)
		}
	}
	for name, tc := range map[string]struct{ request, response []string }{
		"the head of a request":  {[]string{post[:17], post[17:] + "ab"}, []string{ok + "ab"}},
		"the body of a request":  {[]string{post, "a", "b"}, []string{ok + "ab"}},
		"the body of a response": {[]string{post + "ab"}, []string{ok, "a", "b"}},
		"the head of a response": {[]string{post + "ab"}, []string{ok[:17], ok[17:] + "ab"}},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, one(rawBackend(t, "b", func(_ int, c *rawConn) {
				_ = c.SetNoDelay(false)
				for r, err := c.request(); err == nil; r, err = c.request() {
					_, _ = io.ReadAll(r.Body)
					send(c, tc.response)
				}
			})))
			c := l.dial()
			must(t, c.SetNoDelay(false))
			wantNoDelayedACK(t, func() {
				send(c, tc.request)
				c.response(t, "POST")
			})
		})
	}
}

func TestHTTP2FramesInPartsWaitForNoDelayedACK(t *testing.T) {
	l := newTestbed(t, one(frameBackend(t, func(f *frames) {
		_ = f.c.SetNoDelay(false)
		for id, err := f.ended(); err == nil; id, err = f.ended() {
			f.head(id, false, ":status", "200")
			f.send()
			_ = f.WriteData(id, true, []byte("ok"))
			f.send()
		}
	})), withHTTP2, toHTTP2)
	f := l.dialFrames()
	must(t, f.c.SetNoDelay(false))
	id := uint32(1)
	wantNoDelayedACK(t, func() {
		_ = f.WritePriority(id, http2.PriorityParam{})
		f.send()
		f.request(id, "GET", "/")
		f.send()
		_, err := f.ended()
		must(t, err)
		id += 2
	})
}
