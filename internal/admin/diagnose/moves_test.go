package diagnose

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// clusterWith returns the balancers lb1, lb2, … with the groups a, b, …, which these hosts have.
func clusterWith(balancers int, holders string) status.Cluster {
	c := status.Cluster{Node: "lb1"}
	for n := range balancers {
		s := &status.Status{Node: fmt.Sprint("lb", n+1)}
		for i, holder := range strings.Fields(holders) {
			g := status.Group{Name: string(rune('a' + i)), State: "backup", Priority: 100, Fitness: 255}
			if holder == s.Node {
				g.State = "active"
			}
			if strings.Contains(holders, status.VRRPTarget) {
				g.VRRP = []status.VRRP{{Partner: &status.VRRPPartner{Addr: netip.MustParseAddr("192.0.2.9"), Master: holder == status.VRRPTarget}}}
			}
			s.Groups = append(s.Groups, g)
		}
		c.Nodes = append(c.Nodes, status.NodeView{Node: s.Node, Member: "alive", Status: s})
	}
	return c
}

func TestTheAdviceEmptiesAHostAndMovesNothingElse(t *testing.T) {
	type views = []status.NodeView
	preempts := func(v views) { v[0].Status.Groups[0].Preempt, v[0].Status.Groups[0].Priority = true, 150 }
	unfitForB := func(v views) { v[1].Status.Groups[1].CannotServe = "a track fails" }
	stopped := func(v views) { v[0].Member, v[0].Status = "left", nil }
	for _, tc := range []struct {
		balancers int
		holders   string
		change    func(views)
		want      string // before the reboot of lb1
	}{
		{2, "lb1", nil, "tandem handover"},
		{2, "lb1 lb2", nil, "tandem handover --to lb2"},
		{2, "lb1 lb1", nil, "tandem handover --to lb2"},
		{2, "lb2 lb2", nil, ""},
		{3, "lb1 lb3", nil, "tandem handover --to lb2 --group a"},
		{3, "lb1 lb1", unfitForB, "tandem handover --to lb2 --group a && tandem handover --to lb3 --group b"},
		{2, "lb1 lb2", preempts, "tandem maint on, on lb1"},
		{2, "lb2 lb1", preempts, "tandem maint on, on lb1"},
		{3, "lb1 lb2", preempts, "tandem handover --to lb2 && tandem maint on, on lb1"},
		{2, "lb1", func(v views) { v[0].Status.Groups[0].Priority = 150 }, "tandem handover"},
		{2, "lb1", func(v views) { v[1].Status.Groups[0].Fitness = 193 }, "tandem handover"},
		{2, "lb1", func(v views) { v[1].Status.Groups[0].Fitness = 192 }, "tandem maint on, on lb1"},
		{2, "keepalived lb1", nil, "tandem handover --to lb2 --group b"},
		{1, "keepalived lb1", nil, "tandem handover --to keepalived, which fails unless keepalived takes the VIP"},
		{1, "keepalived lb1 lb1", func(v views) { v[0].Status.Groups[2].VRRP = nil }, "start a second balancer"},
		{2, "keepalived lb2", stopped, "tandem handover --to lb2, on lb2"},
		{2, "lb2 keepalived", func(v views) { stopped(v); unfitForB(v) }, "bring a balancer on another host into service"},
		{3, "keepalived keepalived", func(v views) { stopped(v); unfitForB(v) }, "tandem handover --to lb2 --group a, on lb2; then tandem handover --to lb3 --group b, on lb3"},
	} {
		c := clusterWith(tc.balancers, tc.holders)
		if tc.change != nil {
			tc.change(c.Nodes)
		}
		if r := Reboot(c, c.Nodes[0]); r.First != tc.want {
			t.Errorf("%d balancers, groups on %s: %+v; want %q", tc.balancers, tc.holders, r, tc.want)
		}
	}
}

func TestThePromiseForOneGroupDoesNotHideTheLossOfAnother(t *testing.T) {
	c := clusterWith(2, "lb1 lb1")
	c.Nodes[0].Status.Groups[1].Lossy = "a program moves the VIP"
	says(t, advice(c), "Group b: It is active, and lb2 can take over, but not without breaking connections")
}

func TestAdviceToTakeAGroupFromKeepalivedLeavesTheOthers(t *testing.T) {
	const take = "tandem handover --to lb1 --group a"
	c := clusterWith(2, "keepalived lb2")
	says(t, HowToTake(c, "a"), take+", on lb1")
	c.Nodes[0].Status.Groups[0].VRRP[0].Partner.Deaf = true
	says(t, advice(c), "then: "+take+", on lb1")
	says(t, fmt.Sprint(next(status.Entry{Node: "lb1", Group: "a", Reason: "barred"})), "'"+take+"' on lb1")
}
