package agent

import (
	"time"

	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

const (
	startGrace     = 3 * time.Second // an app that is well by then needs no reason
	repeatInterval = time.Minute     // for a reason that stays the same

	// Each new reason is gossiped, and some differ at each check. So the pause between two grows.
	minReasonPause, maxReasonPause = time.Second, 30 * time.Second
)

// reason is what the agent says about an app that it does not announce. It is pure.
type reason struct {
	text     string
	changes  int
	changeAt time.Time // the text stays until then
	repeatAt time.Time
}

// observe takes the present reason, and reports whether to log it.
func (r *reason) observe(now time.Time, text string) bool {
	if now.Before(r.changeAt) || text == r.text && now.Before(r.repeatAt) {
		return false
	}
	if text == r.text {
		r.changes = 0
	} else {
		r.changeAt = now.Add(backoff.Delay(minReasonPause, maxReasonPause, r.changes))
		r.changes++
	}
	r.text, r.repeatAt = text, now.Add(repeatInterval)
	return true
}
