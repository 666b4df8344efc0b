package readiness

import "time"

// maxHeadStart limits how long a backup hides its head start, since a restart may hold up a version for minutes.
const maxHeadStart = 2 * time.Minute

// headStart keeps the VIP in place while a backup has a version that the active balancer is about to get. If that version
// repairs a check or a track, the backup looks fitter, although it is only earlier. So it claims to be no better than it was
// before, or than the active balancer has been since. If the active one gets worse, the VIP moves as it would have without
// the new version.
type headStart struct {
	fitness   uint8 // the most that it claims
	livePools int
	until     time.Time // zero: no version is on its way
}

// hide returns the fitness and the live pools to tell the peers.
func (h *headStart) hide(now time.Time, f Facts, v Verdict) (fitness uint8, livePools int) {
	if !f.Applying {
		*h = headStart{fitness: v.Fitness, livePools: f.Backends.LivePools}
		return v.Fitness, v.LivePools
	}
	if h.until.IsZero() {
		h.until = now.Add(maxHeadStart)
	}
	for _, p := range f.Peers {
		if p.Active && p.Fitness > Unable && !f.Active && now.Before(h.until) {
			h.fitness, h.livePools = max(h.fitness, p.Fitness), max(h.livePools, p.LivePools)
			return min(v.Fitness, h.fitness), min(v.LivePools, h.livePools)
		}
	}
	return v.Fitness, v.LivePools
}
