package election

import "time"

// takeoverBackoff counts needless takeovers: the active was alive, only late. Each one doubles how long an active's silence is
// tolerated, and five minutes without one halve it again (E13, patience). Otherwise two machines that are both short
// of processor time would take the VIP from each other again and again.
type takeoverBackoff struct {
	doublings int
	until     time.Time // one doubling less from then on
}

const (
	backoffLifetime = 5 * time.Minute
	maxBackoffLevel = 4 // from 80 ms to more than a second
)

func (h *takeoverBackoff) add(now time.Time) {
	h.doublings, h.until = min(h.level(now)+1, maxBackoffLevel), now.Add(backoffLifetime)
}

func (h *takeoverBackoff) level(now time.Time) int {
	for h.doublings > 0 && !now.Before(h.until) {
		h.doublings, h.until = h.doublings-1, h.until.Add(backoffLifetime)
	}
	return h.doublings
}

// noteNeedlessTakeover notices, on both sides, that an active was taken over for a silence shorter than a pause (E13, patience).
// was is what p had said before.
func (m *Machine) noteNeedlessTakeover(p *peer, was peer) {
	longest := longestJitter(m.cfg.AdvertInterval)
	replaced := m.reason.Why == WhyActiveSilent && m.reason.Node == p.Node
	backSoon := p.since.Before(m.since) && m.now.Sub(m.since) < longest // and without a restart
	took := replaced && backSoon

	becameActive := p.active() && !was.active() && was.Boot == p.Boot
	awayBriefly := m.now.Sub(was.detector.heardAt) < longest && m.active.lastPause < longest
	lost := becameActive && p.claimRank().compare(m.claimRank()) > 0 && awayBriefly

	if (took || lost) && m.active.countedTakeover != m.since {
		m.active.countedTakeover = m.since
		m.backoff.add(m.now)
	}
}
