package keeper

import (
	"context"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/listen"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
)

// fixture is a loop whose processes are simulated by the test.
type fixture struct {
	t       *testing.T
	l       *loop
	now     time.Time
	control chan ipc.Message  // messages to control
	started []*children.Child // replacements that were started
}

// joined returns the keeper's end of a pair, and the messages sent over it.
func joined(t *testing.T) (*ipc.Conn, chan ipc.Message) {
	t.Helper()
	a, b, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	ends := make([]*ipc.Conn, 2)
	for i, f := range []*os.File{a, b} {
		if ends[i], err = ipc.New(f); err != nil {
			t.Fatal(err)
		}
	}
	heard := make(chan ipc.Message, 64)
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)
	go ends[0].Run(ctx, func(ipc.Message, []*os.File) {})
	go func() {
		defer close(heard)
		ends[1].Run(ctx, func(m ipc.Message, files []*os.File) {
			listen.Close(files)
			heard <- m
		})
	}()
	return ends[0], heard
}

func encoded(t *testing.T, m ipc.Message) *ipc.Encoded {
	t.Helper()
	e, err := ipc.Encode(m)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// next returns the next message of this type, and skips others.
func next[M ipc.Message](t *testing.T, from chan ipc.Message) M {
	t.Helper()
	limit := time.After(testenv.Patience)
	for {
		select {
		case m, ok := <-from:
			if !ok {
				t.Fatalf("the connection has ended without a %T", *new(M))
			}
			if m, ok := m.(M); ok {
				return m
			}
		case <-limit:
			t.Fatalf("no %T came", *new(M))
		}
	}
}

func newFixture(t *testing.T) (*fixture, chan ipc.Message) {
	t.Helper()
	c := &fixture{t: t, now: time.Unix(1000, 0)}
	log := slog.New(slog.DiscardHandler)
	newChild := func(name string) *children.Child { return children.New(name, children.Identity{}, log) }
	c.l = &loop{links: newBackendLinks(), node: node{log: log}, runners: new(runners), certifier: new(certifier)}
	d := &proxies{node: &c.l.node, drainTime: time.Minute, timeout: time.Second, kill: func(p *proxy) { p.disconnect() }, cpuShortage: cpuShortage{threads: threadSchedStats, log: log}, start: ipc.ProxyStart{Loops: 1, Pools: []settings.Pool{{Name: "web"}}}}
	d.newProxy = func() (*proxy, error) {
		p, err := newProgress(1)
		return &proxy{process: process{child: newChild(proxyName)}, progress: p}, err
	}
	var err error
	if d.current, err = d.newProxy(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.close() })
	c.l.proxies, c.l.control = d, &control{process: process{child: newChild(controlName)}}
	d.encodedConfig = encoded(t, &d.start)
	c.l.connect(nil, new(slog.LevelVar))
	c.l.keepAlive = func(ch *children.Child, _ time.Duration) { c.started = append(c.started, ch) }
	c.l.control.conn, c.control = joined(t)
	old := c.start(d.current)
	next[*ipc.Serve](t, old)
	c.receives(d.current, &ipc.Ready{})
	c.receives(d.current, &ipc.ProxyState{Up: 2, Total: 2, Listed: true})
	return c, old
}

// start simulates the start of a proxy's process.
func (c *fixture) start(p *proxy) chan ipc.Message {
	c.t.Helper()
	conn, heard := joined(c.t)
	c.l.childStarted(children.Started{Child: p.child, Conn: conn})
	return heard
}

func (c *fixture) receives(p *proxy, m ipc.Message) {
	c.l.childMessage(children.Message{Child: p.child, Message: m})
}

func (c *fixture) dies(p *proxy) (again bool) {
	c.t.Helper()
	c.l.childEnded(children.Ended{Child: p.child, Err: nil})
	select {
	case again = <-p.child.Restart:
	default:
		c.t.Fatal("nothing was decided about a process that ended")
	}
	return again
}

