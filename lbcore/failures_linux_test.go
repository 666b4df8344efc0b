package lbcore_test

import (
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// This file crosses each failure of a backend with each kind of client, on real sockets. failurecell_linux_test.go has
// the apps and the client.

type clientKind struct {
	name, method, body string
	repeatable, tcp    bool
}

var clientKinds = []clientKind{
	{name: "GET", method: "GET", repeatable: true},
	{name: "GET with a body", method: "GET", body: "query"},
	{name: "POST", method: "POST", body: "order"},
	{name: "empty POST", method: "POST"},
	{name: "PUT", method: "PUT", body: "order"},
	{name: "empty PUT", method: "PUT"},
	{name: "DELETE", method: "DELETE"},
	{name: "TCP", method: "GET", tcp: true},
}

// affinity is what ties a user to an app.
type affinity string

const (
	untied   affinity = "untied"
	byCookie affinity = "cookie"
	byHash   affinity = "hash"
)

// A result is who has answered the client: an app, or the proxy with a status.
type result string

const (
	ownApp   result = "its own app"
	otherApp result = "another app"
	noAnswer result = "no whole answer" // as each error is for a TCP session
)

// A backendFailure hits the user's own app.
type backendFailure struct {
	name string
	play func(*cell)
	pool func(*lbcore.PoolConfig)

	kept     bool // it needs a kept connection, which a TCP session never gets
	httpOnly bool

	want   result
	tied   result // instead, for a user with an affinity
	unsafe result // instead of both, for a request that must not run twice
}

var backendFailures = []backendFailure{
	{name: "refusal", play: (*cell).restart, want: otherApp, tied: ownApp},
	{name: "refusal without retries", play: (*cell).exit, pool: zeroRetries, want: "502"},
	{name: "lasting refusal", play: (*cell).exit, pool: shortRestartWait, want: otherApp},

	{name: "closed kept connection", play: ownDoes(hangUp), kept: true, want: otherApp, tied: ownApp, unsafe: "502"},
	{
		name: "closed kept connection without a budget", play: ownDoes(hangUp), pool: emptyBudget, kept: true,
		want: otherApp, tied: ownApp, unsafe: "502",
	},
	{name: "closed new connection", play: ownDoes(hangUp), want: otherApp, unsafe: "502"},
	{name: "closed new connection without a budget", play: ownDoes(hangUp), pool: emptyBudget, want: "502"},
	{name: "reset new connection", play: ownDoes((*rawConn).reset), want: otherApp, tied: ownApp, unsafe: "502"},
	{name: "request that kills each app", play: (*cell).killEach, want: "502"},
	{name: "malformed response", play: ownDoes(sendOnly("nonsense\r\n\r\n")), want: "502"},
	{name: "cut head", play: ownDoes(sendOnly("HTTP/1.1 200 OK\r\n")), want: "502"},
	{name: "cut body", play: ownDoes(sendOnly(okResponse[:len(okResponse)-1])), want: noAnswer},
	{name: "hanging app", play: (*cell).hang, httpOnly: true, want: "504"},

	{name: "lost SYN", play: loseSYNFor(lbcore.HedgeAfter), want: otherApp, tied: ownApp},
	{name: "lost SYN without retries", play: loseSYNFor(lbcore.HedgeAfter), pool: zeroRetries, want: ownApp},
	{name: "lost SYN without a budget", play: loseSYNFor(lbcore.HedgeAfter), pool: emptyBudget, want: ownApp},
	{name: "lost SYN while the others refuse", play: (*cell).loseSYNBesideRefusals, want: ownApp},
	{name: "lost SYN while the others are silent", play: (*cell).loseSYNBesideSilence, want: ownApp},
	{name: "connect timeout", play: loseSYNFor(connectTimeout), want: otherApp, tied: ownApp},
	{name: "silent until down", play: (*cell).losePower, want: otherApp},

	{name: "unacknowledged", play: (*cell).loseRequest, kept: true, want: otherApp, tied: ownApp, unsafe: ownApp},
	{name: "unacknowledged until down", play: (*cell).loseRequestAndChecks, kept: true, want: otherApp, unsafe: ownApp},

	{name: "maintenance during a wait", play: duringWait((*cell).maintain), want: "503"},
	{name: "drain during a wait", play: duringWait((*cell).drain), pool: shortRestartWait, want: "503"},
	{name: "removal during a wait", play: duringWait((*cell).remove), pool: shortRestartWait, want: "503"},
	{name: "down during a wait", play: duringWait((*cell).failChecks), want: ownApp},
	{name: "writer down during a wait", play: duringWait((*cell).failChecks), pool: oneWriter, want: "503"},
}

func zeroRetries(p *lbcore.PoolConfig)      { p.Retries = new(0) }
func emptyBudget(p *lbcore.PoolConfig)      { p.RetryBudget = &lbcore.RetryBudget{} }
func shortRestartWait(p *lbcore.PoolConfig) { p.RestartWait = time.Second }
func oneWriter(p *lbcore.PoolConfig)        { p.CloseOnDown = true }

func (f backendFailure) wantFor(k clientKind, a affinity) result {
	want := f.want
	switch {
	case !k.repeatable && f.unsafe != "":
		want = f.unsafe
	case a != untied && f.tied != "":
		want = f.tied
	}
	if served := want == ownApp || want == otherApp; k.tcp && !served {
		return noAnswer
	}
	return want
}

func TestEachFailureWithEachClient(t *testing.T) {
	t.Parallel()
	// Each cell has a loop. With too many, each loop finds a new health check in every round, and never settles.
	running := make(chan struct{}, 40)
	for _, f := range backendFailures {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			var cells sync.WaitGroup // they mostly wait for the kernel
			defer cells.Wait()
			for _, k := range clientKinds {
				for _, a := range []affinity{untied, byCookie, byHash} {
					if needsHTTP := f.kept || f.httpOnly || a == byCookie; k.tcp && needsHTTP {
						continue
					}
					running <- struct{}{}
					cells.Go(func() {
						defer func() { <-running }()
						t.Run(fmt.Sprint(k.name, ",", a), func(t *testing.T) { checkCell(t, f, k, a) })
					})
				}
			}
		})
	}
}

