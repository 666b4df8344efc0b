package rollout

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestUndoingAnUnconfirmedVersionHasTheGuardsOfAnApply(t *testing.T) {
	w := newWorld(t, 1)
	w.mustApply(0, "vip", confirm, force)
	w.outages, w.said = 0, nil
	if _, err := w.rollback(0, 0); err == nil || !strings.Contains(err.Error(), "no other balancer to serve meanwhile") || w.outages > 0 {
		t.Fatalf("%v, %d outages", err, w.outages)
	}
	if !slices.Contains(w.said, "vip → first") {
		t.Errorf("the difference is not shown: %q", w.said)
	}
	if _, err := w.rollback(0, 0, force); err != nil || !w.machines[0].serves() {
		t.Fatalf("%v; it serves again: %v", err, w.machines[0].serves())
	}
	w.outages = 0
	w.allHave("first")
}

func TestARestartSaysWhatItWaitsForInBothDirections(t *testing.T) {
	w := newWorld(t, 2)
	w.machines[0].drain = 3 * time.Minute
	saidIt := func() {
		t.Helper()
		lines := slices.DeleteFunc(w.said, func(line string) bool {
			return !strings.HasPrefix(line, "lb1: waits for 1 connection at the frontend db")
		})
		if len(lines) != 18 || !strings.Contains(lines[0], "for 4m58s more at most") || !strings.Contains(lines[17], "for 2m8s more at most") {
			t.Errorf("it has said:\n%s", strings.Join(lines, "\n"))
		}
		w.said = nil
	}
	w.mustApply(0, "vip", confirm)
	saidIt()
	if _, err := w.rollback(1, 0); err != nil {
		t.Fatal(err)
	}
	saidIt()
	w.allHave("first")
}

func TestOpenConnectionsAreBrokenOnlyByForce(t *testing.T) {
	for _, trial := range []func(*Order){confirm, force} {
		w := newWorld(t, 2)
		if _, err := w.apply(0, "nat", func(o *Order) { o.DryRun = true }); err == nil || !strings.Contains(err.Error(), "--force accepts") {
			t.Errorf("the dry run: %v", err)
		}
		w.refused(0, "nat", "would be reset")
		w.mustApply(0, "nat", force, trial)
		if _, err := w.rollback(1, 0); err == nil || !strings.Contains(err.Error(), "would be reset") {
			t.Errorf("the way back: %v", err)
		}
		if _, err := w.rollback(1, 0, force); err != nil {
			t.Fatal(err)
		}
		w.allHave("first")
	}
}

// renew takes the part of a bundle after "+" for its certificate. A later letter is a renewal.
func renew(o *Order) {
	o.Restore = func(old, current []byte) (Restored, error) {
		text, was, _ := strings.Cut(string(old), "+")
		if _, is, _ := strings.Cut(string(current), "+"); was != "" && is > was {
			return Restored{Bundle: []byte(text + "+" + is), Sum: text + "+" + is, Certificates: []string{"www.pem"}}, nil
		}
		return Restored{Bundle: old, Sum: string(old)}, nil
	}
}

func TestARollbackUndoesTheOperatorsChangeAndNotTheRenewals(t *testing.T) {
	w := newWorld(t, 2)
	back := func(want string, number int, change ...func(*Order)) {
		t.Helper()
		if _, err := w.rollback(1, number, change...); err != nil {
			t.Fatal(err)
		}
		w.allHave(want)
	}
	for _, bundle := range []string{"good+a", "wrong+a", "wrong+b", "wrong+c"} {
		w.mustApply(0, bundle)
	}
	w.refusesRollback(1, "'tandem rollback 2' undoes", renew)
	w.allHave("wrong+c")
	back("good+c", 2, renew)
	back("wrong+c", 3, renew)
	back("good+a", 2)
	w.mustApply(0, "wrong+d", confirm)
	back("good+d", 0, renew)
	w.mustApply(0, "good+e", confirm)
	back("good+d", 0, renew)
}

func TestAnEditOnAnotherBalancerIsNamedAndHoldsNothingUp(t *testing.T) {
	w := newWorld(t, 2)
	w.machines[1].disk = "only saved"
	w.mustApply(0, "second")
	if said := strings.Join(w.said, "\n"); !strings.Contains(said, "tandem.toml on lb2 has an edit that is not applied") {
		t.Errorf("it has said %q", said)
	}
	w.allHave("second")
}

