package lbcore_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// waitUnacknowledged lets d pass for the loops, once the kernel has waited that long for an acknowledgement.
func (l *testbed) waitUnacknowledged(d time.Duration) {
	l.t.Helper()
	testenv.Until(l.t, "the kernel has waited too", func() bool { return lbcore.Unacknowledged(l.Proxy) >= d })
	l.advance(d)
}

func (l *testbed) waitSuspects(n int) {
	l.t.Helper()
	testenv.Until(l.t, fmt.Sprint(n, " backends are avoided"), func() bool { return lbcore.Suspects(l.Pool("web")) == n })
}

func (l *testbed) wantRetries(when string, want uint64) {
	l.t.Helper()
	lbcore.Settle(l.Proxy)
	if got := l.counters().Retries; got != want {
		l.t.Fatalf("%s: got %d retries, want %d", when, got, want)
	}
}

func (c *rawConn) wantBody(t *testing.T, want string) {
	t.Helper()
	if resp, got := c.response(t, "GET"); got != want {
		t.Fatalf("got the response %s with %q, want %q", resp.Status, got, want)
	}
}

// heldAndOther returns a pool whose first backend gets all requests while it is trusted. The second one answers "other".
func heldAndOther(t *testing.T, checker lbcore.Checker, more ...testbedOption) (*testbed, <-chan *rawConn) {
	held, conns := heldBackend(t, "held")
	held.Cookie = "held"
	options := []testbedOption{
		oneLoop, distinctTimeouts, policy("first", lbcore.HashConfig{}),
		func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
			p.Check.Checker = checker
			p.Timeouts.Server = 24 * time.Hour
			p.Sticky = &lbcore.StickyConfig{Cookie: "to", Secrets: [][]byte{make([]byte, 16)}}
		},
	}
	return newTestbed(t, []lbcore.BackendConfig{held, httpBackend(t, "other", hello("other"))}, append(options, more...)...), conns
}

var stickyGet = strings.Replace(get, "\r\n", "\r\nCookie: to=held\r\n", 1)

// keptConn returns a client, and the backend's end of the connection that its request has left idle.
func (l *testbed) keptConn(t *testing.T, conns <-chan *rawConn) (client, backend *rawConn) {
	client = l.dial()
	client.send(get)
	backend = <-conns
	backend.send(okResponse)
	client.wantBody(t, "ok")
	l.advance(10 * time.Millisecond) // so that this response is older than the next request
	return client, backend
}

// acknowledged returns a client, and the connection on which the backend has acknowledged its request.
func (l *testbed) acknowledged(conns <-chan *rawConn) (client, backend *rawConn) {
	client = l.dial()
	client.send(get)
	backend = <-conns
	testenv.Until(l.t, "the request is acknowledged", func() bool { return lbcore.Unacknowledged(l.Proxy) == 0 })
	return client, backend
}

func TestOnlyTheUnacknowledgedRequestLeavesASuspect(t *testing.T) {
	t.Parallel()
	checker := &pausable{}
	l, conns := heldAndOther(t, checker, longChecks)
	waiting, working := l.acknowledged(conns)
	c, kept := l.keptConn(t, conns)
	kept.dropAll(t)
	checker.paused.Store(true)
	c.send(get)
	l.waitUnacknowledged(lbcore.RepeatAfter - 10*time.Millisecond)
	l.waitSuspects(1)
	l.wantRetries("before TCP has sent the request again", 0)
	l.send("/").wantBody(t, "other")
	l.waitUnacknowledged(lbcore.StuckAfter - lbcore.RepeatAfter)
	c.wantBody(t, "other")
	working.send(okResponse)
	waiting.wantBody(t, "ok")
	l.wantRetries("at the end", 1)
}

