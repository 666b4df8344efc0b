package lbcore_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// readSlowly checks that the proxy's sockets hold up to most bytes, for half a second of slow reading.
func readSlowly(t *testing.T, p *lbcore.Proxy, body io.Reader, most int64) {
	t.Helper()
	began, pace := time.Now(), time.Tick(20*time.Millisecond)
	for within := 0; within < 25; within++ {
		<-pace
		_, err := io.CopyN(io.Discard, body, 32<<10)
		must(t, err)
		held := lbcore.Buffered(p)
		if held > most {
			within = 0
		}
		if time.Since(began) > testenv.Patience {
			t.Fatalf("the proxy's sockets hold %d KiB, want at most %d", held>>10, most>>10)
		}
	}
}

func TestAResponseIsSpooledAndTheRoomGivenBack(t *testing.T) {
	for _, mode := range []string{"HTTP", "TCP", "TLS"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			uploads := make(chan net.Conn, 1)
			backend := httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
				if r.URL.RawQuery == "sized" {
					w.Header().Set("Content-Length", "16000000")
				}
				if r.Method != http.MethodPost {
					endless(w, r)
				} else if c, _, err := w.(http.Hijacker).Hijack(); err == nil {
					uploads <- c
				}
			})
			l := newRealTimeTestbed(t, one(backend), func(c *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
				if mode == "TLS" { // the others show that it works without a budget
					c.Memory = func() lbcore.MemoryLimits { return lbcore.MemoryLimits{Budget: 8 << 30, Available: 8 << 30} }
				}
				switch mode {
				case "TCP":
					f.Mode = lbcore.ModeTCP
				case "TLS":
					f.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{newAuthority(t).sign("example.com")}}
				}
			})
			const receiverBuffer = 128 << 10 // a large one would hide the pace for long
			send := func(head string) net.Conn {
				c, err := net.Dial("tcp", l.addr)
				must(t, err)
				must(t, c.(*net.TCPConn).SetReadBuffer(receiverBuffer))
				if mode == "TLS" {
					c = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
				}
				_, err = io.WriteString(c, head)
				must(t, err)
				return c
			}
			long := send("GET /endless HTTP/1.1\r\nHost: x\r\n\r\n")
			readSlowly(t, l.Proxy, long, 6<<20)
			long.Close()

			download := send("GET /endless?sized HTTP/1.1\r\nHost: x\r\n\r\n")
			testenv.Until(t, "the spool is counted and fills", func() bool {
				return lbcore.Spooled(l.Proxy) > 0 && lbcore.Buffered(l.Proxy) > 1<<20
			})
			download.Close()

			upload := send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000000\r\n\r\n")
			go func() {
				for err := error(nil); err == nil; {
					_, err = upload.Write(zeros[:])
				}
			}()
			received := <-uploads
			must(t, received.(*net.TCPConn).SetReadBuffer(receiverBuffer))
			readSlowly(t, l.Proxy, received, 6<<20)
			received.Close()
			upload.Close()
			testenv.Until(t, "no relay counts as busy", func() bool {
				return lbcore.BusyRelays(l.Proxy) == 0 && lbcore.LaggingRelays(l.Proxy) == 0 && lbcore.Spooled(l.Proxy) == 0
			})
		})
	}
}

// Without a spool, a slow client holds a sync worker until the app's timeout cuts the response. With one, a live stream
// lags. So it waits in the client's socket, which the kernel keeps small on a slow line.
func TestALiveStreamWaitsInTheBackendsSocketOnlyAsFarAsItComesInABurst(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\n"
	for _, c := range []struct {
		name, head string
		mayBeLive  bool
	}{
		{"page", ok + "Content-Type: text/HTML ; charset=utf-8\r\n", false},
		{"no type", ok, false},
		{"film with a length", ok + "Content-Type: video/mp4\r\nContent-Length: 16000000\r\n", false},
		{"attachment", ok + "Content-Type: video/mp4\r\nContent-Disposition: attachment; filename=a.mp4\r\n", false},
		{"video", ok + "Content-Type: Video/MP2T\r\n", true},
		{"camera", ok + "Content-Type: multipart/x-mixed-replace; boundary=frame\r\n", true},
		{"events", ok + "Content-Type: text/event-stream\r\n", true},
		{"WebSocket", "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n", true},
		{"TCP", ok, true},
	} {
		begin := func(t *testing.T) (*testbed, *rawConn) {
			backend, conns := heldBackend(t, "b")
			l := newTestbed(t, one(backend), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
				if c.name == "TCP" {
					f.Mode = lbcore.ModeTCP
				}
			})
			l.dial().send("GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
			app := <-conns
			app.send(c.head + "\r\n")
			return l, app
		}
		flood := func(app *rawConn) {
			for err := error(nil); err == nil; {
				_, err = app.Write(zeros[:])
			}
		}
		const large = 1 << 20
		t.Run(c.name+"/at once", func(t *testing.T) {
			l, app := begin(t)
			go flood(app)
			testenv.Until(t, "it is spooled", func() bool { return lbcore.Unread(l.Proxy) >= large })
		})
		t.Run(c.name+"/as it is made", func(t *testing.T) {
			l, app := begin(t)
			for lbcore.Spooled(l.Proxy) == 0 || lbcore.Unread(l.Proxy) == 0 {
				app.send(string(zeros[:]))
				testenv.Until(t, "the picture arrives", app.delivered)
				lbcore.Settle(l.Proxy)
			}
			l.advance(time.Second)
			go flood(app)
			testenv.Until(t, "the app's own buffer fills", func() bool { return !app.has(unix.POLLOUT) })
			l.waitStalled()
			testenv.Until(t, "it is spooled in the right socket", func() bool {
				unread := lbcore.Unread(l.Proxy)
				return lbcore.Buffered(l.Proxy) >= large && unread < large == c.mayBeLive
			})
		})
	}
}

