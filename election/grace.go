package election

import "time"

// A service that keeps crashing may never stay down for a whole grace period. So only maxGraces faults in a row get
// one. The series ends after graceMemory without a fault, or with a fault that the peers have, too.
const (
	maxGraces   = 2
	graceMemory = time.Minute
)

// graceTimer times the period in which an active with a ProvisionalFitness keeps the VIP despite a fitter peer
// (rule E15).
type graceTimer struct {
	since       time.Time // since when a peer has been fitter; zero if none is
	shared      bool      // at some time in the present fault, no peer was fitter
	faults      int       // the number of earlier faults in the series
	recoveredAt time.Time // when the last of them ended
}

// outranked records that a peer is fitter now.
func (t *graceTimer) outranked(now time.Time) {
	t.since = earliest(t.since, now)
	if t.since.Sub(t.recoveredAt) >= graceMemory {
		t.faults = 0
	}
}

// faultShared records that the fault lasts, but no peer is fitter.
func (t *graceTimer) faultShared() { *t = graceTimer{shared: true} }

// recovered records that this node has no fault now.
func (t *graceTimer) recovered(now time.Time) {
	if !t.since.IsZero() && !t.shared {
		t.faults++
		t.recoveredAt = now
	}
	t.since = time.Time{}
	t.shared = false
}

// graceEnd returns when this active stops keeping the VIP despite a fitter peer, or zero if no grace period is running.
func (m *Machine) graceEnd() time.Time {
	t := &m.active.grace
	granted := !t.since.IsZero() && t.faults < maxGraces && m.fit()
	if end := t.since.Add(m.grace); granted && !m.due(end) {
		return end
	}
	return time.Time{}
}
