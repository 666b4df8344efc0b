package lbcore_test

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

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
				w.Header().Set("Content-Type", "video/mp2t")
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
			live := send("GET /endless HTTP/1.1\r\nHost: x\r\n\r\n")
			readSlowly(t, l.Proxy, live, 6<<20)
			l.waitStalled()
			if got := lbcore.Spooled(l.Proxy); got != 0 && mode != "TCP" {
				t.Errorf("a live stream has a spool of %d bytes", got)
			}
			live.Close()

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
			testenv.Until(t, "no relay counts as busy", func() bool { return lbcore.BusyRelays(l.Proxy) == 0 && lbcore.Spooled(l.Proxy) == 0 })
		})
	}
}

// Without a spool, a slow client holds a sync worker until the app's timeout cuts the response.
func TestABodyWithoutALengthIsSpooledUnlessItIsLive(t *testing.T) {
	for _, c := range []struct {
		field, value string
		spooled      bool
	}{
		{"Content-Type", "text/HTML ; charset=utf-8", true},
		{"Content-Type", "application/json", true},
		{"Content-Disposition", "attachment; filename=orders.xlsx", true},
		{"Content-Disposition", "inline", true},
		{"Content-Type", "Video/MP2T", false},
		{"Content-Type", "multipart/x-mixed-replace; boundary=frame", false},
		{"Content-Type", "text/event-stream", false},
	} {
		t.Run(c.value, func(t *testing.T) {
			l := newTestbed(t, one(httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set(c.field, c.value)
				endless(w, r)
			})))
			l.send("/endless")
			l.waitStalled()
			testenv.Until(t, "all but a live stream have a spool", func() bool {
				return (lbcore.Spooled(l.Proxy) > 0) == c.spooled
			})
		})
	}
}
