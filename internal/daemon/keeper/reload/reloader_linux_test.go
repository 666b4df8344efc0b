package reload

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
)

const reloadBase = "[[vip]]\naddress = \"192.168.42.42\"\n[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n"

const oneHook = "[[hook]]\nname = \"h\"\nevents = [\"fault\"]\ncommand = [\"/bin/true\"]\n"

// loops is such that as many frontends as a configuration may have need too many sockets.
const loops = 17

// fixture is a reloader whose processes are simulated by the test. Its jobs run at once.
type fixture struct {
	t       *testing.T
	r       *Reloader
	events  chan Event
	control chan ipc.Message           // messages to control
	started map[string]*children.Child // the newest child of each name
}

func parse(text string) (*config.Config, error) {
	cfg, err := config.Parse("tandem.toml", []byte(text), nil)
	if err != nil {
		return nil, err
	}
	return cfg, cfg.Apply(config.Overrides{Name: "lb1"})
}

// newFixture returns the reloader of a balancer that serves with this configuration.
func newFixture(t *testing.T, cfg *config.Config) *fixture {
	t.Helper()
	c := &fixture{t: t, events: make(chan Event, 8), started: make(map[string]*children.Child)}
	log := slog.New(slog.DiscardHandler)
	first, err := First(cfg, "v", loops)
	if err != nil {
		t.Fatal(err)
	}
	proxies, err := supervise.NewProxies(first.ProxyConfig(loops), new(supervise.Orphans), supervise.Host{
		Log: log, Listen: ipctest.Listen, KeepAlive: func(ch *children.Child, _ time.Duration) { c.started[ch.Name] = ch },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { proxies.Close() })
	s, err := supervise.New(proxies, first.Config, first.Control, nil)
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	start := func(name string) chan ipc.Message {
		conn, received := ipctest.Pair(t)
		c.started[name].Ready.Store(true)
		s.Started(children.Started{Child: c.started[name], Conn: conn}, time.Now())
		return received
	}
	c.control = start(supervise.ControlName)
	start(supervise.ProxyName)
	proxies.Message(children.Message{Child: c.started[supervise.ProxyName], Message: &ipc.Ready{}}, time.Now())
	c.r = New(first, s, Host{
		Log: log, Emit: func(ev Event) { c.events <- ev }, Go: func(f func(context.Context)) { f(t.Context()) },
		WouldStart: func(_, _ *config.Config) error { return nil }, Changed: func() {}, SendState: func() {},
		Commit: func(_ *config.Config, change *supervise.Change) error {
			change.Apply()
			change.Commit()
			return nil
		},
	})
	return c
}

// reloading starts a reload from one text to another, as order 9, and loads the new one. It also returns the first
// configuration.
func reloading(t *testing.T, from, to string) (c *fixture, before *Loaded) {
	t.Helper()
	old, err := parse(from)
	if err != nil {
		t.Fatal(err)
	}
	c = newFixture(t, old)
	c.r.source, c.r.read = new(Source), func(_ context.Context, q *readRequest) (*Loaded, error) {
		cfg, err := parse(to)
		if err != nil {
			return nil, badConfig(err.Error())
		}
		return q.For.convert(cfg)
	}
	before = c.r.InEffect()
	c.r.Request(ipc.Reload{ID: 9})
	c.handleEvents()
	return c, before
}

func (c *fixture) handleEvents() {
	for len(c.events) > 0 {
		c.r.Handle(<-c.events)
	}
}

func (c *fixture) dies(name string) {
	c.r.Lost(c.r.supervisor.Ended(children.Ended{Child: c.started[name]}))
}

func (c *fixture) outcome() *ipc.Outcome {
	c.t.Helper()
	return ipctest.Next[*ipc.Outcome](c.t, c.control)
}

// manyFrontends returns the text of n frontends.
func manyFrontends(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "[[frontend]]\nlisten = \":%d\"\npool = \"web\"\n", 1000+i)
	}
	return b.String()
}

