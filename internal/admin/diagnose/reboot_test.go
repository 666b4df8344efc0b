package diagnose

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// pairOf returns a cluster of lb1 and lb2 in these states, with successful self-tests.
func pairOf(states ...string) status.Cluster {
	c := status.Cluster{Node: "lb1"}
	for i, state := range states {
		name, peer := []string{"lb1", "lb2"}[i], []string{"lb2", "lb1"}[i]
		c.Nodes = append(c.Nodes, status.NodeView{Node: name, Member: "alive", Status: &status.Status{
			Node:   name,
			Groups: []status.Group{{Name: "default", State: status.GroupState(state), Reason: "a reason", Fitness: 255, SelfTests: []status.SelfTest{{Peer: peer, Lossless: true}}}},
			Pools:  []status.Pool{{Name: "web", Backends: []status.Backend{{ID: "web1", State: "up"}}}},
		}})
	}
	return c
}

func TestWhetherABalancerCanBeRebooted(t *testing.T) {
	for _, c := range []struct {
		name   string
		states []string
		change func(a, b *status.NodeView)
		lb1    string // "safe" or another answer, and its text
		lb2    string
	}{
		{"a good pair", []string{"active", "backup"}, nil, "after a handover: can take over without loss|tandem handover", "yes: lb1 serves all clients without it. During the reboot there is no spare balancer."},
		{"alone", []string{"active"}, nil, "no: There is no other balancer", ""},
		{"a firewall lets its adverts in, and no gossip", []string{"active"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Peers = []status.Peer{{Node: "lb2", State: "backup"}}
		}, "no: lb2 sends adverts, but gossip does not reach it|gossip port", ""},
		{"the backup is in fault", []string{"active", "fault"}, nil, "no: no other balancer could take over: lb2 is in state fault (a reason)", "yes: lb1 serves"},
		{"nobody is active", []string{"backup", "backup"}, nil, "no: No balancer is active", "no: No balancer is active"},
		{"another host has the VIP", []string{"fault", "fault"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Foreign = "02:00:00:00:00:07"
		}, "no: Another host (02:00:00:00:00:07) has the VIP|tandem doctor", "no: Another host (02:00:00:00:00:07) has the VIP"},
		{"another host has the VIP, and there is no other balancer", []string{"fault"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Foreign = "02:00:00:00:00:07"
		}, "no: Another host (02:00:00:00:00:07) has the VIP", ""},
		{"another host answers for the VIP, too", []string{"active", "backup"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Foreign = "02:00:00:00:00:07"
		}, "after a handover: can take over", "yes: lb1 serves"},
		{"the active died", []string{"active", "active"}, func(a, _ *status.NodeView) { a.Member = "failed" }, "yes: does not answer, and lb2 serves without it", "no: no other balancer could take over: lb1 has failed|bring lb1 back"},
		{"the backup died", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Age = time.Minute }, "no: lb2 does not answer", "yes: does not answer, and lb1 serves"},
		{"the backup never said a word", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status = nil }, "no: lb2 does not answer", "yes: does not answer"},
		{"the backup is in maintenance", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Maint = time.Unix(1, 0) }, "no: lb2 is in maintenance|tandem maint off, on lb2", "yes: "},
		{"the backup could not serve", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Groups[0].Fitness = 0 }, "no: fitness is 0", "yes: "},
		{"the backup sees no app", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Pools[0].Backends[0].State = "down" }, "no: lb2 sees no backend of pool web up", "yes: "},
		{"the backup sees more apps than its report has room for", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Pools[0] = status.Pool{Name: "web", MoreUp: 1} }, "after a handover: lb2 can take over", "yes: "},
		{"neither sees an app", []string{"active", "backup"}, func(a, b *status.NodeView) {
			a.Status.Pools[0].Backends[0].State, b.Status.Pools[0].Backends[0].State = "down", "down"
		}, "after a handover: ", "yes: "},
		{"a handover would lose connections", []string{"active", "backup"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].SelfTests[0] = status.SelfTest{Peer: "lb2", Why: "LRO is on"}
		}, "after a handover: not without breaking connections: LRO is on", "yes: "},
		{"an upgrade", []string{"active", "backup"}, func(a, _ *status.NodeView) { a.Status.Config.Others, a.Status.Version = []string{"lb2"}, "1.5.0" }, "after a handover: lb2 can take over|tandem handover", "yes: "},
		{"other configurations", []string{"active", "backup"}, func(a, _ *status.NodeView) { a.Status.Config.Others = []string{"lb2"} }, "after a handover: with another configuration|tandem reload", "yes: "},
		{"two are active", []string{"active", "active"}, nil, "no: It and lb2 are both active", "no: It and lb1 are both active"},
		{"it has just been relieved", []string{"active", "active"}, func(a, b *status.NodeView) {
			a.Age, b.Status.Groups[0].Epoch = time.Second, 9
		}, "no: has just taken over", "no: lb1 was active and does not answer"},
		{"the adverts' path is cut, and the active tells nothing", []string{"active", "backup"}, func(a, b *status.NodeView) {
			a.Age, b.Status.Groups[0].Active, b.Status.Groups[0].Degraded = time.Minute, "lb1", "relay"
		}, "no: by relay while its adverts do not|tandem status", "yes: lb1 serves"},
		{"the active's control process hangs", []string{"active", "backup"}, func(a, b *status.NodeView) {
			a.Age, b.Status.Groups[0].Active = time.Minute, "lb1"
		}, "no: lb1 is active, as lb2 hears from its adverts", "yes: lb1 serves"},
		{"the backup is only a last resort", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Groups[0].CannotServe = "it has no BGP session" }, "no: lb2 cannot serve: it has no BGP session", "yes: "},
		{"the active cannot serve", []string{"active", "backup"}, func(a, _ *status.NodeView) { a.Status.Groups[0].CannotServe = "it has no BGP session" }, "after a handover: ", "no: lb1 is active, but cannot serve"},
		{"routers send clients to the backup", []string{"active", "backup"}, func(_, b *status.NodeView) { b.Status.Groups[0].Routes = &status.Routes{All: true, State: "announced"} }, "after a handover: ", "no: routers send clients to lb2|tandem maint on"},
		{"its report is late, and its adverts say that it drains", []string{"draining", "active"}, func(a, b *status.NodeView) {
			a.Age, b.Status.Groups[0].Peers = time.Minute, []status.Peer{{Node: "lb1", State: "draining"}}
		}, "no: may still have connections", "no: "},
		{"its report is late, and it carries a share", []string{"active", "backup"}, func(a, b *status.NodeView) {
			b.Age, a.Status.Groups[0].Spread = time.Minute, &status.Spread{Carriers: []status.Carrier{{Node: "lb1"}, {Node: "lb2", Percent: 50}}}
		}, "no: ", "no: may still have connections"},
		{
			"the witness is dead",
			[]string{"active", "backup"},
			func(a, b *status.NodeView) { vote(false, "10.0.0.3", a, b) },
			"no: lb2 would have no majority of the voters without lb1|start the voter w on 10.0.0.3", "no: Without the vote of lb2, lb1 would have no majority|start the voter w on 10.0.0.3",
		},
		{"the witness votes", []string{"active", "backup"}, func(a, b *status.NodeView) { vote(true, "10.0.0.3", a, b) }, "after a handover: ", "yes: "},
		{"the witness runs on the backup's host", []string{"active", "backup"}, func(a, b *status.NodeView) { vote(true, "10.0.0.2", a, b) }, "after a handover: ", "no: Without the vote|on a host without a balancer"},
		{"the only app runs on the backup's host", []string{"active", "backup"}, func(a, b *status.NodeView) {
			b.Addr, a.Status.Pools[0].Backends[0].Addr = netip.MustParseAddrPort("10.0.0.2:7946"), netip.MustParseAddrPort("10.0.0.2:3000")
		}, "after a handover: ", "no: Every backend of pool web that is up runs on this host"},
		{"the backup died two seconds ago", []string{"active", "backup"}, func(a, b *status.NodeView) {
			b.Age, a.Status.Groups[0].Peers = 2*time.Second, []status.Peer{{Node: "lb2", State: "backup", Priority: 100, Fitness: 255, HeardAgo: 2 * time.Second}}
		}, "no: lb2 does not answer", "yes: "},
		{"it drains its last moments", []string{"draining", "active"}, nil, "no: lb1 has not finished the handover yet", "no: "},
		{"it drains", []string{"draining", "active"}, func(a, _ *status.NodeView) { a.Status.Groups[0].Left = 3 }, "no: lb1 still has 3 connections", "no: lb1 is still finishing"},
		{"it keeps a session since a pause", []string{"draining", "active"}, func(a, _ *status.NodeView) {
			a.Status.Groups[0].Left, a.Status.Groups[0].OpenDrain = 1, true
		}, "after a drain: lb1 keeps 1 connection|tandem maint on, on lb1", "after a handover: lb1 can take over without loss|tandem handover"},
		{"two groups, the worse one counts", []string{"backup", "active"}, func(a, b *status.NodeView) {
			a.Status.Groups = append(a.Status.Groups, status.Group{Name: "two", State: "active"})
			b.Status.Groups = append(b.Status.Groups, status.Group{Name: "two", State: "fault", Reason: "deaf"})
		}, "no: lb2 is in state fault (deaf)", "after a handover: lb1 can take over"},
	} {
		cluster := pairOf(c.states...)
		if c.change != nil {
			c.change(&cluster.Nodes[0], &cluster.Nodes[len(cluster.Nodes)-1])
		}
		for i, want := range []string{c.lb1, c.lb2}[:len(c.states)] {
			r := Reboot(cluster, cluster.Nodes[i])
			safe, says, _ := strings.Cut(want, ": ")
			says, first, _ := strings.Cut(says, "|")
			if r.Safe != safe || !strings.Contains(r.Why, says) || !strings.Contains(r.First, first) {
				t.Errorf("%s: %s can be rebooted: %+v; want %s", c.name, cluster.Nodes[i].Node, r, want)
			}
		}
	}
	if r := Reboot(status.Cluster{Nodes: make([]status.NodeView, 2)}, status.NodeView{Node: "lb1"}); r.Safe != status.RebootNo {
		t.Errorf("where nobody has said anything yet: %+v", r)
	}
}

