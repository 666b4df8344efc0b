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
	return m, draining(m, winner)
}

// draining returns that function for a machine that drains to the sender of an advert.
func draining(m *Machine, winner Heard) (cutsWithin func(time.Duration) bool) {
	return func(d time.Duration) bool {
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

func TestE8ADrainForAFaultHasADeadlineOnlyWhileTheFaultLasts(t *testing.T) {
	stalled, serves := Serving{Alive: true, Reason: "the proxy stands still"}, Serving{OK: true}
	for _, tc := range []struct {
		fault Event
		later []Event
		cuts  bool
	}{
		{stalled, nil, true},
		{stalled, []Event{serves}, false},
		{stalled, []Event{serves, stalled}, true},
		{stalled, []Event{LimitDrain{}, serves}, true},
		{stalled, []Event{serves, Shutdown{}}, true},
		{Fitness{Value: 130}, nil, true},
		{Fitness{Value: 130}, []Event{Fitness{Value: 255}}, false},
	} {
		w, a, b := newPair(t, 1, 2)
		m := a.machine
		a.step(tc.fault)
		for end := w.now.Add(2 * m.cfg.HoldDown); m.outgoing.phase != outDraining; w.run(w.now.Add(w.interval)) {
			if w.now.After(end) || w.err != nil {
				t.Fatalf("after %+v: got %+v and %v, want a drain", tc.fault, m.Status(), w.err)
			}
		}
		for _, ev := range tc.later {
			m.Step(m.now, ev)
		}
		open := m.Status().OpenDrain
		if cuts := draining(m, m.peers.find(b.name).Heard)(3 * m.cfg.DrainDeadline); cuts != tc.cuts || open == cuts {
			t.Errorf("%+v, then %#v: got a cut: %v, and an open drain: %v; want a cut: %v", tc.fault, tc.later, cuts, open, tc.cuts)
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

func TestE12ANodeThatDrainsLeavesTheVIPToTheLastActiveAfterAStall(t *testing.T) {
	const ms = time.Millisecond
	for stall := 1500 * ms; stall < 1600*ms; stall += 10 * ms {
		m, _ := lostConflict(t)
		m.Step(m.now, Stations{Third: true})
		cutOff := m.peers.find(m.lastActive).Heard
		cutOff.Group.State = Fault
		over := m.now.Add(stall)
		for m.pending == noRequest && m.now.Sub(over) < time.Minute {
			m.Step(m.now, Connections{Left: 1})
			m.Tick(m.now.Add(5 * ms))
			if m.now.After(over) {
				m.Step(m.now, cutOff)
				m.Step(m.now, Received{At: m.now})
			}
		}
		if waited := m.now.Sub(over); waited < 850*ms || waited > 1100*ms {
			t.Errorf("after a stall of %v: got a claim after %v, want it after about a second", stall, waited)
		}
	}
}
