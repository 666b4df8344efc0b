package rollout

import (
	"strings"
	"testing"
	"time"
)

func withKeysOf(bundle, other string) string {
	if _, keys, found := strings.Cut(other, "#"); found {
		text, _, _ := strings.Cut(bundle, "#")
		return text + "#" + keys
	}
	return bundle
}

func (m *machine) WithKeys(bundle []byte, balancerKey bool) ([]byte, string, error) {
	if balancerKey {
		bundle = []byte(withKeysOf(string(bundle), m.inEffect))
	}
	return bundle, string(bundle), nil
}

func (m *machine) OnlyKeysDiffer(sum string) bool {
	return m.kept[sum] && withKeysOf(sum, m.inEffect) == m.inEffect
}

func (m *machine) CatchUp(bundle, peer []byte, _ []string) ([]byte, bool, error) {
	_, err := m.Check(bundle)
	return []byte(withKeysOf(string(bundle), string(peer))), false, err
}

func (m *machine) edit(bundle string) { m.disk, m.inEffect = bundle, bundle }

// allUse is allHave for files that need not be a version.
func (w *world) allUse(want string) {
	w.t.Helper()
	w.heal()
	for _, m := range w.machines {
		if m.inEffect != want || m.disk != want || m.state != (State{Version: w.machines[0].state.Version}) {
			w.t.Fatalf("%s has %q in effect and %q on the disk, and says %+v; want %q", m.name, m.inEffect, m.disk, m.state, want)
		}
	}
}

func TestNoWayBackBringsOldKeys(t *testing.T) {
	w := newWorld(t, 2)
	back := func(number int) {
		t.Helper()
		if _, err := w.rollback(1, number); err != nil {
			t.Fatal(err)
		}
	}
	for _, bundle := range []string{"good#a", "wrong#a", "wrong#b", "wrong#c"} {
		w.mustApply(0, bundle)
	}
	w.refusesRollback(1, "'tandem rollback 2' undoes")
	back(2)
	w.allHave("good#c")
	back(3)
	w.allHave("wrong#c")
	w.mustApply(0, "tried#d", confirm)
	back(0)
	w.allUse("wrong#d")
	w.mustApply(0, "vip#e", confirm)
	w.allUse("wrong#e")
	w.refused(0, "busy-lb1#f", allBack) // only lb2 has had these keys
	w.allUse("wrong#e")
	w.mustApply(1, "good#e")
	w.allHave("good#e")
}

func TestKeysStayAfterAPowerCutAtAnyStepOfTheWayBack(t *testing.T) {
	for at := range 120 {
		w := newWorld(t, 2)
		w.mustApply(0, "good#a")
		w.mustApply(0, "wrong#b", confirm)
		w.pass(time.Minute)
		ticks := 0
		w.onTick = func() {
			if ticks++; ticks == at/2 {
				w.machines[at%2].cut()
			}
		}
		w.pass(time.Minute)
		w.allUse("good#b")
	}
}

func TestABalancerCatchesUpWithThePresentKeys(t *testing.T) {
	for _, own := range []string{"second#a", "second#b"} {
		w := newWorld(t, 2)
		w.mustApply(0, "second#a")
		w.machines[1].cut()
		w.mustApply(0, "third#a")
		w.machines[0].edit("third#b")
		w.machines[1].edit(own)
		w.allUse("third#b")
	}
}

func TestARebuiltBalancerIsOutdatedLikeAnyOther(t *testing.T) {
	w := newWorld(t, 2)
	lb1, lb2 := w.machines[0], w.machines[1]
	rebuild := func() {
		lb2.cut()
		lb2.ledger, lb2.kept, lb2.disk = []byte("{}"), map[string]bool{}, "first, edited"
		w.heal()
	}
	w.mustApply(0, "second")
	rebuild()
	w.allHave("second")

	lb1.cut()
	lb1.edit("second, edited")
	if w.heal(); lb1.inEffect != "second, edited" || lb1.state != (State{Version: 2}) {
		t.Errorf("after an ordinary edit lb1 has %q, and says %+v", lb1.inEffect, lb1.state)
	}
	if rebuild(); lb2.inEffect != "first, edited" || lb2.state.Outdated == "" || lb2.state.Trouble == "" {
		t.Errorf("nobody serves with the newest version; lb2 has %q, and says %+v", lb2.inEffect, lb2.state)
	}
	w.mustApply(0, "second, edited")
	w.allHave("second, edited")
}
