package election

import "time"

// A service that keeps crashing may never stay down for a whole grace period. So only maxGraces faults in a row get
// one. The series ends with a fault that the peers have, too, or when the service has stayed up for twice as long as it was
// down. After a longFault, for which keepalived might have moved the VIP, it must stay up for graceMemory.
const (
	maxGraces   = 2
	longFault   = 2500 * time.Millisecond
	graceMemory = time.Minute
)

// graceTimer times the period in which an active with a ProvisionalFitness keeps the VIP despite a fitter peer
// (rule E15).
type graceTimer struct {
	since    time.Time // since when a peer has been fitter; zero if none is
	shared   bool      // at some time in the present fault, no peer was fitter
	faults   int       // the number of earlier faults in the series
	forgetAt time.Time // when the series ends, unless another fault begins
}

// outranked records that a peer is fitter now.
func (t *graceTimer) outranked(now time.Time) {
	t.since = earliest(t.since, now)
	if !t.since.Before(t.forgetAt) {
		t.faults = 0
	}
}

// faultShared records that the fault lasts, but no peer is fitter.
func (t *graceTimer) faultShared() { *t = graceTimer{shared: true} }

// recovered records that this node has no fault now.
func (t *graceTimer) recovered(now time.Time) {
	if !t.since.IsZero() && !t.shared {
		t.faults++
		if lasted := now.Sub(t.since); lasted < longFault {
			t.forgetAt = now.Add(2 * lasted)
		} else {
			t.forgetAt = now.Add(graceMemory)
		}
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
