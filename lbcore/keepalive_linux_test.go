package lbcore_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestClientsAreProbedOftenOnlyInADrainOrWithoutTheirAddress(t *testing.T) {
	l := newTestbed(t, nil, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Timeouts.Header = 3 * testenv.Patience
	})
	own, other := netip.MustParseAddrPort(l.addr).Addr(), netip.MustParseAddr("192.0.2.1")
	connect := func() { fmt.Fprint(l.dial(), "GET") }
	const many = 600 // more than a loop visits at once
	for range many {
		connect()
	}
	for _, step := range []struct {
		what         string
		do           func()
		want, pinged int
	}{
		{"a drain", l.Drain, many, 0},
		{"a new client", connect, many + 1, 0},
		{"a drain of another address", func() { l.DrainTo(other) }, 0, 0},
		{"a drain of theirs", func() { l.DrainTo(own) }, many + 1, 0},
		{"its end", l.Resume, 0, 0},
		{"the address is gone", func() { l.ProbeClients(own); l.Resume() }, many + 1, 0},
		{"a ping meanwhile", func() { l.advance(44 * time.Second); l.PingClients(own) }, many + 1, 0},
		{"it does not prolong the probes", func() { l.advance(2 * time.Second) }, 0, many + 1},
		{"they have survived", func() { l.advance(2 * time.Second) }, 0, 0},
		{"a ping", func() { l.PingClients(own) }, 0, many + 1},
		{"a drain meanwhile", l.Drain, many + 1, 0},
		{"the end of that drain", l.Resume, 0, many + 1},
		{"the end of the pings", func() { l.advance(4 * time.Second) }, 0, 0},
	} {
		step.do()
		testenv.Until(t, step.what, func() (bool, string) {
			got, pinged := lbcore.ChangedKeepalives(l.Proxy)
			return got == step.want && pinged == step.pinged, fmt.Sprintf("got %d probed and %d pinged clients, want %d and %d", got, pinged, step.want, step.pinged)
		})
	}
}