// checkCell has the rules that hold in each cell.
func checkCell(t *testing.T, f backendFailure, k clientKind, a affinity) {
	c := newCell(t, f, k, a)
	f.play(c)
	c.untilAnswered(c.client)
	got, _ := c.answer()
	want := f.wantFor(k, a)
	if got != want {
		t.Errorf("the client gets %s, want %s", got, want)
	}
	c.leave()

	runs, most := 0, 1
	if k.repeatable {
		most = 2
	}
	for _, app := range c.apps {
		for _, got := range app.received() {
			runs++
			if whole := (arrival{body: k.body, places: 1}); got != whole {
				t.Errorf("app %s has got %+v, want %+v", app.ID, got, whole)
			}
			if want == "503" || want == ownApp && app != c.own {
				t.Errorf("app %s has got the request, although the client is to get %s", app.ID, want)
			}
		}
	}
	if runs > most {
		t.Errorf("the request has run %d times, want at most %d", runs, most)
	}
}

func hangUp(*rawConn) {}

func sendOnly(text string) func(*rawConn) { return func(c *rawConn) { c.send(text) } }

// ownDoes lets the app read the request, do something else than answer, and close the connection.
func ownDoes(fault func(*rawConn)) func(*cell) {
	return func(c *cell) {
		c.own.faults <- fault
		c.request()
	}
}

func (c *cell) killEach() {
	for _, app := range c.apps {
		app.faults <- hangUp
	}
	c.request()
}

func (c *cell) hang() {
	ownDoes(func(*rawConn) { <-c.t.Context().Done() })(c)
	testenv.Until(c.t, "the app has the request", func() bool { return len(c.own.received()) == 1 })
	c.advance(serverTimeout)
}

