package lbcore_test

import (
	"crypto/tls"
	"io"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"github.com/quic-go/quic-go/quicvarint"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// withRoom gives the proxy a budget of which that many bytes are left before it must shed. The clients and backends of
// a test are in the same process, and count too.
func withRoom(room int64) testbedOption {
	budget := (lbcore.LiveMemory() + room) * 5 / 4
	return func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		c.Memory = func() lbcore.MemoryLimits { return lbcore.MemoryLimits{Budget: budget, Available: math.MaxInt64} }
	}
}

func TestSlowClientsAreShedAndOthersServed(t *testing.T) {
	for _, protocol := range []string{"HTTP/1.1", "TCP", "TLS", "HTTP/2", "HTTP/3"} {
		t.Run(protocol, func(t *testing.T) {
			var at string
			var stalled atomic.Int64 // responses that the backend still writes
			options := []testbedOption{withRoom(48 << 20)}
			switch protocol {
			case "HTTP/1.1":
			case "TCP":
				options = append(options, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Mode = lbcore.ModeTCP })
			default:
				options = append(options, withHTTP3(t, &at))
			}
			l := newRealTimeTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
				stalled.Add(1)
				defer stalled.Add(-1)
				endless(w, r)
			})}, options...)
			url := "http://" + l.addr
			if at != "" {
				url = "https://" + l.addr
			}
			if protocol == "HTTP/3" {
				url = "https://" + at
			}
			newClient := func() *http.Client {
				if protocol == "HTTP/3" {
					c := h3Client(t)
					c.Transport.(*http3.Transport).QUICConfig = &quic.Config{InitialStreamReceiveWindow: 64 << 10}
					return c
				}
				tr := &http.Transport{
					TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: protocol == "HTTP/2",
					HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10},
				}
				t.Cleanup(tr.CloseIdleConnections)
				return &http.Client{Transport: tr}
			}
			var good sync.WaitGroup
			var done atomic.Bool
			defer good.Wait()
			defer done.Store(true)
			c := newClient()
			good.Go(func() {
				for !done.Load() {
					resp, err := c.Get(url)
					if err == nil {
						_, err = io.Copy(io.Discard, resp.Body)
						resp.Body.Close()
					}
					if err != nil || resp.StatusCode != 200 {
						t.Errorf("the well-behaved client: %v, %v", resp, err)
						return
					}
				}
			})
			opened := int64(0)
			for ; l.Snapshot().Memory.Shed == 0; opened++ {
				if opened == 4000 {
					t.Fatalf("nothing is shed: %+v", l.Snapshot().Memory)
				}
				if resp, err := newClient().Get(url + "/endless"); err == nil {
					defer resp.Body.Close()
				}
			}
			testenv.Until(t, "backends are released, and the proxy is within its budget", func() bool {
				m := l.Snapshot().Memory
				return stalled.Load() < opened && m.Low && m.Used < m.Budget
			})
			t.Logf("%d opened, %+v", opened, l.Snapshot().Memory)
		})
	}
}

func TestABudgetThatIsTooSmallStillServes(t *testing.T) {
	l := newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", endless)}, func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		c.Memory = func() lbcore.MemoryLimits { return lbcore.MemoryLimits{Budget: 1 << 20, Available: 1 << 20} }
	})
	testenv.Until(t, "memory is low", l.MemoryLow)
	for range 100 {
		c := l.dial()
		c.send("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
		if status, err := readResponse(c); status != 200 {
			t.Fatalf("status %d (%v)", status, err)
		}
	}
}

// The loops' clock stands still, so no timer ends a pause. That is nearly so on a proxy that is short of processor time.
func TestClientsGetInBetweenTwoPausesForMemory(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), longChecks)
	end := lbcore.PauseForMemory(l.Proxy)
	for range 3 {
		c := l.dial()
		c.send(get)
		testenv.Until(t, "the client waits", func() bool { return lbcore.PausedAccepting(l.Proxy) })
		before := l.counters().Accepted
		end()
		end = lbcore.PauseForMemory(l.Proxy)
		if n := l.counters().Accepted - before; n != 1 {
			t.Fatalf("%d clients were accepted between the pauses, want 1", n)
		}
		if resp, body := c.response(t, "GET"); resp.StatusCode != 200 || body != "s1" {
			t.Errorf("status %d, body %q", resp.StatusCode, body)
		}
	}
}

// The core knows nothing of a request whose head is incomplete, so only quic-go holds its memory.
func TestIncompleteHTTP3HeadsAreShed(t *testing.T) {
	var at string
	l := newRealTimeTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", endless)}, withRoom(48<<20), withHTTP3(t, &at))
	head := append(quicvarint.Append([]byte{1}, 100_000), make([]byte, 60_000)...) // a frame HEADERS, and a part of it
	for opened := 0; l.Snapshot().Memory.Shed == 0; opened++ {
		if opened == 100 {
			t.Fatalf("nothing is shed: %+v", l.Snapshot().Memory)
		}
		c, err := quic.DialAddr(t.Context(), at, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h3"}}, nil)
		must(t, err)
		defer c.CloseWithError(0, "")
		for range 50 {
			if s, err := c.OpenStream(); err == nil {
				_, _ = s.Write(head) // fails once the connection is shed
			}
		}
	}
	testenv.Until(t, "the proxy is within its budget", func() bool { m := l.Snapshot().Memory; return m.Used < m.Budget })
}

func TestAFullBudgetRefusesNewcomersAndKeepsSessions(t *testing.T) {
	var full atomic.Bool
	limits := func() lbcore.MemoryLimits {
		if !full.Load() {
			return lbcore.MemoryLimits{Budget: 1 << 50, Available: math.MaxInt64}
		}
		return lbcore.MemoryLimits{Budget: lbcore.LiveMemory() * 100 / 85, Available: math.MaxInt64}
	}
	echo := tcpBackend(t, "b", func(c *net.TCPConn) {
		_, _ = io.CopyBuffer(struct{ io.Writer }{c}, struct{ io.Reader }{c}, make([]byte, 1))
	})
	l := newRealTimeTestbed(t, one(echo), tcpMode, longChecks, func(c *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{newAuthority(t).sign("example.com")}}
		c.Memory = limits
	})
	echoes := func(c net.Conn) bool {
		_, _ = c.Write([]byte{1})
		n, _ := c.Read(make([]byte, 1))
		return n == 1
	}
	var sessions []net.Conn
	open := func() bool {
		c, err := tls.Dial("tcp", l.addr, &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			return false
		}
		t.Cleanup(func() { c.Close() })
		sessions = append(sessions, c)
		return echoes(c)
	}
	for range lbcore.LiveMemory() / (64 << 10) { // so that they hold a good part of the budget
		open()
	}
	full.Store(true)
	testenv.Until(t, "a newcomer is refused", func() bool { return l.MemoryLow() && !open() && l.Snapshot().Memory.Refused > 0 })
	testenv.Until(t, "it counts as not served", func() bool { return l.counters().Outcomes.ProxyError > 0 })
	for i, c := range sessions {
		if !echoes(c) {
			t.Fatalf("session %d of %d has ended: %+v", i, len(sessions), l.Snapshot().Memory)
		}
		c.Close()
	}
	testenv.Until(t, "a newcomer is served again", open)
}
