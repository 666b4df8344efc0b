package proxy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
)

const (
	// commandTimeout bounds a check with the wait for its turn. The runner enforces the configured timeout.
	commandTimeout = time.Minute
	// runnerTime is how much longer than its timeout a result may take. Until then a check that did not start is
	// repeated after each runnerPause, since control and runner may be starting.
	runnerTime  = 2 * time.Second
	runnerPause = 50 * time.Millisecond
)

// commandChecks holds the check commands that are under way.
type commandChecks struct {
	slots   chan struct{}
	results sync.Map    // ID → chan *ipc.CheckEnded
	failing atomic.Bool // the log has said that commands cannot be run
}

func newCommandChecks() *commandChecks {
	return &commandChecks{slots: make(chan struct{}, settings.MaxCheckCommands)}
}

func (c *commandChecks) ended(m *ipc.CheckEnded) {
	if result, ok := c.results.LoadAndDelete(m.ID); ok {
		result.(chan *ipc.CheckEnded) <- m
	}
}

// setCheckers gives a checker to each pool whose check is a command. configs were made from pools.
func (p *Process) setCheckers(configs []lbcore.PoolConfig, pools []settings.Pool) {
	for i, pool := range pools {
		if len(pool.Check.Command) > 0 {
			configs[i].Check.Checker, configs[i].Check.Timeout = commandChecker{p, pool.Name, pool.Check.Timeout}, commandTimeout
		}
	}
}

// commandChecker has a pool's check command run. The proxy starts no program itself: see [ipc.RunCheck].
type commandChecker struct {
	p       *Process
	pool    string
	timeout time.Duration
}

// Check implements lbcore.Checker.
func (c commandChecker) Check(ctx context.Context, addr netip.AddrPort) error {
	if !addr.IsValid() {
		return errors.New("a check command needs a backend with an address")
	}
	checks := c.p.checks
	select {
	case checks.slots <- struct{}{}:
		defer func() { <-checks.slots }()
	case <-ctx.Done():
		return fmt.Errorf("%w: too many check commands are waiting", lbcore.ErrNotChecked)
	}
	bound, cancel := context.WithTimeout(ctx, c.timeout+runnerTime)
	defer cancel()
	r := c.run(bound, addr)
	for r.NotRun {
		select {
		case <-time.After(runnerPause):
			r = c.run(bound, addr)
		case <-bound.Done():
			if ctx.Err() == nil && !checks.failing.Swap(true) {
				c.p.log.Warn("check commands cannot be run; backends keep their state", "err", r.Error)
			}
			return fmt.Errorf("%w: %s", lbcore.ErrNotChecked, r.Error)
		}
	}
	if checks.failing.Swap(false) {
		c.p.log.Info("check commands run again")
	}
	return commandError(r)
}

// The exit codes by which a check command says that the server has answered.
const (
	exitUnwell = 100
	exitFull   = 101
)

// commandError interprets how a check command has ended.
func commandError(r *ipc.CheckEnded) error {
	if r.Error == "" {
		return nil
	}
	switch r.ExitCode {
	case exitUnwell:
		return check.NewUnwell("command: " + r.Error)
	case exitFull:
		return fmt.Errorf("%w: %w", check.ErrFull, check.NewUnwell("command: "+r.Error))
	}
	return fmt.Errorf("command: %s", r.Error)
}

func (c commandChecker) run(ctx context.Context, addr netip.AddrPort) *ipc.CheckEnded {
	id, result := rand.Uint64(), make(chan *ipc.CheckEnded, 1) // random, since two proxies may share control
	c.p.checks.results.Store(id, result)
	defer c.p.checks.results.Delete(id)
	c.p.mu.Lock()
	control := c.p.control
	c.p.mu.Unlock()
	if control != nil && control.Send(&ipc.RunCheck{ID: id, Pool: c.pool, Backend: addr}) == nil {
		select {
		case r := <-result:
			return r
		case <-ctx.Done():
		}
	}
	return &ipc.CheckEnded{Error: "the control process does not answer", NotRun: true}
}
