package control

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/control/recent"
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

// outageLog finds when the clients of a frontend or pool begin to fail, when that ends, and how many have failed. The
// zero value is ready, and it is safe for concurrent use.
type outageLog struct {
	mu       sync.Mutex
	subjects map[string]*outage
	stopped  bool
}

type outage struct {
	service  recent.Service
	lastSeen time.Time
	open     bool // the timeline has its beginning, and not its end
	relapsed bool

	incident    status.Incident
	uncounted   uint64 // failures since lastSeen, which belong to the incident only if the outage returns
	lastFailure time.Time
}

// update takes the present result of diagnose.Unserved with the failures behind it, and returns the new entries of the
// timeline.
func (l *outageLog) update(troubles []diagnose.Trouble, failures map[recent.Service]recent.Failures, now time.Time) (entries []status.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return nil
	}
	if l.subjects == nil {
		l.subjects = map[string]*outage{}
	}
	for _, o := range l.subjects {
		if n := failures[o.service].New; n > 0 {
			o.uncounted, o.lastFailure = o.uncounted+n, now
		}
	}
	for _, t := range troubles {
		o := l.subjects[t.Subject()]
		if o == nil && len(l.subjects) >= maxOutages {
			continue
		}
		if o == nil || !o.open {
			service := recent.Service{Frontend: t.Frontend, Pool: t.Pool}
			o = beginOutage(service, failures[service], o, now)
			l.subjects[t.Subject()] = o
			entries = append(entries, status.Entry{Kind: timeline.KindClients, Group: t.Pool, Subject: t.Subject(), To: outageBegan, Detail: t.What})
		}
		if t.Cause == status.NotAccepted { // these clients still wait, and no counter has them
			o.lastFailure = now
		}
		o.incident.Failed += o.uncounted
		o.incident.Length = o.lastFailure.Sub(o.incident.Began)
		o.lastSeen, o.uncounted = now, 0
	}
	for _, subject := range slices.Sorted(maps.Keys(l.subjects)) {
		o := l.subjects[subject]
		calm := now.Sub(o.lastSeen)
		if o.open && calm > 0 && !o.relapsed {
			entries = append(entries, o.end(subject, ""))
		}
		if calm >= relapseTime {
			if o.open {
				entries = append(entries, o.end(subject, "; that was "+calm.Round(time.Second).String()+" ago"))
			}
			delete(l.subjects, subject)
		}
	}
	return entries
}

// beginOutage starts with the failures that have led to the verdict. before is the last outage of the service, or nil.
func beginOutage(service recent.Service, f recent.Failures, before *outage, now time.Time) *outage {
	o := &outage{service: service, open: true, relapsed: before != nil, uncounted: f.Recent, lastFailure: now}
	o.incident.Began = f.First
	if f.Recent == 0 {
		o.incident.Began = now
	}
	if before != nil && before.uncounted < f.Recent { // the window still has failures that were counted then
		o.uncounted, o.incident.Began = before.uncounted, before.lastSeen
	}
	return o
}

func (o *outage) end(subject, remark string) status.Entry {
	o.open = false
	return status.Entry{
		Kind: timeline.KindClients, Group: o.service.Pool, Subject: subject, To: outageEnded,
		Detail: o.incident.String() + remark, Incident: new(o.incident),
	}
}

// stop ends the open outages, since this balancer ends. No entries follow.
func (l *outageLog) stop() (entries []status.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopped = true
	for _, subject := range slices.Sorted(maps.Keys(l.subjects)) {
		if o := l.subjects[subject]; o.open {
			entries = append(entries, o.end(subject, ", until this balancer was stopped"))
		}
	}
	return entries
}
