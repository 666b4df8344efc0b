package control

import (
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

const (
	// relapseTime keeps errors that come and go from filling the timeline. An outage that returns within this time is
	// recorded as ended only when it has stayed away for as long.
	relapseTime = 5 * time.Minute
	// maxOutages limits the outages that are followed at one time.
	maxOutages = 64
)

// The values of Entry.To for timeline.KindClients.
const (
	outageBegan = "failing"
	outageEnded = "no longer failing"
)

// outageLog finds when the clients of a frontend or pool begin to fail, and when that ends. Its keys are their subjects.
type outageLog map[string]*outage

type outage struct {
	pool     string
	lastSeen time.Time
	open     bool // the timeline has its beginning, and not its end
	relapsed bool
}

// update takes the present result of diagnose.Unserved, and returns the new entries of the timeline.
func (l outageLog) update(troubles []diagnose.Trouble, now time.Time) (entries []status.Entry) {
	for _, t := range troubles {
		subject := "pool " + t.Pool
		if t.Pool == "" {
			subject = "frontend " + t.Frontend
		}
		switch o := l[subject]; {
		case o != nil && o.open:
			o.lastSeen = now
		case o != nil || len(l) < maxOutages:
			l[subject] = &outage{pool: t.Pool, lastSeen: now, open: true, relapsed: o != nil}
			entries = append(entries, status.Entry{Kind: timeline.KindClients, Group: t.Pool, Subject: subject, To: outageBegan, Detail: t.What})
		}
	}
	for _, subject := range slices.Sorted(maps.Keys(l)) {
		o := l[subject]
		calm := now.Sub(o.lastSeen)
		ended := calm >= relapseTime || (calm > 0 && !o.relapsed)
		if o.open && ended {
			o.open = false
			e := status.Entry{Kind: timeline.KindClients, Group: o.pool, Subject: subject, To: outageEnded}
			if o.relapsed {
				e.Detail = "for " + calm.Round(time.Second).String()
			}
			entries = append(entries, e)
		}
		if calm >= relapseTime {
			delete(l, subject)
		}
	}
	return entries
}
