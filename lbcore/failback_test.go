package lbcore

import "testing"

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
