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

func TestKeepPresentWaitsOnlyForASharedFault(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	var (
		healthy  = healthStatus{up: true}
		suspect  = healthStatus{up: true, suspect: true}
		failing  = healthStatus{up: true, reason: "503"}
		refusing = healthStatus{reason: "503"}
		rising   = healthStatus{}
		silent   = healthStatus{reason: "timeout", silence: true, took: 3 * time.Second} // asked at second 7
		longBack = healthStatus{up: true, backAt: at(6)}
		justBack = healthStatus{up: true, backAt: at(8)}
	)
	for _, tc := range []struct {
		name, present string
		abc           [3]healthStatus
		want, without string // with and without KeepPresent
	}{
		{"a refusing primary", "a", [...]healthStatus{refusing, healthy, healthy}, "b", "b"},
		{"a silent primary", "a", [...]healthStatus{silent, healthy, healthy}, "b", "b"},
		{"the backups are about to go down", "a", [...]healthStatus{silent, suspect, failing}, "a", "b"},
		{"the second backup is healthy", "a", [...]healthStatus{silent, failing, healthy}, "c", "b"},
		{"a failing server stays", "a", [...]healthStatus{failing, healthy, healthy}, "a", "a"},
		{"no return to a failing server", "b", [...]healthStatus{failing, healthy, healthy}, "b", "a"},
		{"the primary is about to come up", "a", [...]healthStatus{rising, healthy, healthy}, "a", "b"},
		{"a rising server does not take over", "b", [...]healthStatus{rising, refusing, refusing}, "b", "b"},
		{"a rising backup gives way", "b", [...]healthStatus{healthy, rising, healthy}, "a", "a"},
		{"the backup is back first", "a", [...]healthStatus{silent, justBack, silent}, "a", "b"},
		{"only the backup is back", "a", [...]healthStatus{silent, longBack, silent}, "b", "b"},
		{"the primary is back and refuses", "a", [...]healthStatus{refusing, justBack, silent}, "b", "b"},
		{"a silent backup gives way", "b", [...]healthStatus{justBack, silent, silent}, "a", "a"},
	} {
		for keep, want := range map[bool]string{true: tc.want, false: tc.without} {
			var all []candidate
			for i, st := range tc.abc {
				b := &Backend{id: "abc"[i : i+1], pool: &Pool{cfg: &PoolConfig{KeepPresent: keep}}}
				st.checked = at(10)
				b.status.Store(&st)
				all = append(all, b.candidate())
			}
			if got := choosePresent(FailbackAll, tc.present, PeerView{}, all); got != want {
				t.Errorf("%s, KeepPresent %v: %q, want %q", tc.name, keep, got, want)
			}
			if got := choosePresent(FailbackAll, tc.present, PeerView{Present: "c", Follow: true}, all); got != "c" {
				t.Errorf("%s, KeepPresent %v: a follower selects %q", tc.name, keep, got)
			}
		}
	}
}
