// Package statustest has example reports of balancers, for the tests of what prints them.
package statustest

import (
	"context"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// Status is the report of an active balancer, with something in each part.
func Status() status.Status {
	now := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	return status.Status{
		Node: "lb1", Version: "1.2.3", At: now, Since: now.Add(-90 * time.Second), AdvertInterval: 20 * time.Millisecond,
		Groups: []status.Group{{
			Name: "default", VIPs: []netip.Addr{netip.MustParseAddr("192.168.42.42")}, Interface: "eth1", State: status.GroupActive,
			Since: now.Add(-time.Minute), Reason: "active-silent lb2", Why: "lb2 was active and fell silent.", Active: "lb1", Epoch: 7, Priority: 100, Fitness: 255,
			Answers: status.Answers{IPv4: "keeper", IPv6: "none", Given: 12, Refused: 1}, Degraded: "relay",
			Peers: []status.Peer{{Node: "lb2", Addr: netip.MustParseAddr("192.168.42.12"), State: status.GroupBackup, HeardAgo: 12 * time.Millisecond, Priority: 90, Fitness: 212}},
		}},
		Processes: []status.Process{
			{Name: "keeper", PID: 100, Since: now.Add(-90 * time.Second), Ready: true, CapEff: "0000000000003400", RSSBytes: 15 << 20},
			{Name: "proxy", PID: 102, Since: now.Add(-5 * time.Second), Restarts: 2, Ready: true, UID: 61948, OwnUser: true, CapEff: "0000000000000000", NoNewPriv: true, RSSBytes: 20 << 20, Doing: status.ProxyServing, Clients: 7},
			{Name: "proxy", PID: 101, Since: now.Add(-time.Minute), Ready: true, UID: 61948, OwnUser: true, CapEff: "0000000000000000", NoNewPriv: true, RSSBytes: 20 << 20, Doing: status.ProxyDraining, Clients: 3},
		},
		Frontends: []status.Frontend{{Name: ":80", Requests: 1234, Current: 5, Status: map[string]uint64{"2xx": 1230, "5xx": 4}, Errors: map[string]uint64{"source_rate": 7, "maxconn": 2, "aborted": 1}}},
		Pools: []status.Pool{{Name: "web", Policy: "roundrobin", RetriesRefused: 12, EjectionsRefused: 1, Backends: []status.Backend{
			{ID: "web1", Addr: netip.MustParseAddrPort("192.168.42.21:3000"), State: status.BackendUp, Since: now.Add(-49 * time.Hour), Weight: 100, Requests: 700, Ejections: 2},
			{ID: "web2", Addr: netip.MustParseAddrPort("192.168.42.22:3000"), State: status.BackendDown, Since: now.Add(-2 * time.Second), Reason: "connection refused", Why: "Its check fails: connection refused.", Weight: 50, Errors: 3, Override: &status.Override{Weight: 50, Who: "uid 0 (process 300)", Node: "lb2", At: now.Add(-time.Hour)}},
		}}},
		Neighbours: []status.Neighbour{{Addr: netip.MustParseAddr("192.168.42.1"), AS: 65000, Up: true, Since: now.Add(-time.Hour), Routes: 1}},
		Consul:     &status.Consul{Answers: 12, Failures: 1},
		Outside:    []status.Outside{{Member: "web3", App: "web3", Pool: "web", Why: "Its agent does not announce it: the app does not run there, or its check fails."}},
		Templates:  []status.Template{{Target: "/etc/haproxy/haproxy.cfg", Changed: 2, Failed: 1, Last: now.Add(-time.Minute)}},
		Hooks: []status.Hook{
			{Name: "join.sh", Runs: 12, Failed: 2, TimedOut: 1, Running: 1, Waiting: 3, Last: now.Add(-time.Minute), LastErr: "exit status 1"},
			{Name: "notify"},
		},
		Members: []status.Member{
			{Name: "lb1", Role: "balancer", Version: "1.2.3", State: status.MemberAlive, Addr: netip.MustParseAddrPort("192.168.42.11:7946")},
			{Name: "web1", Role: "agent", Version: "v1.0.0", State: status.MemberAlive, Addr: netip.MustParseAddrPort("192.168.42.21:7946"), Apps: []status.App{{Pool: "web", Addr: netip.MustParseAddrPort("192.168.42.21:3000"), Weight: 100, Drain: true}}, Tags: map[string]string{"zone": "a", "app": "shop"}},
		},
	}
}

// Cluster contains the example's node, its peer, a node that has died, and one that never reported.
func Cluster(context.Context) status.Cluster {
	own, peer, dead := Status(), Status(), Status()
	peer.Node, peer.Groups[0].State, peer.Groups[0].Reason, peer.Groups[0].Peers = "lb2", status.GroupBackup, "started", nil
	dead.Node = "lb3"
	yes, no := status.Reboot{Safe: status.RebootYes, Why: "It is backup."}, status.Reboot{Safe: status.RebootHandover, Why: "It is active.", First: "tandem handover"}
	return status.Cluster{Node: "lb1", At: own.At, Nodes: []status.NodeView{
		{Node: "lb1", Member: status.MemberAlive, Status: &own, Reboot: no},
		{Node: "lb2", Member: status.MemberAlive, Age: 300 * time.Millisecond, Status: &peer, Reboot: yes},
		{Node: "lb3", Member: status.MemberFailed, Age: 12 * time.Second, Status: &dead, Error: "not reached", Reboot: yes},
		{Node: "lb4", Member: status.MemberAlive, Error: "this member answers no questions", Reboot: yes},
	}}
}

// Busy is the example's cluster under load. Most requests go through lb1, a few through lb2. lb2 sees a backend down
// that lb1 sees up.
func Busy() status.Cluster {
	c := Cluster(context.Background())
	live := func(n float64, p99 time.Duration) *status.Live {
		return &status.Live{Requests: n, Errors: n / 100, Refused: n / 10, BytesIn: 1 << 10, BytesOut: 3 << 20, P50: p99 / 10, P95: p99 / 2, P99: p99}
	}
	for i, n := range []float64{500, 1} {
		s := c.Nodes[i].Status
		s.Frontends[0].Live, s.Pools[0].Live = live(n, 40*time.Millisecond), live(n, 30*time.Millisecond)
		s.Pools[0].Backends[0].Live, s.Pools[0].Backends[1].Live = live(n*0.9, 5*time.Millisecond), live(n*0.1, 1234*time.Millisecond)
	}
	c.Nodes[1].Status.Pools[0].Backends[0].State = status.BackendDown
	return c
}