// The second balancer waits for a connection, so the active one may not restart for minutes.
func TestGoingBackDoesNotLeaveClientsWithTheVersionWhileAPeerDrains(t *testing.T) {
	for _, lapses := range []bool{false, true} {
		w := newWorld(t, 2)
		lb1, lb2 := w.machines[0], w.machines[1]
		lb1.active, lb2.active = false, true
		if lapses {
			w.mustApply(0, "vip wrong", confirm)
			lb1.drain, lb2.drain = 2*time.Minute, 2*time.Minute
			w.pass(time.Minute)
		} else {
			lb2.drain = 4 * time.Minute
			w.interrupted = func() bool { return !lb2.backAt.IsZero() }
			_, err := w.apply(0, "vip wrong")
			if err == nil || strings.Contains(err.Error(), "undone") || !strings.Contains(err.Error(), "still in effect on lb1") {
				t.Errorf("the command says: %v", err)
			}
		}
		undone := func() bool { return slices.ContainsFunc(lb1.events, func(e Event) bool { return e.What == "undone" }) }
		if w.pass(2 * time.Second); strings.Contains(lb1.inEffect+lb2.inEffect, "wrong") || undone() {
			t.Errorf("lapses %v: they have %q and %q, and lb1 has recorded %+v", lapses, lb1.inEffect, lb2.inEffect, lb1.events)
		}
		w.pass(5 * time.Minute)
		if w.allHave("first"); !undone() {
			t.Errorf("lapses %v: lb1 has recorded %+v", lapses, lb1.events)
		}
	}
}

func TestAVersionThatCannotBeLeftInPartIsLeftByTheRestart(t *testing.T) {
	w := newWorld(t, 2)
	w.mustApply(0, "vip tangled", confirm)
	w.pass(3 * time.Minute)
	w.allHave("first")
}

func TestACommandSaysThatItWaitsForAnotherChange(t *testing.T) {
	w := newWorld(t, 2)
	w.mustApply(0, "vip", confirm)
	w.machines[0].drain, w.machines[1].drain, w.said = 4*time.Minute, 4*time.Minute, nil
	w.pass(70 * time.Second)
	w.mustApply(0, "other")
	w.allHave("other")
	if said := strings.Join(w.said, "\n"); !strings.Contains(said, "with --force, which cuts them") || !strings.Contains(said, "waits for 1 connection") {
		t.Errorf("it has said %q", said)
	}
}

func (w *world) refusesRollback(on int, says string, change ...func(*Order)) {
	w.t.Helper()
	if _, err := w.rollback(on, 0, change...); err == nil || !strings.Contains(err.Error(), says) {
		w.t.Fatalf("%v; want %q", err, says)
	}
}

func TestARollbackAfterAReloadUndoesOnlyThat(t *testing.T) {
	for edited := 1; edited <= 2; edited++ {
		w := newWorld(t, 2)
		w.mustApply(0, "second")
		for _, m := range w.machines[:edited] {
			m.edit("second, edited")
		}
		if edited == 1 {
			w.refusesRollback(1, "lb1 was changed by hand", force)
		}
		if _, err := w.rollback(0, 0); err != nil {
			t.Fatal(err)
		}
		w.allHave("second")
	}
}

func TestAVersionHasTheHeadingsOfAllBalancersOnce(t *testing.T) {
	c := Coordinator{Cluster: newWorld(t, 2), Self: "lb1", Nodes: []string{"lb1", "lb2"}}
	checked := answers{
		"lb1": {Report: Report{Changes: []string{"a is 1"}, Headings: []string{"a"}}},
		"lb2": {Report: Report{Changes: []string{"a is 2", "b is 3"}, Headings: []string{"a", "b"}}},
	}
	if v := c.nextLine(nil, c.show(nil, checked, "new"), Order{Sum: "new"}).Head(); !slices.Equal(v.Outline(), []string{"a", "b"}) {
		t.Errorf("%q has the headings %q", v.Changes, v.Outline())
	}
}
