package lbcore_test

import (
	"io"
	"net"
	"testing"

	"github.com/tandem-lb/tandem/lbcore"
)

func TestTheOnlyServerOfAPoolGetsNoNewConnectionsOnceItIsStickyOnly(t *testing.T) {
	b := tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	l := newTestbed(t, one(b), tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.CloseOnDown, p.Failback = true, lbcore.FailbackNever
	})
	c := l.dial()
	echo := func() {
		c.send("x")
		_, err := c.r.ReadByte()
		must(t, err)
	}
	echo()
	b.StickyOnly = true
	must(t, l.Pool("web").Set(one(b)))
	l.wantReset()
	echo()
}

func TestRequestsWaitForTheLastBackendBesideOneThatIsStickyOnly(t *testing.T) {
	only, _ := stoppable(t, "only")
	kept, _ := stoppable(t, "kept")
	l := newTestbed(t, []lbcore.BackendConfig{only, kept}, longChecks, restartWait)
	only.Drain, kept.StickyOnly = true, true
	if must(t, l.Pool("web").Set([]lbcore.BackendConfig{only, kept})); !lbcore.AwaitsBackend(l.Pool("web")) {
		t.Error("requests do not wait for the app that restarts")
	}
}

func TestTheOnlyServerOfAPoolKeepsItsStickyClientsOnceItIsStickyOnly(t *testing.T) {
	set := namedBackends(t, 1)
	l := newTestbed(t, set, stickiness(sharedSecret), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.CloseOnDown, p.Failback = true, lbcore.FailbackNever
	})
	_, cookie := l.browse("")
	set[0].StickyOnly = true
	must(t, l.Pool("web").Set(set))
	if who, _ := l.browse(cookie); who != set[0].ID {
		t.Errorf("a client of %s gets %q", set[0].ID, who)
	}
}
