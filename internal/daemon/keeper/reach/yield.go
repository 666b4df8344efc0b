package reach

import (
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// This file says when an active with a blocked port hands the VIPs over. It does so as soon as all of this holds:
//
//  1. A spare passes all probes.
//  2. The port drops all sources, so it is no policy, and no ban of one client.
//  3. The port has been open here before, or no port is open.
//  4. Real clients have tried it, and none has got through for ten seconds.
//  5. The host is not flooded, since a flood would follow the VIPs.
//  6. No operator has forced the VIPs here, and no earlier handover for such a fault has been in vain (holdoff).

// whyStay says why an active with blocked ports keeps the VIPs; "" if it should hand them over.
func (t *Tracker) whyStay(now time.Time, report Report) string {
	var blocked, stopped []status.Port // at the active, and not at a spare that passes all else
	var better, policy bool
	for _, spare := range report.Nodes[1:] {
		if spare.Blocked+spare.Suspect+spare.Untested > 0 {
			continue
		}
		for p, r := range t.term.spares[spare.Node].records {
			c := r.dropping(activeDrops)
			better = better || c != nil
			if c == nil || !c.confirmed || c.origin == status.FromClient {
				continue
			}
			servedSince := t.term.traffic.ports[p].passedAt.After(c.since)
			if r.admitsSome(activeDrops) || servedSince {
				policy = true
				continue
			}
			nothingToLose := report.Nodes[0].Open == 0 && !r.summary().isOpen()
			blocked = append(blocked, p)
			if t.hasStopped(p, r) || nothingToLose {
				stopped = append(stopped, p)
			}
		}
	}
	switch traffic := &t.term.traffic; {
	case policy && len(blocked) == 0:
		return "the port is open to other sources, which looks intended"
	case t.Forced && !t.term.wasHealthy:
		return "an operator has forced the handover to it"
	case !better:
		return "no other balancer is known to pass all that it does"
	case len(blocked) == 0:
		return "that client may be banned there"
	case len(stopped) == 0:
		return "it has dropped them ever since it started, which may be intended"
	case !slices.ContainsFunc(stopped, func(p status.Port) bool { return traffic.idle(now, p) }):
		return "other new clients may still get through"
	case !slices.ContainsFunc(stopped, func(p status.Port) bool { return traffic.turnsAllAway(now, p) }):
		return "no real client has been turned away"
	case now.Sub(traffic.floodedAt) < confirmTime:
		return "it drops many other packets, too, and such a flood would follow the VIP"
	case t.holdoff.active:
		return "it has handed over for such a fault before, and that has not helped for long"
	}
	return ""
}

// holdoff keeps the VIPs from going to and fro, as they would if a fault followed them. A balancer that has handed over does
// so again only after an active one has had no blocked port for some time. That time doubles with each handover of a day.
type holdoff struct {
	active       bool
	needs        time.Duration
	yieldedAt    time.Time
	healthySince time.Time // zero: the last report was not healthy
}

const minHoldoff, maxHoldoff, holdoffMemory = Interval, time.Hour, 24 * time.Hour

func (h *holdoff) yielded(now time.Time) {
	needs := min(2*h.needs, maxHoldoff)
	if now.Sub(h.yieldedAt) > holdoffMemory {
		needs = minHoldoff
	}
	*h = holdoff{active: true, needs: needs, yieldedAt: now}
}

func (h *holdoff) observe(now time.Time, r Report) {
	switch n := r.Of(r.Active); {
	case n.Open == 0 || n.Blocked+n.Suspect > 0:
		h.healthySince = time.Time{}
	case h.healthySince.IsZero():
		h.healthySince = now
	case now.Sub(h.healthySince) >= h.needs:
		h.active = false
	}
}