// A stream has no socket in which a download could wait instead.
func TestOverHTTP2OnlyWhatIsSurelyLiveDoesWithoutASpool(t *testing.T) {
	for mediaType, spooled := range map[string]bool{"video/mp4": true, "multipart/x-mixed-replace": false} {
		backend, conns := heldBackend(t, "b")
		l := newTestbed(t, one(backend), withHTTP2)
		client := h2Client(t)
		client.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
		go client.Get(l.url("/")) // nobody reads the body
		app := <-conns
		app.send("HTTP/1.1 200 OK\r\nContent-Type: " + mediaType + "\r\n\r\n")
		for lbcore.Spooled(l.Proxy) == 0 {
			app.send(string(zeros[:]))
			testenv.Until(t, "the picture arrives", app.delivered)
			lbcore.Settle(l.Proxy)
		}
		if got := lbcore.Spooled(l.Proxy); got >= 1<<20 != spooled {
			t.Errorf("%s gets a spool of %d bytes", mediaType, got)
		}
	}
}

func TestATunnelThatHasCaughtUpLeavesTheRoomToOthers(t *testing.T) {
	backend, conns := heldBackend(t, "b")
	l := newTestbed(t, one(backend), tcpMode)
	c, _, sent := l.dialAndFallBehind(conns)
	_, err := io.CopyN(io.Discard, c.r, sent)
	must(t, err)
	testenv.Until(t, "the tunnel no longer counts", func() bool {
		l.advance(time.Second)
		return lbcore.LaggingRelays(l.Proxy) == 0
	})
}

func TestADownloadWaitsInTheClientsSocketIfEndlessStreamsHaveAllSpools(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", endless)), func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		c.Memory = func() lbcore.MemoryLimits { return lbcore.MemoryLimits{Budget: 1 << 30, Available: 1 << 30} }
	})
	for range 20 { // there is room for 16 spools
		l.dial().send("GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")
	}
	testenv.Until(t, "the others get room in their sockets", func() (bool, string) {
		spooled, lagging := lbcore.Spooled(l.Proxy), lbcore.LaggingRelays(l.Proxy)
		return spooled == 64<<20 && lagging >= 4, fmt.Sprintf("%d bytes are spooled, and %d clients lag", spooled, lagging)
	})
}

// Only a reset tells a client of HTTP/1.0 that its response was cut.
func TestTheResetOfACutResponseFollowsItsBytes(t *testing.T) {
	backend, conns := heldBackend(t, "b")
	l := newTestbed(t, one(backend))
	c := l.dial()
	c.send("GET / HTTP/1.0\r\n\r\n")
	app := <-conns
	app.send("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
	sent := l.sendUntilBehind(app)
	testenv.Until(t, "the kernel has taken all", func() bool { return int64(l.counters().BytesOut) > sent })
	app.reset()
	testenv.Until(t, "the response is cut", func() bool { return l.counters().Errors.Cut == 1 })
	if n, err := io.CopyN(io.Discard, c.r, sent); err != nil {
		t.Fatalf("got %d of %d bytes, and then %v", n, sent, err)
	}
	testenv.Until(t, "the connection ends", func() bool { l.advance(time.Second); return c.hungUp() })
	if _, err := io.Copy(io.Discard, c.r); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the app's reset reaches the client as %v", err)
	}
}

// sendUntilBehind makes an app send until bytes wait in the socket of its client, which reads nothing.
func (l *testbed) sendUntilBehind(app *rawConn) (sent int64) {
	for lbcore.LaggingRelays(l.Proxy) == 0 {
		app.send(string(zeros[:]))
		sent += int64(len(zeros))
		testenv.Until(l.t, "the bytes arrive", app.delivered)
		lbcore.Settle(l.Proxy)
	}
	return sent
}

// dialAndFallBehind opens a tunnel, and does so on it.
func (l *testbed) dialAndFallBehind(conns <-chan *rawConn) (c, app *rawConn, sent int64) {
	c = l.dial()
	c.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	app = <-conns
	sent = l.sendUntilBehind(app)
	testenv.Until(l.t, "the kernel has taken all", func() bool { return int64(l.counters().BytesOut) == sent })
	return c, app, sent
}