func (c *cell) exit() {
	c.own.stop()
	c.request()
}

func (c *cell) restart() {
	c.exit()
	testenv.Until(c.t, "a pause or an answer", func() bool { return lbcore.Paused(c.Proxy) == 1 || c.client.readable() })
	c.own.start()
}

// sendIntoSilence returns when the app's host has lost the request's SYN.
func (c *cell) sendIntoSilence() {
	dropPackets(c.t, c.own.listener)
	c.request()
	testenv.Until(c.t, "the attempt begins", func() bool { return lbcore.Held(c.Proxy).Attempts == 1 })
}

// endSilence first lets a request that has gone elsewhere finish, so that it does not race with the repeated packet.
func (c *cell) endSilence(socket syscall.Conn) {
	if lbcore.Settle(c.Proxy); c.triedOthers() {
		c.untilAnswered(c.client)
	}
	passPackets(c.t, socket)
}

func loseSYNFor(d time.Duration) func(*cell) {
	return func(c *cell) {
		c.sendIntoSilence()
		c.advance(d)
		c.endSilence(c.own.listener)
	}
}

func (c *cell) loseSYNBesideRefusals() { c.loseSYNBeside((*failingApp).stop) }

func (c *cell) loseSYNBesideSilence() {
	c.loseSYNBeside(func(app *failingApp) { dropPackets(c.t, app.listener) })
}

func (c *cell) loseSYNBeside(fault func(*failingApp)) {
	for _, app := range c.apps {
		if app != c.own {
			fault(app)
		}
	}
	c.sendIntoSilence()
	for range c.apps {
		c.advance(lbcore.HedgeAfter)
	}
	passPackets(c.t, c.own.listener)
}

func (c *cell) losePower() {
	c.sendIntoSilence()
	c.failChecks()
}

// sendUnacknowledged returns the connection on which the request has waited for longer than any request must.
func (c *cell) sendUnacknowledged() *rawConn {
	kept := c.own.lastConn.Load()
	dropPackets(c.t, kept)
	c.request()
	c.waitUnacknowledged(lbcore.StuckAfter + lbcore.RepeatAfter)
	if c.kind.repeatable && c.affinity == untied { // a busy machine has long round trips, and so a longer wait
		c.untilOthersAreTried()
	}
	return kept
}

func (c *cell) untilOthersAreTried() {
	testenv.Until(c.t, "the request goes elsewhere", func() bool {
		if !c.triedOthers() && lbcore.Unacknowledged(c.Proxy) > c.clock.Now()-c.sentAt {
			c.advance(lbcore.RepeatAfter)
		}
		return c.triedOthers()
	})
}

func (c *cell) loseRequest() { c.endSilence(c.sendUnacknowledged()) }

func (c *cell) loseRequestAndChecks() {
	kept := c.sendUnacknowledged()
	c.failChecks()
	if c.advance(lbcore.RepeatAfter); c.kind.repeatable {
		c.untilOthersAreTried()
	}
	c.endSilence(kept)
}

// duringWait changes something while the request waits for the only app of its pool, which then returns.
func duringWait(change func(*cell)) func(*cell) {
	return func(c *cell) {
		c.setBackends(c.own.BackendConfig)
		c.exit()
		c.untilPaused()
		change(c)
		c.own.start()
	}
}

func (c *cell) maintain() {
	c.Pool("web").SetMaintenance([]lbcore.BackendConfig{c.own.BackendConfig})
	c.remove()
}

func (c *cell) drain() {
	draining := c.own.BackendConfig
	draining.Drain = true
	c.setBackends(draining)
}

func (c *cell) remove() { c.setBackends() }

func (c *cell) failChecks() {
	c.checker.down.Store(&c.own.Addr)
	testenv.Until(c.t, "the app is down", func() bool { return !lbcore.InUse(c.Pool("web"), c.own.ID) })
}
