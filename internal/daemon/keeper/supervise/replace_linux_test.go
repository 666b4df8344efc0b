package supervise

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
)

func TestANewProxyServesWhenItIsAsWarmAsTheOldOne(t *testing.T) {
	c, old := newFixture(t)
	d := c.s.Proxies
	first := d.current
	c.s.Proxies.Replace(7, false, c.now)
	if d.next == nil || len(c.started) != 1 {
		t.Fatal("no second proxy was started")
	}
	second, heard := d.next, c.start(d.next.Child)
	ipctest.Next[*ipc.ProxyStart](t, heard)
	for _, state := range []ipc.ProxyState{{}, {Up: 2, Total: 2}, {Listed: true}, {Up: 1, Total: 2, Listed: true}} {
		c.receives(second, &state)
		if c.s.Proxies.Reconcile(false, c.now); second.serveSent {
			t.Fatalf("it was told to serve at %+v, while the old one has 2 backends up", state)
		}
	}
	c.receives(second, &ipc.ProxyState{Up: 2, Total: 2, Listed: true})
	c.s.Proxies.Reconcile(false, c.now)
	ipctest.Next[*ipc.Serve](t, heard)
	if d.current != first {
		t.Fatal("it counts before it serves")
	}
	if reason := d.CheckHealth(c.now); reason != "" {
		t.Errorf("meanwhile this node does not serve: %s", reason)
	}
	c.receives(second, &ipc.Ready{})
	if m := ipctest.Next[*ipc.Retire](t, old); m.Grace != time.Minute {
		t.Errorf("the old one may drain for %v, want the drain time", m.Grace)
	}
	if o := ipctest.Next[*ipc.Outcome](t, c.control); o.ID != 7 || o.Error != "" || o.Message == "" {
		t.Errorf("control is told %+v", o)
	}
	if reason := d.CheckHealth(c.now); reason != "" || d.current != second {
		t.Errorf("afterwards this node does not serve: %s", reason)
	}
	if c.dies(first.Child) {
		t.Error("the old one is started again")
	}
	if len(d.all()) != 1 {
		t.Errorf("%d proxies are known, want the new one", len(d.all()))
	}
	if !c.dies(second.Child) {
		t.Error("the new one is not started again when it dies")
	}
}

func TestANewProxyThatDoesNotGetWarmIsGivenUp(t *testing.T) {
	c, _ := newFixture(t)
	d := c.s.Proxies
	first := d.current
	c.s.Proxies.Replace(7, false, c.now)
	second, heard := d.next, c.start(d.next.Child)
	c.receives(second, &ipc.ProxyState{Up: 1, Total: 2, Listed: true})
	c.s.Proxies.Replace(8, false, c.now)
	if o := ipctest.Next[*ipc.Outcome](t, c.control); o.ID != 8 || o.Error == "" {
		t.Errorf("a second order meanwhile: %+v", o)
	}
	c.s.Proxies.Reconcile(false, time.Now().Add(WarmLimit+time.Second)) // the replacement began by the test's clock, which is behind
	if o := ipctest.Next[*ipc.Outcome](t, c.control); o.ID != 7 || o.Error == "" || o.Remedy == "" {
		t.Errorf("control is told %+v", o)
	}
	for range heard { // until its connection ends
	}
	c.s.Proxies.Reconcile(false, c.now)
	if c.dies(second.Child) || d.next != nil || d.current != first {
		t.Error("the old one does not go on alone")
	}
	select {
	case m := <-c.control:
		t.Errorf("control is told once more: %+v", m)
	default:
	}
}

// If the serving proxy dies during a replacement, it is restarted cold or not at all. The warm one need not wait for
// it.
func TestWhenTheOldProxyDiesItsSuccessorServesAtOnce(t *testing.T) {
	c, _ := newFixture(t)
	d := c.s.Proxies
	first := d.current
	c.s.Proxies.Replace(7, false, c.now)
	second, heard := d.next, c.start(d.next.Child)
	c.receives(second, &ipc.ProxyState{Up: 1, Total: 2, Listed: true})
	if !c.dies(first.Child) {
		t.Error("the one that serves is not started again, though its successor may die, too")
	}
	c.s.Proxies.Reconcile(false, c.now)
	ipctest.Next[*ipc.Serve](t, heard)
	c.receives(second, &ipc.Ready{})
	if d.current != second {
		t.Fatal("the successor does not serve")
	}
	again := c.start(first.Child) // it was already starting
	for range again {             // until its connection ends
	}
	if c.dies(first.Child) || len(d.all()) != 1 {
		t.Error("the old one lives on")
	}
}