func TestNoHandoverIsAdvisedWhileAThirdBalancerDrains(t *testing.T) {
	for _, c := range []struct {
		age  time.Duration // of the drainer's report
		want string
	}{{0, awaitDrain}, {time.Hour, "tandem handover --to lb2"}} {
		cluster, third := pairOf("active", "backup"), pairOf("draining").Nodes[0]
		third.Node, third.Status.Node, third.Age = "lb3", "lb3", c.age
		cluster.Nodes = append(cluster.Nodes, third)
		if r := Reboot(cluster, cluster.Nodes[0]); r.First != c.want {
			t.Errorf("with a report of %v ago: %+v; want %q", c.age, r, c.want)
		}
	}
}

// vote gives lb1 and lb2 a witness at an address.
func vote(answers bool, at string, views ...*status.NodeView) {
	voter := func(name, addr string, answers bool) status.Voter {
		return status.Voter{Name: name, Addr: netip.AddrPortFrom(netip.MustParseAddr(addr), 7947), Answers: answers}
	}
	for _, v := range views {
		g := &v.Status.Groups[0]
		g.Votes = &status.Votes{Majority: 2, Backed: g.State == "active", Voters: []status.Voter{voter("lb1", "10.0.0.1", true), voter("lb2", "10.0.0.2", true), voter("w", at, answers)}}
		g.Votes.Spare = len(g.Votes.Ready()) - 2
	}
}
