package lbcore_test

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
)

// scriptedChecker returns what it is sent.
type scriptedChecker chan error

func (c scriptedChecker) Check(ctx context.Context, _ netip.AddrPort) error {
	select {
	case err := <-c:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestACheckThatWasNotMadeChangesNothing(t *testing.T) {
	results := make(scriptedChecker, 1)
	results <- nil
	l := newTestbed(t, namedBackends(t, 1), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check = lbcore.CheckConfig{Checker: results, Interval: 10 * time.Millisecond, Timeout: time.Minute, Fall: 1}
	})
	for range 5 {
		results <- lbcore.ErrNotChecked
	}
	if resp, _ := l.send("/").response(t, "GET"); resp.StatusCode != 200 {
		t.Errorf("status %d, want 200", resp.StatusCode)
	}
}
