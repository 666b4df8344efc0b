package demo

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
)

const (
	browsers = 75
	// clickPause is short enough for a balancer that stops to be rid of all browsers within windowMax.
	clickPause = 1500 * time.Millisecond
)

// startBrowsers starts users who keep their connections. The result stops them, and returns their clicks.
func (s *demoSite) startBrowsers(ctx context.Context) (stop func(patience time.Duration) []client.Click) {
	users := &client.Browsers{
		Count: browsers, Pause: clickPause, Method: "GET",
		URL: func(int64) string { return "http://" + vip.String() },
		Dial: func(ctx context.Context) (net.Conn, error) {
			return s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(vip, sitePort))
		},
	}
	return users.Start(ctx)
}

// countClicks adds the clicks to the faults in whose windows they began.
func (r *runner) countClicks(clicks []client.Click) {
	zero := time.Now().Add(-r.site.Log.Now())
	for i, w := range r.windows {
		t := client.CountClicks(clicks, zero.Add(w.from), w.until-w.from)
		r.report.Faults[i].Clicks, r.report.Faults[i].SlowClicks = t.Clicks, t.Slow
	}
}
