package election

import (
	"testing"
	"time"
)

// lostConflict returns a machine that has just lost the VIP to b, and a function that lets time pass while it has a connection.
func lostConflict(t *testing.T) (m *Machine, cutsWithin func(time.Duration) bool) {
	_, a, b := newPair(t, 1, 2)
	m = a.machine
	winner := m.peers.find(b.name).Heard
	winner.Group.State, winner.Group.Epoch = Active, m.epoch+1
	m.Step(m.now, winner)
	return m, func(d time.Duration) bool {
		for end := m.now.Add(d); m.now.Before(end); {
			m.Step(m.now.Add(m.cfg.AdvertInterval), winner)
			m.Step(m.now, Connections{Left: 1})
			for _, action := range m.Tick(m.now) {
				if action == (ResumeProxy{Cut: true}) {
					return true
				}
			}
		}
		return false
	}
}

func TestE8ADrainThatNobodyOrderedEndsOnlyByAnOrder(t *testing.T) {
	for _, order := range []Event{Shutdown{}, LimitDrain{}} {
		m, cutsWithin := lostConflict(t)
		deadline := m.cfg.DrainDeadline
		if cutsWithin(deadline*21/2) || !m.Status().OpenDrain {
			t.Fatalf("after ten deadlines: got %+v, want an open drain", m.Status())
		}
		m.Step(m.now, order)
		if early, late := cutsWithin(deadline*9/10), cutsWithin(deadline/5); early || !late {
			t.Errorf("after %T: got a cut before the deadline: %v, and at it: %v; want only the latter", order, early, late)
		}
	}
}

func TestADrainIsHeldBeyondItsDeadlineUnlessTheNodeEnds(t *testing.T) {
	for _, end := range []Event{Shutdown{}, HoldDrain{}} {
		m, cutsWithin := lostConflict(t)
		m.Step(m.now, LimitDrain{})
		m.Step(m.now, HoldDrain{Yes: true})
		early := cutsWithin(m.cfg.DrainDeadline * 5 / 2)
		m.Step(m.now, end)
		if late := cutsWithin(m.cfg.DrainDeadline); early || !late {
			t.Errorf("a held drain: got a cut before %T: %v, and after it: %v; want only the latter", end, early, late)
		}
	}
}
