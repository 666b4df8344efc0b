package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab/fault"
)

func TestABrokenPromiseIsNamed(t *testing.T) {
	good := Trial{Before: "lb1", Held: "lb2", After: "lb2", MaxOwners: 1, Calm: true}
	with := func(change func(*Trial)) Trial {
		x := good
		change(&x)
		return x
	}
	for _, tc := range []struct {
		name, fault string
		trial       Trial
		want        []string
	}{
		{"all is well", "power-loss", good, nil},
		{"slow is not broken", "power-loss", with(func(t *Trial) { t.OutageMS, t.Failed = 5000, 2000 }), nil},
		{"two owners", "power-loss", with(func(t *Trial) { t.MaxOwners, t.TwoMS = 2, 7 }), []string{"power-loss 1 of tandem: 2 owners at once, for 7 ms"}},
		{"two owners, as documented", "partition", with(func(t *Trial) { t.MaxOwners, t.TwoMS = 2, 2000 }), nil},
		{"a move for no reason", "nft-flush", good, []string{"nft-flush 1 of tandem: the VIP moved from lb1 to lb2 for no reason"}},
		{"no service", "stop", with(func(t *Trial) { t.Calm, t.After = false, "" }), []string{"stop 1 of tandem: service did not come back within 1m0s"}},
		{"what nobody explains", "stop", with(func(t *Trial) { t.Unexplained = []string{"lb1 was moved"} }), []string{"stop 1 of tandem: lb1 was moved"}},
		{"no owner", "stop", with(func(t *Trial) { t.After = "" }), []string{"stop 1 of tandem: there is not exactly one owner at the end"}},
		{"not cleaned up", "stop", Trial{Error: "left behind"}, []string{"stop 1 of tandem: left behind"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := Result{Fault: tc.fault, Stack: "tandem", Trials: []Trial{tc.trial}}
			if got := r.broken(); !slices.Equal(got, tc.want) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestEachChangeMustBeToldOnce(t *testing.T) {
	ev := new(struct{ Signals []string })
	began := transition{Node: "lb1", From: "init", To: "backup", Reason: "started", Evidence: ev}
	took := transition{Node: "lb1", From: "backup", To: "active", Reason: "active-silent", Peer: "lb2", Evidence: ev}
	now := groupStatus{State: "active", Transitions: map[string]map[string]int{"backup": {"started": 1}, "active": {"active-silent": 1}}}
	bare := took
	bare.Evidence = nil
	for _, c := range []struct {
		name    string
		changes []transition
		now     groupStatus
		want    string // the start of each line
	}{
		{"all is told", []transition{began, took}, now, ""},
		{"an earlier keeper's part is its own", []transition{began, took, began, took}, now, ""},
		{"one is missing", []transition{began}, now, "the last change told is to backup|the change to active for active-silent is told 1 times too few"},
		{"one is told twice", []transition{began, took, took}, now, "lb1: backup → active (active-silent lb2) follows a change to active|the change to active for active-silent is told -1 times too few"},
		{"the first is missing", []transition{took}, now, "lb1: backup → active (active-silent lb2) follows a change to init|the change to backup for started is told 1"},
		{"without evidence", []transition{began, bare}, now, "lb1: backup → active (active-silent lb2) has no evidence"},
		{"for another reason", []transition{began, took}, groupStatus{"active", map[string]map[string]int{"backup": {"started": 1}, "active": {"yielded": 1}}}, "the change to active for active-silent is told -1|the change to active for yielded is told 1"},
		{"nothing is told", nil, now, "the last change told is to init|the change to active for active-silent is told 1|the change to backup for started is told 1"},
	} {
		got := unexplained(c.changes, c.now)
		want := strings.Split(c.want, "|")
		if c.want == "" {
			want = nil
		}
		wrong := len(got) != len(want)
		for i := range min(len(got), len(want)) {
			wrong = wrong || !strings.HasPrefix(got[i], want[i])
		}
		if wrong {
			t.Errorf("%s: %q, want %q", c.name, got, want)
		}
	}
}

func TestOneChangeMustNameTheFault(t *testing.T) {
	other := transition{Node: "lb2", From: "backup", To: "active", Reason: "yielded"}
	named := transition{Node: "lb1", From: "active", To: "draining", Reason: "not-serving", Detail: "the proxy has ended, and another one is starting"}
	signal := transition{Node: "lb1", From: "active", To: "draining", Reason: "conflict-lost", Evidence: &struct{ Signals []string }{[]string{"this node stood still for 5s"}}}
	for _, c := range []struct {
		fault   string
		changes []transition
		want    bool
	}{
		{"proxy-kill", []transition{other, named}, true},
		{"proxy-kill", []transition{other}, false},
		{"proxy-kill", nil, true},
		{"node-freeze", []transition{signal}, true},
		{"node-freeze", []transition{named}, false},
		{"nothing", []transition{other}, true}, // broken reports these in another way
	} {
		if got := unnamed(c.fault, c.changes); (got == "") != c.want {
			t.Errorf("%s after %v: %q", c.fault, c.changes, got)
		}
	}
}

func TestEachFaultThatMovesSomethingHasAName(t *testing.T) {
	for _, r := range allFaults {
		if len(r.Keywords) == 0 && r.VIP != fault.Stays {
			t.Errorf("nothing says what %s is called in the timeline", r.Name)
		}
	}
}