func TestANewProxyServesWhenItIsAsWarmAsTheOldOne(t *testing.T) {
	c, old := newFixture(t)
	d := c.l.proxies
	first := d.current
	c.l.proxies.replace(7, false, c.now)
	if d.next == nil || len(c.started) != 1 {
		t.Fatal("no second proxy was started")
	}
	second, heard := d.next, c.start(d.next)
	next[*ipc.ProxyStart](t, heard)
	for _, state := range []ipc.ProxyState{{}, {Up: 2, Total: 2}, {Listed: true}, {Up: 1, Total: 2, Listed: true}} {
		c.receives(second, &state)
		if c.l.proxies.reconcileReplacement(false, c.now); second.serveSent {
			t.Fatalf("it was told to serve at %+v, while the old one has 2 backends up", state)
		}
	}
	c.receives(second, &ipc.ProxyState{Up: 2, Total: 2, Listed: true})
	c.l.proxies.reconcileReplacement(false, c.now)
	next[*ipc.Serve](t, heard)
	if d.current != first {
		t.Fatal("it counts before it serves")
	}
	if reason, _ := d.checkHealth(c.now); reason != "" {
		t.Errorf("meanwhile this node does not serve: %s", reason)
	}
	c.receives(second, &ipc.Ready{})
	if m := next[*ipc.Retire](t, old); m.Grace != time.Minute {
		t.Errorf("the old one may drain for %v, want the drain time", m.Grace)
	}
	if o := next[*ipc.Outcome](t, c.control); o.ID != 7 || o.Error != "" || o.Message == "" {
		t.Errorf("control is told %+v", o)
	}
	if reason, _ := d.checkHealth(c.now); reason != "" || d.current != second {
		t.Errorf("afterwards this node does not serve: %s", reason)
	}
	if c.dies(first) {
		t.Error("the old one is started again")
	}
	if len(d.all()) != 1 {
		t.Errorf("%d proxies are known, want the new one", len(d.all()))
	}
	if !c.dies(second) {
		t.Error("the new one is not started again when it dies")
	}
}

