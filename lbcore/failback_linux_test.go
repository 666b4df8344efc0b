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
	"time"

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

// steppedResults is a Checker whose checks wait until the test sends their results.
type steppedResults map[netip.AddrPort]chan error

func (s steppedResults) Check(ctx context.Context, addr netip.AddrPort) error {
	select {
	case err := <-s[addr]:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestThePresentServerKeepsItsSessionsUntilItIsReplaced(t *testing.T) {
	const primary, backup = 0, 1
	silence, refusal := os.ErrDeadlineExceeded, check.NewUnwell("not the primary")
	type step struct {
		backend int
		results []error
	}
	for name, tc := range map[string]struct {
		kept []step // the session outlives these
		last step   // this one makes the backup take over
	}{
		"both refuse and return": {[]step{
			{backup, []error{refusal}},
			{primary, []error{refusal, refusal}},
			{backup, []error{refusal, nil}},
			{primary, []error{nil, nil}},
			{backup, []error{nil}},
			{primary, []error{refusal}},
		}, step{primary, []error{refusal}}},
		"the backup recovers before it is down": {[]step{
			{backup, []error{refusal}},
			{primary, []error{refusal, refusal}},
		}, step{backup, []error{nil}}},
		"only the backup returns from a silence": {[]step{
			{backup, []error{silence}},
			{primary, []error{silence, silence}},
			{backup, []error{silence, nil}},
		}, step{backup, []error{nil}}},
	} {
		t.Run(name, func(t *testing.T) {
			echo := func(c *net.TCPConn) { _, _ = io.Copy(c, c) }
			backends := []lbcore.BackendConfig{tcpBackend(t, "primary", echo), tcpBackend(t, "backup", echo)}
			backends[backup].Backup = true
			checker := steppedResults{}
			for _, b := range backends {
				checker[b.Addr] = make(chan error, 1)
			}
			l := newTestbed(t, nil, tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
				p.Check.Checker, p.Check.Fall, p.Failback, p.KeepPresent = checker, 2, lbcore.FailbackAll, true
			})
			run := func(s step) {
				checked := func() time.Time { return l.Snapshot().Pools[0].Backends[s.backend].CheckedAt }
				for _, result := range s.results {
					before := checked()
					checker[backends[s.backend].Addr] <- result
					testenv.Until(t, "the result is recorded", func() (bool, string) { return checked().After(before), "it is not" })
				}
			}
			must(t, l.Pool("web").Set(backends))
			run(step{primary, []error{nil}})
			run(step{backup, []error{nil}})
			c := l.dial()
			ask := func() {
				c.send("x")
				_, err := c.r.ReadByte()
				must(t, err)
			}
			ask()
			for i, s := range tc.kept {
				run(s)
				if present := l.Snapshot().Pools[0].Present; present != "primary" {
					t.Fatalf("after step %d the present server is the %s", i, present)
				}
				ask()
			}
			run(tc.last)
			if _, err := c.r.ReadByte(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the session outlives the takeover: %v", err)
			}
		})
	}
}
