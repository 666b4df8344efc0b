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

// slowDown reads fast, so that all buffers grow, and then slowly until the proxy's sockets have held little for a while.
func slowDown(t *testing.T, p *lbcore.Proxy, body io.Reader) {
	t.Helper()
	_, err := io.CopyN(io.Discard, body, 32<<20)
	must(t, err)
	began, pace := time.Now(), time.Tick(20*time.Millisecond)
	for small := 0; small < 25; small++ {
		<-pace
		_, err := io.CopyN(io.Discard, body, 32<<10)
		must(t, err)
		held := lbcore.Buffered(p)
		if held > 1<<20 {
			small = 0
		}
		if time.Since(began) > testenv.Patience {
			t.Fatalf("the proxy's sockets still hold %d KiB", held>>10)
		}
	}
}

func TestReadAheadFollowsAReceiverThatSlowsDown(t *testing.T) {
	for _, mode := range []string{"HTTP", "TCP", "TLS"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			uploads := make(chan net.Conn, 1)
			backend := httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
				if r.Method != http.MethodPost {
					endless(w, r)
				} else if c, _, err := w.(http.Hijacker).Hijack(); err == nil {
					uploads <- c
				}
			})
			l := newRealTimeTestbed(t, one(backend), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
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
			download := send("GET /endless HTTP/1.1\r\nHost: x\r\n\r\n")
			slowDown(t, l.Proxy, download)
			download.Close()

			upload := send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000000\r\n\r\n")
			go func() {
				for err := error(nil); err == nil; {
					_, err = upload.Write(zeros[:])
				}
			}()
			received := <-uploads
			must(t, received.(*net.TCPConn).SetReadBuffer(receiverBuffer))
			slowDown(t, l.Proxy, received)
			received.Close()
			upload.Close()
			testenv.Until(t, "no relay counts as busy", func() bool { return lbcore.BusyRelays(l.Proxy) == 0 })
		})
	}
}
