package main

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// exampleCluster contains the example's node, its peer, a node that has died, and one that never reported.
func exampleCluster(context.Context) status.Cluster {
	own, peer, dead := example(), example(), example()
	peer.Node, peer.Groups[0].State, peer.Groups[0].Reason, peer.Groups[0].Peers = "lb2", "backup", "started", nil
	dead.Node = "lb3"
	yes, no := status.Reboot{Safe: status.RebootYes, Why: "It is backup."}, status.Reboot{Safe: status.RebootHandover, Why: "It is active.", First: "tandem handover"}
	return status.Cluster{Node: "lb1", At: own.At, Nodes: []status.NodeView{
		{Node: "lb1", Member: "alive", Status: &own, Reboot: no},
		{Node: "lb2", Member: "alive", Age: 300 * time.Millisecond, Status: &peer, Reboot: yes},
		{Node: "lb3", Member: "failed", Age: 12 * time.Second, Status: &dead, Error: "not reached", Reboot: yes},
		{Node: "lb4", Member: "alive", Error: "this member answers no questions", Reboot: yes},
	}}
}

func TestWhoIsActiveIsReportedByOthersToo(t *testing.T) {
	c := exampleCluster(context.Background())
	c.Nodes[0].Age = time.Minute // the active sends no reports
	c.Node = "lb2"
	peer := &c.Nodes[1].Status.Groups[0]
	for _, heard := range []struct{ active, path, want string }{
		{"", "", "no balancer is known to be active"},
		{"lb2", "", "no balancer is known to be active"}, // no node reports that it is active
		{"lb1", "", "lb1 is active, as lb2 hears from its adverts; lb2 has no report from lb1"},
		{"lb1", "relay", "lb1 is active: its answers reach lb2 by relay while its adverts do not"},
	} {
		peer.Active, peer.Degraded = heard.active, heard.path
		if got := strings.Join(activeIn(c, "default"), "; "); !strings.HasPrefix(got, heard.want) {
			t.Errorf("%+v: %q", heard, got)
		}
	}
	c.Nodes[0].Age = 0
	if got := strings.Join(activeIn(c, "default"), "; "); !strings.HasPrefix(got, "lb1 is active since") {
		t.Errorf("it says so itself: %q", got)
	}
}

func TestBackendsThatDidNotFitIntoAReportAreNotCalledMissing(t *testing.T) {
	c := status.Cluster{Node: "lb1", Nodes: []status.NodeView{{Node: "lb2", Member: "alive", Status: &status.Status{Pools: []status.Pool{{Name: "web", MoreUp: 5000}}}}}}
	list := backendsOf(c)
	var out strings.Builder
	if err := list.print(&out, c); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); !strings.Contains(got, "its report had no room for 5000 healthy backends: ask on lb2 itself") || strings.Contains(got, "no backends") {
		t.Errorf("it says:\n%s", got)
	}
}

func TestEachOverrideIsShown(t *testing.T) {
	now := time.Unix(1000, 0)
	for want, by := range map[string]status.Override{
		"drain and weight 7 by hand": {State: "drain", Weight: 7},
		"web1: maxconn 5 by hand":    {MaxConn: 5},
		"web1: at 10.0.0.9:80 by":    {Addr: netip.MustParseAddrPort("10.0.0.9:80")},
	} {
		if got := describeOverride(status.Backend{ID: "web1", Override: &by}, now); !strings.Contains(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestAGroupIsNamedByTheVIPsOfItsActiveBalancer(t *testing.T) {
	c := exampleCluster(context.Background())
	c.Nodes[0], c.Nodes[1] = c.Nodes[1], c.Nodes[0]
	c.Nodes[0].Status.Groups[0].VIPs = []netip.Addr{netip.MustParseAddr("192.168.42.22")}
	var out strings.Builder
	if printActive(&out, c); !strings.HasPrefix(out.String(), addrs(c.Nodes[1].Status.Groups[0].VIPs)+": lb1 is active") {
		t.Error(out.String())
	}
}