func TestARetiredProxyThatOverstaysIsKilled(t *testing.T) {
	c, old := newFixture(t)
	d := c.s.Proxies
	c.s.Proxies.Replace(0, false, c.now)
	c.start(d.next.Child)
	c.receives(d.next, &ipc.ProxyState{Up: 2, Total: 2, Listed: true})
	c.s.Proxies.Reconcile(false, c.now)
	c.receives(d.next, &ipc.Ready{})
	c.s.Proxies.Reconcile(false, time.Now().Add(d.drainTime))
	ipctest.Next[*ipc.Retire](t, old)
	c.s.Proxies.Reconcile(false, time.Now().Add(d.drainTime+retireExtra+time.Second))
	for range old { // until its connection ends
	}
}

func TestADrainReachesAllProxiesAndThoseToCome(t *testing.T) {
	c, old := newFixture(t)
	d := c.s.Proxies
	c.receives(d.current, &ipc.Clients{Total: 3, InFlight: 1})
	c.s.Proxies.Replace(0, false, c.now)
	d.Drain(time.Now(), time.Hour)
	ipctest.Next[*ipc.Drain](t, old)
	heard := c.start(d.next.Child)
	if m := ipctest.Next[*ipc.Drain](t, heard); m.After <= 0 || m.After > time.Hour {
		t.Errorf("one that is started later begins to drain after %v, want what is left of the hour", m.After)
	}
	c.receives(d.next, &ipc.Clients{Total: 2})
	if s := d.Status(); s.Connections != 5 || s.DrainAt.IsZero() {
		t.Errorf("%+v, want a drain with 5 connections left", s)
	}
	d.Resume()
	ipctest.Next[*ipc.Resume](t, old)
	ipctest.Next[*ipc.Resume](t, heard)
	if !d.Status().DrainAt.IsZero() {
		t.Error("the drain goes on")
	}
	heard = c.start(d.current.Child) // after a death
	ipctest.Next[*ipc.Serve](t, heard)
	c.s.Control.process.Conn = nil
	select {
	case m, ok := <-heard:
		if _, isLink := m.(*ipc.Link); ok && !isLink {
			t.Errorf("one that is started after the resume is told %T", m)
		}
	default:
	}
}

func TestAProxyThatLostItsLinkToControlGetsAnother(t *testing.T) {
	c, heard := newFixture(t)
	c.receives(c.s.Proxies.current, &ipc.Link{})
	ipctest.Next[*ipc.Link](t, heard)
	ipctest.Next[*ipc.Link](t, c.control)
}

func TestAProxyThatDiedServesAgainWhenItSeesTheBackendsAgain(t *testing.T) {
	for name, patient := range map[string]bool{"all are up in time": true, "some stay away": false} {
		c, _ := newFixture(t)
		p, now := c.s.Proxies.current, time.Now()
		if !c.dies(p.Child) {
			t.Fatal("it is not started again")
		}
		heard := c.start(p.Child)
		ipctest.Next[*ipc.ProxyStart](t, heard)
		c.receives(p, &ipc.ProxyState{Up: 1, Total: 2, Listed: true})
		if c.s.Proxies.Reconcile(false, now); p.serveSent {
			t.Fatalf("%s: it was told to serve with one backend of two", name)
		}
		if patient {
			c.receives(p, &ipc.ProxyState{Up: 2, Total: 2, Listed: true})
		} else {
			now = time.Now().Add(serveWithin)
		}
		c.s.Proxies.Reconcile(false, now)
		ipctest.Next[*ipc.Serve](t, heard)
		if c.s.Proxies.Reconcile(false, now.Add(time.Hour)); !p.serveSent || !p.serveBy.IsZero() {
			t.Errorf("%s: it would be told again", name)
		}
	}
}

func TestAProxyThatDiesTwiceWaitsForAllBackends(t *testing.T) {
	c, _ := newFixture(t)
	p, now := c.s.Proxies.current, time.Now()
	for death := 1; death <= 2; death++ {
		c.dies(p.Child)
		c.start(p.Child)
		c.receives(p, &ipc.ProxyState{Up: 1, Total: 2, Listed: true})
		if c.s.Proxies.Reconcile(false, now); p.serveSent {
			t.Fatalf("after death %d it was told to serve with one backend of two", death)
		}
	}
}

func TestARestartedProxyWaitsLongerForThePoolsThatItHasNotChecked(t *testing.T) {
	for name, tc := range map[string]struct {
		state ipc.ProxyState
		waits bool
	}{
		"no lists yet":            {ipc.ProxyState{PoolCount: 1}, true},
		"no check has ended":      {ipc.ProxyState{Listed: true, Warming: true, Total: 2, PoolCount: 1}, true},
		"all checks have failed":  {ipc.ProxyState{Listed: true, Total: 2, PoolCount: 1}, false},
		"each pool has a backend": {ipc.ProxyState{Listed: true, Warming: true, Up: 1, Total: 2, LivePools: 1, PoolCount: 1}, false},
	} {
		c, _ := newFixture(t)
		p := c.s.Proxies.current
		c.dies(p.Child)
		c.start(p.Child)
		c.receives(p, &tc.state)
		due := p.serveBy
		if c.s.Proxies.Reconcile(false, due); p.serveSent == tc.waits {
			t.Errorf("%s: told to serve after %v: %v", name, serveWithin, p.serveSent)
		}
		if c.s.Proxies.Reconcile(false, due.Add(serveExtra)); !p.serveSent {
			t.Errorf("%s: it is never told to serve", name)
		}
	}
}