func TestAReloadEndsWithoutEffectWhoeverCannotDoIt(t *testing.T) {
	retries := reloadBase + "retries = 1\n"
	for name, tc := range map[string]struct {
		to   string
		then func(c *fixture)
		want string
	}{
		"a mistake in the file": {reloadBase + "retires = 1\n", func(*fixture) {}, `did you mean "retries"`},
		"what cannot change":    {reloadBase + "[proxy]\nloops = 3\n", func(*fixture) {}, "proxy.loops"},
		"too many frontends":    {reloadBase + manyFrontends(255), func(*fixture) {}, "more than the"},
		"the proxy refuses":     {retries, func(c *fixture) { c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1, Error: "not so"}) }, "not so"},
		"control refuses":       {retries, func(c *fixture) { c.r.Message(supervise.ControlName, &ipc.Prepared{ID: 1, Error: "nor I"}) }, "nor I"},
		"the proxy dies":        {retries, func(c *fixture) { c.dies(supervise.ProxyName) }, "proxy process ended"},
		"a new runner dies": {reloadBase + oneHook, func(c *fixture) {
			c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1})
			c.dies(supervise.RunnerName)
		}, "the runner of tandem-hook ended"},
		"nobody answers in time": {retries, func(c *fixture) { c.r.Reconcile(time.Now().Add(time.Hour)) }, "not ready for it"},
	} {
		t.Run(name, func(t *testing.T) {
			c, before := reloading(t, reloadBase, tc.to)
			tc.then(c)
			if o := c.outcome(); !strings.Contains(o.Error, tc.want) || o.Remedy == "" {
				t.Errorf("told %+v, want %q and a remedy", o, tc.want)
			}
			if c.r.current != nil || c.r.inEffect != before || !reflect.DeepEqual(c.r.supervisor.Proxies.Settings(), before.ProxyConfig(loops).Start) {
				t.Error("something has changed")
			}
		})
	}
}

func TestAReloadOfTheSameFileDoesNothing(t *testing.T) {
	c, _ := reloading(t, reloadBase, "# a comment\n"+reloadBase)
	if o := c.outcome(); o.Error != "" || !strings.Contains(o.Message, "already") {
		t.Errorf("told %+v", o)
	}
}

func TestAReloadTakesEffectWhenAllArePreparedAndTheProxyIsWarm(t *testing.T) {
	c, before := reloading(t, reloadBase, reloadBase+manyFrontends(1))
	c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1})
	ipctest.Next[*ipc.Prepare](t, c.control)
	c.r.Message(supervise.ControlName, &ipc.Prepared{ID: 1})
	if c.r.InEffect() != before {
		t.Fatal("it is in effect before the proxy is warm")
	}
	c.r.Message(supervise.ProxyName, &ipc.Warm{ID: 1})
	ipctest.Next[*ipc.Commit](t, c.control)
	c.r.Message(supervise.ProxyName, &ipc.Committed{ID: 1})
	if !c.r.Reloading() {
		t.Fatal("it has ended before control has confirmed it")
	}
	c.dies(supervise.ControlName) // its successor starts with the new configuration
	if frontends := c.r.supervisor.Proxies.Settings().Frontends; c.r.Busy() || c.r.InEffect() == before || len(frontends) != 2 {
		t.Errorf("under way: %v; the proxy has %d frontends", c.r.Busy(), len(frontends))
	}
}

func TestAProxyThatConfirmsLateFailsTheReloadAndKeepsServing(t *testing.T) {
	for _, catchesUp := range []bool{true, false} {
		c, _ := reloading(t, reloadBase, reloadBase+"retries = 1\n")
		c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1})
		c.r.Message(supervise.ControlName, &ipc.Prepared{ID: 1})
		c.r.Message(supervise.ProxyName, &ipc.Warm{ID: 1})
		c.r.Message(supervise.ControlName, &ipc.Committed{ID: 1})
		c.r.Reconcile(time.Now().Add(time.Hour))
		if o := c.outcome(); !strings.Contains(o.Error, "not confirmed") {
			t.Fatalf("told %+v", o)
		}
		c.r.Reconcile(time.Now().Add(time.Hour + lateLimit/2))
		if c.r.RequestApplied(nil, func(string) {}) {
			t.Fatal("a rollback begins while the commit is on its way")
		}
		if catchesUp {
			c.r.Message(supervise.ProxyName, &ipc.Committed{ID: 1})
		} else {
			c.r.Reconcile(time.Now().Add(time.Hour + lateLimit))
		}
		if c.r.Busy() {
			t.Errorf("the proxy has caught up: %v; the reload is still under way", catchesUp)
		}
	}
}