func TestANewProxyThatDoesNotGetWarmIsGivenUp(t *testing.T) {
	c, _ := newFixture(t)
	d := c.l.proxies
	first := d.current
	c.l.proxies.replace(7, false, c.now)
	second, heard := d.next, c.start(d.next)
	c.receives(second, &ipc.ProxyState{Up: 1, Total: 2, Listed: true})
	c.l.proxies.replace(8, false, c.now)
	if o := next[*ipc.Outcome](t, c.control); o.ID != 8 || o.Error == "" {
		t.Errorf("a second order meanwhile: %+v", o)
	}
	c.l.proxies.reconcileReplacement(false, time.Now().Add(warmLimit+time.Second)) // the replacement began by the test's clock, which is behind
	if o := next[*ipc.Outcome](t, c.control); o.ID != 7 || o.Error == "" || o.Remedy == "" {
		t.Errorf("control is told %+v", o)
	}
	for range heard { // until its connection ends
	}
	c.l.proxies.reconcileReplacement(false, c.now)
	if c.dies(second) || d.next != nil || d.current != first {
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
	d := c.l.proxies
	first := d.current
	c.l.proxies.replace(7, false, c.now)
	second, heard := d.next, c.start(d.next)
	c.receives(second, &ipc.ProxyState{Up: 1, Total: 2, Listed: true})
	if !c.dies(first) {
		t.Error("the one that serves is not started again, though its successor may die, too")
	}
	c.l.proxies.reconcileReplacement(false, c.now)
	next[*ipc.Serve](t, heard)
	c.receives(second, &ipc.Ready{})
	if d.current != second {
		t.Fatal("the successor does not serve")
	}
	again := c.start(first) // it was already starting
	for range again {       // until its connection ends
	}
	if c.dies(first) || len(d.all()) != 1 {
		t.Error("the old one lives on")
	}
}

func TestARetiredProxyThatOverstaysIsKilled(t *testing.T) {
	c, old := newFixture(t)
	d := c.l.proxies
	c.l.proxies.replace(0, false, c.now)
	c.start(d.next)
	c.receives(d.next, &ipc.ProxyState{Up: 2, Total: 2, Listed: true})
	c.l.proxies.reconcileReplacement(false, c.now)
	c.receives(d.next, &ipc.Ready{})
	c.l.proxies.reconcileReplacement(false, time.Now().Add(d.drainTime))
	next[*ipc.Retire](t, old)
	c.l.proxies.reconcileReplacement(false, time.Now().Add(d.drainTime+retireExtra+time.Second))
	for range old { // until its connection ends
	}
}

func TestADrainReachesAllProxiesAndThoseToCome(t *testing.T) {
	c, old := newFixture(t)
	d := c.l.proxies
	c.receives(d.current, &ipc.Clients{Total: 3, InFlight: 1})
	c.l.proxies.replace(0, false, c.now)
	d.drain(time.Now(), time.Hour)
	next[*ipc.Drain](t, old)
	heard := c.start(d.next)
	if m := next[*ipc.Drain](t, heard); m.After <= 0 || m.After > time.Hour {
		t.Errorf("one that is started later begins to drain after %v, want what is left of the hour", m.After)
	}
	c.receives(d.next, &ipc.Clients{Total: 2})
	if n := d.connections(); n.Total != 5 || n.InFlight != 1 || !n.Draining {
		t.Errorf("%+v are left, want 5 with one request", n)
	}
	d.resume()
	next[*ipc.Resume](t, old)
	next[*ipc.Resume](t, heard)
	if d.connections().Draining {
		t.Error("the drain goes on")
	}
	heard = c.start(d.current) // after a death
	next[*ipc.Serve](t, heard)
	c.l.control.conn = nil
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
	c.receives(c.l.proxies.current, &ipc.Link{})
	next[*ipc.Link](t, heard)
	next[*ipc.Link](t, c.control)
}

func TestAProxyThatDiedServesAgainWhenItSeesTheBackendsAgain(t *testing.T) {
	for name, patient := range map[string]bool{"all are up in time": true, "some stay away": false} {
		c, _ := newFixture(t)
		p, now := c.l.proxies.current, time.Now()
		if !c.dies(p) {
			t.Fatal("it is not started again")
		}
		heard := c.start(p)
		next[*ipc.ProxyStart](t, heard)
		c.receives(p, &ipc.ProxyState{Up: 1, Total: 2, Listed: true})
		if c.l.proxies.reconcileReplacement(false, now); p.serveSent {
			t.Fatalf("%s: it was told to serve with one backend of two", name)
		}
		if patient {
			c.receives(p, &ipc.ProxyState{Up: 2, Total: 2, Listed: true})
		} else {
			now = time.Now().Add(serveWithin)
		}
		c.l.proxies.reconcileReplacement(false, now)
		next[*ipc.Serve](t, heard)
		if c.l.proxies.reconcileReplacement(false, now.Add(time.Hour)); !p.serveSent || !p.serveBy.IsZero() {
			t.Errorf("%s: it would be told again", name)
		}
	}
}

// The old proxy may count backends that the configuration no longer has.
func TestAProxyThatMustBeReplacedIsReplacedWithFewerBackends(t *testing.T) {
	c, old := newFixture(t)
	d := c.l.proxies
	d.replacement.wanted = "it has another configuration"
	d.reconcileReplacement(false, c.now)
	if d.next == nil {
		t.Fatal("no other proxy was started")
	}
	second, heard := d.next, c.start(d.next)
	c.receives(second, &ipc.ProxyState{Up: 0, Total: 1, PoolCount: 1, Listed: true})
	if d.reconcileReplacement(false, c.now.Add(warmLimit+time.Second)); second.serveSent {
		t.Fatal("it serves without any backend, in place of one that has some")
	}
	c.receives(second, &ipc.ProxyState{Up: 1, Total: 1, PoolCount: 1, LivePools: 1, Listed: true, Warming: true})
	if d.reconcileReplacement(false, c.now.Add(warmLimit)); second.serveSent {
		t.Fatal("it did not get the time to find its backends")
	}
	d.reconcileReplacement(false, c.now.Add(warmLimit+time.Second))
	next[*ipc.Serve](t, heard)
	if d.reconcileReplacement(false, c.now.Add(warmLimit+2*time.Second)); second.abandoned {
		t.Fatal("it was given up while it began to serve")
	}
	c.receives(second, &ipc.Ready{})
	next[*ipc.Retire](t, old)
	if d.current != second || d.busy() {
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
		d := c.l.proxies
		d.replacement.wanted = "it has another configuration"
		d.reconcileReplacement(false, c.now)
		c.start(d.next)
		tc.old.PoolCount, tc.next.PoolCount, tc.next.Listed = 2, 1, true
		c.receives(d.current, &tc.old)
		c.receives(d.next, &tc.next)
		if d.reconcileReplacement(false, c.now); d.next.serveSent != tc.serves {
			t.Errorf("%s: told to serve: %v, want %v", name, d.next.serveSent, tc.serves)
		}
	}
}

func TestLayer4FollowsANewProxyAsSoonAsItServes(t *testing.T) {
	c, _ := newFixture(t)
	d := c.l.proxies
	d.replace(7, false, c.now)
	c.start(d.next)
	g := &group{layer4: layer4{probe: newBackendProbe(nil, c.l.log, nil)}}
	g.iface.set(vip.Interface{})
	c.l.groups = []*group{g}
	c.receives(d.next, &ipc.ProxyState{Listed: true, Forwards: []ipc.Forward{{Listen: ":80"}}})
	if len(g.layer4.reported) != 0 {
		t.Error("it follows a proxy that does not serve")
	}
	c.receives(d.next, &ipc.Ready{})
	if len(g.layer4.reported) != 1 {
		t.Error("it waits for the next report")
	}
}

func TestAProxyThatMustBeReplacedAndIsNotReadyIsGivenUp(t *testing.T) {
	c, _ := newFixture(t)
	d := c.l.proxies
	d.replacement.wanted = "it has another configuration"
	d.reconcileReplacement(false, c.now)
	c.start(d.next)
	if d.reconcileReplacement(false, c.now.Add(2*warmLimit+time.Second)); !d.next.abandoned {
		t.Error("it may take for ever")
	}
}
