package lbcore_test

import (
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestAConnectionIsCountedThroughMaintenanceAndCanBeClosed(t *testing.T) {
	b := tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	l := newTestbed(t, one(b), tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.CloseOnDown = true })
	pool, c := l.Pool("web"), l.dial()
	echo := func() {
		c.send("x")
		_, err := c.r.ReadByte()
		must(t, err)
	}
	set := func(serving, maint []lbcore.BackendConfig, want lbcore.State, open int64) (s lbcore.BackendSnapshot) {
		pool.SetMaintenance(maint)
		must(t, pool.Set(serving))
		testenv.Until(t, fmt.Sprint("it is ", want, " with connections: ", open), func() (bool, string) {
			s = l.Snapshot().Pools[0].Backends[0]
			return s.State == want && s.Counters.Current == open, fmt.Sprint(s)
		})
		return s
	}
	echo()
	during := set(nil, one(b), lbcore.StateMaint, 1)
	if after := set(one(b), nil, lbcore.StateUp, 1); after.Checks == during.Checks {
		t.Error("it came back without a check")
	}
	echo()
	closed := one(b)
	closed[0].Closed++
	set(nil, closed, lbcore.StateMaint, 0)
}
