package lbcore_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync/atomic"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// fixedResult is a Checker whose result the test sets.
type fixedResult struct{ err atomic.Pointer[error] }

func (f *fixedResult) Check(context.Context, netip.AddrPort) error {
	if err := f.err.Load(); err != nil {
		return *err
	}
	return nil
}

func TestWhatCloseOnDownCloses(t *testing.T) {
	silence, refusal := errors.New("timeout"), check.NewUnwell("not the primary")
	for name, tc := range map[string]struct {
		result          error
		upElsewhere, ok bool
	}{
		"silent for all":   {silence, false, false},
		"silent only here": {silence, true, true},
		"refuses":          {refusal, true, false},
		"full":             {fmt.Errorf("%w: %w", check.ErrFull, refusal), false, true},
		"denied only here": {fmt.Errorf("%w: %w", check.ErrDenied, refusal), true, true},
		"denied for all":   {fmt.Errorf("%w: %w", check.ErrDenied, refusal), false, false},
		"leaves":           {nil, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			checker, b := new(fixedResult), tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
			l := newTestbed(t, one(b), tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
				p.Check.Checker, p.CloseOnDown = checker, true
			})
			pool, c := l.Pool("web"), l.dial()
			echo := func() error {
				c.send("x")
				_, err := c.r.ReadByte()
				return err
			}
			must(t, echo())
			if tc.upElsewhere {
				pool.SetPeerView(lbcore.PeerView{Up: []string{"s1"}})
			}
			if checker.err.Store(&tc.result); tc.result == nil {
				must(t, pool.Set(nil))
			}
			if tc.ok {
				testenv.Until(t, "five checks have failed", func() (bool, string) {
					return l.Snapshot().Pools[0].Backends[0].BadChecks >= 5, "fewer"
				})
				must(t, echo())
				if full := l.Snapshot().Pools[0].Backends[0].Full; full != errors.Is(tc.result, check.ErrFull) {
					t.Errorf("it is reported as full: %v", full)
				}
			} else if _, err := c.r.ReadByte(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the connection goes on: %v", err)
			}
		})
	}
}

func TestMaintenanceLetsConnectionsFinishInSpiteOfCloseOnDown(t *testing.T) {
	b := tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	l := newTestbed(t, one(b), tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.CloseOnDown = true })
	pool, c := l.Pool("web"), l.dial()
	echo := func() {
		c.send("x")
		_, err := c.r.ReadByte()
		must(t, err)
	}
	echo()
	pool.SetMaintenance(one(b))
	must(t, pool.Set(nil))
	l.wantReset() // by then the loops have done what Set has posted
	echo()
	if got := l.Snapshot().Pools[0].InMaintenance; len(got) != 1 || got[0].ID != "s1" {
		t.Errorf("in maintenance: %+v", got)
	}
}

func TestAnUnreachableBackendKeepsItsConnectionsWhileAPeerSeesItUp(t *testing.T) {
	b := tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	l := newTestbed(t, one(b), tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.CloseOnDown = true })
	pool, c := l.Pool("web"), l.dial()
	echo := func() {
		c.send("x")
		_, err := c.r.ReadByte()
		must(t, err)
	}
	addr := l.Snapshot().Pools[0].Backends[0].Addr
	set := func(unreachable bool, want lbcore.State) {
		must(t, pool.Set([]lbcore.BackendConfig{{ID: "s1", Addr: addr, Unreachable: unreachable}}))
		testenv.Until(t, "it is "+string(want), func() (bool, string) {
			s := l.Snapshot().Pools[0].Backends[0]
			return s.State == want && s.Spared == unreachable, fmt.Sprint(s)
		})
		echo()
	}
	echo()
	pool.SetPeerView(lbcore.PeerView{Up: []string{"s1"}})
	set(true, lbcore.StateDown)
	set(false, lbcore.StateUp)
	set(true, lbcore.StateDown)
	pool.SetPeerView(lbcore.PeerView{})
	if _, err := c.r.ReadByte(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the connection goes on: %v", err)
	}
}
