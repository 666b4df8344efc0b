package lbcore_test

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// The app closes its side of a kept connection while the request is on its way. It may still read the request, as Node
// does after socket.end(), so only a request that just reads is sent again.
func TestAWriteThatCrossesTheEndOfAKeptConnectionIsNotSentAgain(t *testing.T) {
	for request, want := range map[string]int{get: 200, strings.Replace(get, "GET", "DELETE", 1): 502, post(5): 502} {
		method, _, _ := strings.Cut(request, " ")
		t.Run(method, func(t *testing.T) {
			b, conns := heldBackend(t, "s1")
			l := newTestbed(t, one(b), longChecks, oneLoop)
			c := l.dial()
			c.send(get)
			kept := <-conns
			kept.send(okResponse)
			c.response(t, "GET")

			dropPackets(t, kept)
			c.send(request)
			testenv.Until(t, "the request is on its way", func() bool { return lbcore.Unacknowledged(l.Proxy) > 0 })
			must(t, kept.CloseWrite())
			testenv.Until(t, "it is sent again, or has failed", func() bool { return len(conns) > 0 || c.readable() })
			if len(conns) > 0 {
				(<-conns).send(okResponse)
			}
			if resp, _ := c.response(t, method); resp.StatusCode != want {
				t.Errorf("status %d, want %d", resp.StatusCode, want)
			}
		})
	}
}

func TestAWriteAvoidsAKeptConnectionThatItsBackendIsAboutToClose(t *testing.T) {
	const keepAlive, idleTimeout = 200 * time.Millisecond, time.Second
	conns := make(chan *rawConn, 8)
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		for n := 0; ; n++ {
			if _, err := c.request(); err != nil {
				return
			}
			if n == 0 {
				conns <- c
			}
			c.send(okResponse)
		}
	})), longChecks, oneLoop, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Timeouts.Idle = idleTimeout
	})
	c := l.dial()
	deleteAfter := func(idle time.Duration, wantNew bool) {
		t.Helper()
		lbcore.Settle(l.Proxy)
		l.advance(idle)
		before := len(conns)
		c.send(strings.Replace(get, "GET", "DELETE", 1))
		c.response(t, "DELETE")
		if isNew := len(conns) > before; isNew != wantNew {
			t.Fatalf("after %v, the connection is new: %v, want %v", idle, isNew, wantNew)
		}
	}
	deleteAfter(0, true)
	lbcore.Settle(l.Proxy)
	l.advance(keepAlive)
	first := <-conns
	must(t, first.CloseWrite())
	testenv.Until(t, "the proxy has closed it, too", func() bool { return l.poolState().Backends[0].Counters.Conns == 0 })

	deleteAfter(0, true)
	deleteAfter(keepAlive/4, false)
	deleteAfter(keepAlive*3/4, true)
	deleteAfter(2*idleTimeout, true) // the backend has kept these connections, so it is trusted again
	deleteAfter(keepAlive*3/4, false)
}