func TestARequestLeavesADeadConnectionToAHealthyBackend(t *testing.T) {
	t.Parallel()
	l, conns := heldAndOther(t, alwaysHealthy{})
	c, kept := l.keptConn(t, conns)
	kept.dropAll(t)
	c.send(get)
	l.waitUnacknowledged(lbcore.StuckAfter * 3 / 2)
	c.wantBody(t, "other")
}

func TestAStickyClientWaitsForItsSuspectBackend(t *testing.T) {
	t.Parallel()
	checker := &pausable{}
	l, conns := heldAndOther(t, checker, longChecks)
	c, kept := l.keptConn(t, conns)
	kept.dropAll(t)
	checker.paused.Store(true)
	c.send(stickyGet)
	l.waitUnacknowledged(lbcore.UnackedAfter * 2)
	l.waitSuspects(1)
	l.waitUnacknowledged(lbcore.StuckAfter + lbcore.RepeatAfter)

	next := l.dial()
	next.send(stickyGet)
	testenv.Until(t, "the next sticky request reaches the suspect", func() bool { return len(conns) == 1 })
	passPackets(t, kept)
	kept.send(okResponse)
	c.wantBody(t, "ok")
	l.wantRetries("after the pause", 0)
}

func TestAStickyClientStaysWhenAKeptConnectionCloses(t *testing.T) {
	t.Parallel()
	l, conns := heldAndOther(t, alwaysHealthy{})
	c, kept := l.keptConn(t, conns)
	c.send(stickyGet)
	_, err := kept.request()
	must(t, errors.Join(err, kept.Close()))
	testenv.Until(t, "the request reaches the same backend again", func() bool { return len(conns) == 1 })
	(<-conns).send(okResponse)
	c.wantBody(t, "ok")
}

func TestAnAcknowledgedRequestLeavesOnlyADeadHost(t *testing.T) {
	t.Parallel()
	checker := &switchable{}
	l, conns := heldAndOther(t, checker)
	atBusy, busy := l.acknowledged(conns)
	atDead, dead := l.acknowledged(conns)
	dead.dropAll(t)
	checker.down.Store(&l.poolState().Backends[0].Addr)
	testenv.Until(t, "the probes have found the dead connection", func() bool {
		l.advance(time.Second)
		return atDead.readable()
	})
	atDead.wantBody(t, "other")
	busy.send(okResponse)
	atBusy.wantBody(t, "ok")
	l.wantRetries("at the end", 1)
}

func TestRequestsThatMeetOneSilenceAreOneError(t *testing.T) {
	t.Parallel()
	l, conns := heldAndOther(t, alwaysHealthy{}, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Timeouts.Server = serverTimeout
		p.Outlier.ConsecutiveErrors = 2
	})
	for silence := range 2 {
		var backend *rawConn
		for range 5 {
			_, backend = l.acknowledged(conns)
		}
		if got := l.poolState().Backends[0].Ejections; got != 0 {
			t.Fatalf("after %d silences: got %d ejections, want none", silence, got)
		}
		l.advance(serverTimeout)
		if _, err := io.ReadAll(backend); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("reading an abandoned connection: got %v, want a reset", err)
		}
	}
	testenv.Until(t, "the second silence ejects it, as a busy one", func() bool { return l.poolState().Backends[0].Busy })
}

func TestAKeptConnectionMakesRoomForOneThatWaits(t *testing.T) {
	t.Parallel()
	for _, idleFirst := range []bool{true, false} {
		l, conns := heldAndOther(t, alwaysHealthy{})
		first, worker := l.keptConn(t, conns)
		first.send(get)
		_, err := worker.request()
		must(t, err)
		l.acknowledged(conns) // as in the listen queue of a server with one worker
		if !idleFirst {
			l.advance(lbcore.UnackedAfter)
		}
		worker.send(okResponse)
		first.wantBody(t, "ok")
		l.advance(lbcore.UnackedAfter)
		testenv.Until(t, "the kept connection is closed", func() bool { return l.poolState().Backends[0].Counters.Conns == 1 })
	}
}
