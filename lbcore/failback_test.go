package lbcore

import (
	"testing"
	"time"
)

func TestChoosePresent(t *testing.T) {
	for _, tc := range []struct {
		name     string
		failback Failback
		present  string
		peers    PeerView
		states   string // of a, b and c: + usable, - down, ? undecided
		want     string
	}{
		{"the first", FailbackNever, "", PeerView{}, "+++", "a"},
		{"it waits for the first check", FailbackNever, "", PeerView{}, "?++", "a"},
		{"only one backup", FailbackNever, "a", PeerView{}, "-++", "b"},
		{"silent only here", FailbackAll, "a", PeerView{}, "?++", "a"},
		{"it stays", FailbackNever, "c", PeerView{}, "+++", "c"},
		{"until it fails", FailbackNever, "c", PeerView{}, "++-", "a"},
		{"it returns", FailbackAll, "c", PeerView{}, "+++", "a"},
		{"not to one that is silent here", FailbackAll, "b", PeerView{}, "?++", "b"},
		{"none is up", FailbackNever, "b", PeerView{}, "---", "b"},
		{"a new proxy inherits", FailbackNever, "", PeerView{Present: "b"}, "+?+", "b"},
		{"its own choice is newer", FailbackNever, "c", PeerView{Present: "b"}, "+++", "c"},
		{"it follows", FailbackAll, "a", PeerView{Present: "b", Follow: true}, "+-+", "b"},
	} {
		var all []candidate
		for i, s := range tc.states {
			all = append(all, candidate{id: "abc"[i : i+1], usable: s == '+', undecided: s == '?'})
		}
		if got := choosePresent(tc.failback, tc.present, tc.peers, all); got != tc.want {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestAnotherAddressOfTheSameNameDoesNotReplaceThePresentOne(t *testing.T) {
	db := candidateName{host: "db", port: 5432}
	all := []candidate{{id: "a", name: db, usable: true}, {id: "b", name: db, usable: true}, {id: "c", usable: true}}
	for present, want := range map[string]string{"b": "b", "c": "a"} {
		if got := choosePresent(FailbackAll, present, PeerView{}, all); got != want {
			t.Errorf("after %s comes %s, want %s", present, got, want)
		}
	}
}

func TestOnlyABackendThatSharesTheFaultIsHeldBack(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	now, lasting := at(130), fault{begin: at(100)}
	for name, tc := range map[string]struct {
		own, present fault
		want         bool
	}{
		"it has never failed":                {fault{}, lasting, false},
		"neither has ever been up":           {fault{}, fault{}, false},
		"it is about to go down too":         {fault{begin: at(103)}, lasting, true},
		"it is back first":                   {fault{at(97), at(126)}, lasting, true},
		"only it is back":                    {fault{at(97), at(125)}, lasting, false},
		"it has missed one check":            {fault{at(127), at(128)}, fault{begin: at(126)}, false},
		"it is a replica that was promoted":  {fault{at(10), at(129)}, lasting, false},
		"one of its checks fails at times":   {fault{begin: at(128)}, lasting, false},
		"the selected backend has recovered": {fault{at(100), at(129)}, fault{at(100), at(128)}, false},
	} {
		if got := holdsBack(&healthStatus{up: true, lastFault: tc.own}, tc.present, now); got != tc.want {
			t.Errorf("%s: held back: %v, want %v", name, got, tc.want)
		}
	}
}
