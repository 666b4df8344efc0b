package lbcore_test

import (
	"testing"

	"github.com/tandem-lb/tandem/lbcore"
)

// A backend may close a kept connection at any time. That is no sign of overload, so the budget does not apply.
func TestAClosingKeptConnectionNeedsNoRetryBudget(t *testing.T) {
	for _, tc := range []struct {
		name   string
		served int // requests on each connection before the one that meets its end
		end    func(*rawConn)
		want   int
	}{
		{"closed", 1, func(c *rawConn) { c.Close() }, 200},
		{"reset", 1, func(c *rawConn) { c.reset() }, 200},
		{"a new connection needs the budget", 0, func(c *rawConn) { c.Close() }, 502},
	} {
		t.Run(tc.name, func(t *testing.T) {
			serve := func(_ int, c *rawConn) {
				for n := 0; ; n++ {
					if _, err := c.request(); err != nil || n == tc.served {
						tc.end(c)
						return
					}
					c.send(okResponse)
				}
			}
			backends := []lbcore.BackendConfig{rawBackend(t, "a", serve), rawBackend(t, "b", serve)}
			l := newTestbed(t, backends, oneLoop, longChecks, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
				p.RetryBudget = &lbcore.RetryBudget{}
			})
			for i := range 600 {
				c := l.send("/")
				if resp, _ := c.response(t, "GET"); resp.StatusCode != tc.want {
					t.Fatalf("request %d: status %d, want %d", i, resp.StatusCode, tc.want)
				}
				c.Close()
			}
			if n := l.poolState().Counters; (n.Retries > 0) != (tc.want == 200) || (n.RetriesRefused > 0) != (tc.want == 502) {
				t.Errorf("%d retries, %d refused", n.Retries, n.RetriesRefused)
			}
		})
	}
}
