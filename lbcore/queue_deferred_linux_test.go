package lbcore_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// jam is a pool whose only place is taken, so that all further requests queue.
type jam struct {
	*testbed
	worker *rawConn
}

func newJam(t *testing.T, queue int) *jam { return newJamWithTimeout(t, queue, longQueueTimeout) }

func newJamWithTimeout(t *testing.T, queue int, timeout time.Duration, options ...testbedOption) *jam {
	only, conns := heldBackend(t, "only")
	j := &jam{testbed: newTestbed(t, one(only), append(options, oneLoop, maxconn(1, queue, timeout))...)}
	_, j.worker = j.keptConn(t, conns)
	must(t, j.worker.SetDeadline(time.Now().Add(testenv.Patience)))
	j.dial().send(post(0))
	_, err := j.worker.request()
	must(t, err)
	testenv.Until(t, "the request is acknowledged", func() bool { return lbcore.Unacknowledged(j.Proxy) == 0 })
	return j
}

// queue sends a request with a body, and waits until it has queued.
func (j *jam) queue(method, path string) *rawConn {
	j.t.Helper()
	c, before := j.dial(), lbcore.Queued(j.Pool("web"))
	c.send(method + " " + path + " HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx")
	j.waitWaiting(before + 1)
	return c
}

// closeAfter lets a client close its side after some time.
func (j *jam) closeAfter(d time.Duration, c *rawConn) {
	j.t.Helper()
	j.advance(d)
	must(j.t, c.CloseWrite())
	testenv.Until(j.t, "the proxy has the FIN", c.delivered)
	lbcore.Settle(j.Proxy)
}

// wantOrder lets the app answer each request, and checks in which order it gets those that have queued.
func (j *jam) wantOrder(want ...string) {
	j.t.Helper()
	var got []string
	for range want {
		j.worker.send(okResponse)
		r, err := j.worker.request()
		must(j.t, err)
		must(j.t, r.Body.Close())
		got = append(got, r.URL.Path)
	}
	if !slices.Equal(got, want) {
		j.t.Errorf("the app gets %v, want %v", got, want)
	}
}

func TestAbandonedPOSTsWaitBehindRequestsWithAClient(t *testing.T) {
	j := newJam(t, 10)
	first := j.queue("POST", "/left1")
	j.advance(time.Millisecond)
	second, put := j.queue("POST", "/left2"), j.queue("PUT", "/put")
	j.closeAfter(0, j.queue("POST", "/half-closed"))
	j.queue("POST", "/waits")
	j.closeAfter(time.Second, second)
	j.closeAfter(0, first)
	j.closeAfter(0, put)
	j.queue("POST", "/retry")
	j.wantOrder("/put", "/half-closed", "/waits", "/retry", "/left1", "/left2")
}

func TestAbandonedPOSTsDoNotFillTheQueueOfTheOthers(t *testing.T) {
	j := newJam(t, 2)
	for i := range 3 {
		j.closeAfter(time.Second, j.queue("POST", fmt.Sprint("/left", i)))
	}
	j.queue("POST", "/waits")
	j.wantOrder("/left2", "/waits", "/left0", "/left1") // the third found the deferred queue full
}

func TestAnAbandonedPOSTIsSentThoughOthersAlwaysWait(t *testing.T) {
	j := newJam(t, 200)
	j.closeAfter(time.Second, j.queue("POST", "/left"))
	for range 100 {
		j.queue("POST", "/waits")
	}
	sixteen := slices.Repeat([]string{"/waits"}, 16)
	j.wantOrder(sixteen[:10]...)
	j.closeAfter(time.Second, j.queue("POST", "/later")) // the pool is overloaded, so the count begins anew
	j.wantOrder(slices.Concat(sixteen, []string{"/left"}, sixteen, []string{"/later"})...)
}

func TestAnAbandonedPOSTDoesNotGiveWayWhenConnectionsRunShort(t *testing.T) {
	j := newJamWithTimeout(t, 10, longQueueTimeout, limited(lbcore.SourceLimits{MaxConn: 4}))
	j.closeAfter(time.Second, j.queue("POST", "/left"))
	j.queue("POST", "/waits") // the fourth connection
	j.wantOrder("/left", "/waits")
}

// overtake lets n requests with a client take the place, each for three seconds.
func (j *jam) overtake(n int) {
	j.t.Helper()
	for range n {
		j.queue("POST", "/waits")
		j.wantOrder("/waits")
		testenv.Until(j.t, "the request is acknowledged", func() bool { return lbcore.Unacknowledged(j.Proxy) == 0 })
		j.advance(3 * time.Second)
	}
}

func TestAnAbandonedPOSTIsNotLostBecauseOthersWentFirst(t *testing.T) {
	const timeout = 5 * time.Second
	overtaken := func(t *testing.T, queue int, options ...testbedOption) *jam {
		j := newJamWithTimeout(t, queue, timeout, options...)
		j.closeAfter(time.Second, j.queue("POST", "/left"))
		j.overtake(2)
		return j
	}
	t.Run("the app catches up", func(t *testing.T) {
		overtaken(t, 10).wantOrder("/left")
	})
	t.Run("the app hangs", func(t *testing.T) {
		j := overtaken(t, 10)
		j.after(timeout-3*time.Second, "the POST is given up", func() bool { return lbcore.Queued(j.Pool("web")) == 0 })
	})
	t.Run("newer ones need the room", func(t *testing.T) {
		j := overtaken(t, 2)
		j.closeAfter(time.Second, j.queue("POST", "/later"))
		j.advance(100 * time.Millisecond)
		j.wantOrder("/later")
	})
	for name, limit := range map[string]func(*lbcore.Config, *lbcore.FrontendConfig) *int{
		"frontend": func(_ *lbcore.Config, f *lbcore.FrontendConfig) *int { return &f.MaxConn },
		"source":   func(_ *lbcore.Config, f *lbcore.FrontendConfig) *int { return &f.Sources.MaxConn },
		"loop":     func(c *lbcore.Config, _ *lbcore.FrontendConfig) *int { return &c.MaxConns },
		"proxy":    func(c *lbcore.Config, _ *lbcore.FrontendConfig) *int { return &c.TotalMaxConns },
	} {
		t.Run("the "+name+" runs out of connections", func(t *testing.T) {
			j := overtaken(t, 100, func(c *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { *limit(c, f) = 7 })
			j.closeAfter(time.Second, j.queue("POST", "/later")) // the sixth connection
			j.advance(100 * time.Millisecond)
			j.wantOrder("/later")
		})
		t.Run("the "+name+" has as many connections left as the POSTs hold", func(t *testing.T) {
			j := overtaken(t, 100, func(c *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { *limit(c, f) = 8 })
			j.closeAfter(time.Second, j.queue("POST", "/later"))
			j.advance(100 * time.Millisecond)
			j.wantOrder("/left", "/later")
		})
	}
	t.Run("the overload goes on", func(t *testing.T) {
		j := overtaken(t, 100)
		for i := range 6 { // each takes 10 s, so the first POST has waited for 67 s in the end
			j.closeAfter(time.Second, j.queue("POST", fmt.Sprint("/later", i)))
			j.overtake(3)
		}
		j.wantOrder("/later0")
	})
}
