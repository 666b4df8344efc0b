package control

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/alerts"
	"github.com/tandem-lb/tandem/internal/hook"
)

// raiseTroubles raises the event for troubles that begin or end, until ctx ends. While no hook and no watcher wants it,
// this balancer leaves that to the others.
func (p *Process) raiseTroubles(ctx context.Context) {
	var tracker alerts.Tracker
	tracker.Merge(alerts.Stored(p.timeline.Query(timeline.Filter{Kinds: []string{timeline.KindTrouble}})))
	for {
		if p.wantsTroubles() {
			p.updateAlerts(ctx, &tracker)
		} else {
			p.views.ownAlerts.Store(nil)
		}
		pause := status.IdleInterval
		if p.wantsTroubles() && tracker.Busy() {
			pause = status.ViewInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

func (p *Process) wantsTroubles() bool {
	named := func(h settings.Hook) bool { return slices.Contains(h.Events, hook.Trouble) }
	return slices.ContainsFunc(p.config.Load().Hooks, named) || p.programs.Watched(hook.Trouble)
}

func (p *Process) updateAlerts(ctx context.Context, tracker *alerts.Tracker) {
	p.checkFile(ctx, fileWait)
	p.views.await(ctx, time.Now())
	if ctx.Err() != nil {
		return
	}
	others := p.views.alerts()
	for _, theirs := range others {
		for _, a := range tracker.Merge(theirs) {
			p.timeline.Record(alerts.Entry(a))
		}
	}
	trackers := append(slices.Collect(maps.Keys(others)), p.initial.Node)
	for _, m := range tracker.Update(p.clusterView(), trackers, time.Now()) {
		e := m.Event()
		p.log.Warn("trouble "+e.Trouble.State, "of", m.Subject, "what", m.What)
		p.raise(e)
		p.timeline.Record(alerts.Entry(m.Alert))
	}
	p.views.ownAlerts.Store(new(tracker.Alerts()))
}