func TestADrainWaitsForTheClientsOfARestartedProxy(t *testing.T) {
	c, _ := newFixture(t)
	d := c.s.Proxies
	p, now := d.current, time.Now()
	p.runs = true
	c.dies(p.Child)
	d.Drain(now, 0)
	c.start(p.Child)
	c.receives(p, &ipc.Clients{Draining: true})
	if s := d.Status(); s.Counted(now.Add(serveWithin+serveExtra)) || !s.Counted(now.Add(restartWait)) {
		t.Errorf("a proxy that does not serve yet must hold the drain up for %v: %+v", restartWait, s)
	}
	c.receives(p, &ipc.Ready{})
	if s := d.Status(); s.Counted(now) || !s.Counted(time.Now().Add(acceptTime)) {
		t.Errorf("a proxy that has just begun to serve must hold the drain up for %v: %+v", acceptTime, s)
	}
}

// The old proxy may count backends that the configuration no longer has.
func TestAProxyThatMustBeReplacedIsReplacedWithFewerBackends(t *testing.T) {
	c, old := newFixture(t)
	d := c.s.Proxies
	d.replacement.wanted = "it has another configuration"
	d.Reconcile(false, c.now)
	if d.next == nil {
		t.Fatal("no other proxy was started")
	}
	second, heard := d.next, c.start(d.next.Child)
	c.receives(second, &ipc.ProxyState{Up: 0, Total: 1, PoolCount: 1, Listed: true})
	if d.Reconcile(false, c.now.Add(WarmLimit+time.Second)); second.serveSent {
		t.Fatal("it serves without any backend, in place of one that has some")
	}
	c.receives(second, &ipc.ProxyState{Up: 1, Total: 1, PoolCount: 1, LivePools: 1, Listed: true, Warming: true})
	if d.Reconcile(false, c.now.Add(WarmLimit)); second.serveSent {
		t.Fatal("it did not get the time to find its backends")
	}
	d.Reconcile(false, c.now.Add(WarmLimit+time.Second))
	ipctest.Next[*ipc.Serve](t, heard)
	if d.Reconcile(false, c.now.Add(WarmLimit+2*time.Second)); second.abandoned {
		t.Fatal("it was given up while it began to serve")
	}
	c.receives(second, &ipc.Ready{})
	ipctest.Next[*ipc.Retire](t, old)
	if d.current != second || d.Status().Busy {
		t.Error("it does not serve, or reloads are still refused")
	}
}

func TestAReplacementDoesNotWaitForAPoolThatWasRemoved(t *testing.T) {
	for name, tc := range map[string]struct {
		old, next ipc.ProxyState
		serves    bool
	}{
		"the other pool is up":   {ipc.ProxyState{Up: 2, LivePools: 2}, ipc.ProxyState{Up: 1, LivePools: 1}, true},
		"it is down for both":    {ipc.ProxyState{Up: 1, LivePools: 1}, ipc.ProxyState{}, true},
		"it is down for the new": {ipc.ProxyState{Up: 2, LivePools: 2}, ipc.ProxyState{}, false},
		"checks are under way":   {ipc.ProxyState{Up: 3, LivePools: 2}, ipc.ProxyState{Up: 1, LivePools: 1, Warming: true}, false},
	} {
		c, _ := newFixture(t)
		d := c.s.Proxies
		d.replacement.wanted = "it has another configuration"
		d.Reconcile(false, c.now)
		c.start(d.next.Child)
		tc.old.PoolCount, tc.next.PoolCount, tc.next.Listed = 2, 1, true
		c.receives(d.current, &tc.old)
		c.receives(d.next, &tc.next)
		if d.Reconcile(false, c.now); d.next.serveSent != tc.serves {
			t.Errorf("%s: told to serve: %v, want %v", name, d.next.serveSent, tc.serves)
		}
	}
}

func TestAProxyThatMustBeReplacedAndIsNotReadyIsGivenUp(t *testing.T) {
	c, _ := newFixture(t)
	d := c.s.Proxies
	d.replacement.wanted = "it has another configuration"
	d.Reconcile(false, c.now)
	c.start(d.next.Child)
	if d.Reconcile(false, c.now.Add(2*WarmLimit+time.Second)); !d.next.abandoned {
		t.Error("it may take for ever")
	}
}
