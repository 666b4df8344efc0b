package nat

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

// Whatever timeout a packet gives the entry, the connection lives until its service's timeout, and then ends by the timers.
func TestASilentConnectionLivesAsLongAsItsServiceSays(t *testing.T) {
	s := &Service{TCP: time.Hour, UDP: 10 * time.Minute}
	for _, tc := range []struct {
		name   string
		udp    bool
		kernel time.Duration // what a packet gives the entry
		want   time.Duration
		writes int
	}{
		{"an original", false, s.TCP + IdleMargin, s.TCP, 0},
		{"a copy", false, 5 * 24 * time.Hour, s.TCP, 0},
		{"a copy with data that seems unacknowledged", false, 5 * time.Minute, s.TCP, 1},
		{"a copy that has seen a reset", false, 10 * time.Second, 10 * time.Second, 0},
		{"an original flow", true, s.UDP, s.UDP, 0},
		{"a copied flow", true, 30 * time.Second, s.UDP, 1},
	} {
		for _, pause := range []time.Duration{1003 * time.Millisecond, 7 * time.Second} {
			var timers Timers
			now, e := time.Unix(1e9, 0), conntrack.Entry{UDP: tc.udp, Assured: true}
			if !tc.udp {
				e.State = conntrack.Established
			}
			var spoke, expires time.Time
			writes, ended := 0, false
			for busyUntil := now.Add(2 * time.Hour); !ended; now = now.Add(pause) {
				if now.Before(busyUntil) {
					spoke = now.Add(-pause / 3)
					expires, writes = spoke.Add(tc.kernel), 0
				}
				if now.After(expires) {
					break
				}
				timers.Begin(now, 10*time.Second)
				e.Timeout = expires.Sub(now).Truncate(time.Second)
				var renew time.Duration
				if ended, renew = timers.Observe(now, e, s); renew > 0 {
					expires, writes = now.Add(renew), writes+1
				}
			}
			lived := now.Sub(spoke)
			if lived < tc.want || lived > tc.want+idleSlack+5*pause || writes != tc.writes || !ended && tc.want == s.TCP {
				t.Errorf("%s, surveyed every %v: it lives for %v with %d writes, want %v with %d; reset: %v", tc.name, pause, lived, writes, tc.want, tc.writes, ended)
			}
		}
	}
}
