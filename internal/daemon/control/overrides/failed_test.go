package overrides

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

func TestAFailedAppIsRememberedUntilItIsAccountedFor(t *testing.T) {
	agents := func(states ...membership.State) (all []membership.Member) {
		for i, state := range states {
			app := membership.App{Pool: "web", Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), 80)}
			all = append(all, membership.Member{Name: fmt.Sprintf("web%d-80", i+1), State: state, Meta: membership.Meta{Role: membership.RoleAgent, Apps: []membership.App{app}}})
		}
		return all
	}
	const alive, failed, left = membership.StateAlive, membership.StateFailed, membership.StateLeft
	before := &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{{ID: "web1-80"}, {ID: "web2-80"}, {ID: "web3-80"}}}}} // it refuses the fourth
	empty := &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web"}}}
	hs, now, members := table{}, time.Unix(1000, 0), agents(alive, alive, alive, alive)
	look := func(what string, is []membership.Member, after time.Duration, want ...string) {
		t.Helper()
		now = now.Add(after)
		hs.markFailures(newFailures(members, is, before), is, "lb1", now)
		members = is
		var got []string
		for _, a := range hs.failedApps(is, empty) {
			got = append(got, a.App)
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	look("one leaves and three fail", agents(failed, failed, left, failed), 0, "web1-80", "web2-80")
	if got := hs.failedApps(members, before); got != nil {
		t.Errorf("while they still serve: %v", got)
	}
	for name, want := range map[string]int{"web1-80": 1, "web1": 1, "web/web2-80": 1, "10.0.0.2:80": 1, "web/*": 2, "*": 0, "web": 0, "web3": 0, "api/web1-80": 0} {
		if got, _ := findFailed(hs.failedApps(members, empty), name); len(got) != want {
			t.Errorf("%q means %v, want %d of them", name, got, want)
		}
	}
	stored, err := decodeOverrides(encodeOverrides(hs.list()))
	if err != nil {
		t.Fatal(err)
	}
	hs = table{}
	hs.merge(stored, now)
	look("a restart, after which gossip knows no dead", nil, 0, "web1-80", "web2-80")
	look("another balancer has not heard of it yet", agents(alive, alive), time.Second)
	look("it still does not know them", nil, 40*24*time.Hour, "web1-80", "web2-80")
	look("one returns", agents(alive), time.Second, "web2-80")
	look("gossip forgets that one", nil, time.Hour, "web2-80")
	hs.set(Override{Pool: "web", Backend: "web2-80", Node: "lb1", State: stateMaint}, now)
	look("the other one is put into maintenance", nil, 0)
	look("the first one is there", agents(alive), 0)
	stopped := agents(failed)
	stopped[0].Meta.Unattended = true
	look("its agent is stopped in order", stopped, time.Second)
}
