package lbcore_test

import (
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
)

func retryDelay(retries int, delay time.Duration) testbedOption {
	return func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Retries, p.RetryDelay = &retries, delay
	}
}

func TestARequestWaitsForTheOnlyBackendToComeBack(t *testing.T) {
	only, stop := stoppable(t, "only")
	l := newTestbed(t, []lbcore.BackendConfig{only}, longChecks, retryDelay(10, 500*time.Millisecond))
	stop()
	c := l.dial()
	c.send(post(5))
	l.after(500*time.Millisecond, "a retry", func() bool { return l.counters().Retries > 0 })
	ln, err := net.Listen("tcp", only.Addr.String())
	must(t, err)
	defer ln.Close()
	go http.Serve(ln, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	l.after(500*time.Millisecond, "the next retry", func() bool { return l.counters().Retries > 1 })
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 200 {
		t.Errorf("status %d", resp.StatusCode)
	}
}

func TestDelayedRetriesEnd(t *testing.T) {
	only, stop := stoppable(t, "only")
	l := newTestbed(t, []lbcore.BackendConfig{only}, longChecks, retryDelay(3, 20*time.Millisecond))
	stop()
	c := l.dial()
	c.send(get)
	for n := range uint64(3) {
		l.after(20*time.Millisecond, "a retry", func() bool { return l.counters().Retries > n })
	}
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 502 || l.counters().Retries != 3 {
		t.Errorf("status %d after %d retries, want 502 after 3", resp.StatusCode, l.counters().Retries)
	}
}
