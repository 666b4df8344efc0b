package supervise

import (
	"log/slog"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
)

// fixture is a supervisor whose processes are simulated by the test.
type fixture struct {
	t       *testing.T
	s       *Supervisor
	now     time.Time
	control chan ipc.Message  // messages to control
	started []*children.Child // processes that were started
}

// newFixture returns a supervisor with these hooks and a proxy that serves, and the messages to that proxy.
func newFixture(t *testing.T, hooks ...settings.Hook) (*fixture, chan ipc.Message) {
	t.Helper()
	c := &fixture{t: t, now: time.Unix(1000, 0)}
	d, err := NewProxies(proxyConfig(t), new(Orphans), Host{
		Log: slog.New(slog.DiscardHandler), KeepAlive: func(ch *children.Child, _ time.Duration) { c.started = append(c.started, ch) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	if c.s, err = New(d, &config.Config{Hooks: hooks}, nil, nil); err != nil {
		t.Fatal(err)
	}
	c.s.Control.process.Conn, c.control = ipctest.Pair(t)
	old := c.start(d.current.Child)
	ipctest.Next[*ipc.Serve](t, old)
	c.receives(d.current, &ipc.Ready{})
	c.receives(d.current, &ipc.ProxyState{Up: 2, Total: 2, Listed: true})
	return c, old
}

func proxyConfig(t *testing.T) ProxyConfig {
	start := ipc.ProxyStart{Loops: 1, Pools: []settings.Pool{{Name: "web"}}}
	return ProxyConfig{Start: start, Encoded: ipctest.Encode(t, &start), Timeout: time.Second, DrainTime: time.Minute}
}

// start simulates the start of a process, and returns the messages to it.
func (c *fixture) start(child *children.Child) chan ipc.Message {
	c.t.Helper()
	conn, heard := ipctest.Pair(c.t)
	if c.s.Started(children.Started{Child: child, Conn: conn}, time.Now()) {
		c.s.Link(child)
	}
	return heard
}

func (c *fixture) receives(p *proxy, m ipc.Message) {
	c.s.Proxies.Message(children.Message{Child: p.Child, Message: m}, time.Now())
}

// dies simulates the end of a process, and returns whether it is restarted.
func (c *fixture) dies(child *children.Child) (again bool) {
	c.t.Helper()
	c.s.Ended(children.Ended{Child: child})
	select {
	case again = <-child.Restart:
	default:
		c.t.Fatal("nothing was decided about a process that ended")
	}
	return again
}
