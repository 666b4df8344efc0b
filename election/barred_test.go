package election

import (
	"testing"
	"time"
)

func TestE18ABarredNodeReleasesAndClaimsOnlyAfterwards(t *testing.T) {
	m := newActive(t, testConfig())
	if acts := m.Step(m.now, Barred{By: "keepalived"}); index[Release](acts) < 0 || m.reason.Why != WhyBarred {
		t.Fatalf("%v: %+v", m.reason, acts)
	}
	m.Step(m.now, Released{Token: m.token})
	for end := m.now.Add(time.Minute); m.now.Before(end); {
		if acts := m.Tick(m.Deadline()); index[Probe](acts) >= 0 || index[Claim](acts) >= 0 || m.state != Backup {
			t.Fatalf("%v while it is barred: %+v", m.state, acts)
		}
	}
	m.Step(m.now, Barred{})
	tickUntil(t, m, isClaim)
	if m.Step(m.now, Claimed{Token: m.token}); m.state != Active || m.reason != (Reason{Why: WhyUnbarred, Detail: "keepalived"}) {
		t.Errorf("%v: %v", m.state, m.reason)
	}
}

func TestE18AnEndWithoutABarMakesTheNodeAskTheWire(t *testing.T) {
	m := newMachine(t, testConfig())
	for _, ev := range []Event{SeedsTried{}, Barred{By: "keepalived"}, Barred{}, Barred{}} {
		m.Step(m.now, ev)
	}
	tickUntil(t, m, func(a Action) bool { _, probes := a.(Probe); return probes })
}

func TestE18ABarEndsAnAdoptionInEitherOrder(t *testing.T) {
	for _, events := range [][2]Event{{Adopted{}, Barred{By: "keepalived"}}, {Barred{By: "keepalived"}, Adopted{}}} {
		m := newMachine(t, testConfig())
		m.Step(m.now, events[0])
		if acts := m.Step(m.now, events[1]); index[Release](acts) < 0 {
			t.Errorf("after %+v: %+v", events, acts)
		}
	}
}
