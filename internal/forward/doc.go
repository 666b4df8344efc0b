// Package forward decides what a balancer's kernel forwards for one VIP group, and puts that in force.
//
// A [Planner] is pure. It gets the election's status and actions, the peers' reports and the configuration, and returns
// a [Plan]: the whole of what the kernel should forward now. An [Applier] makes the kernel follow the newest plan, tries
// again after a failure, and returns a [Result]. Nothing else changes these tables, so no change is queued or lost.
//
// One rule holds throughout: what is known of a connection is kept until its holder is known to be gone, and what another
// balancer knows is merged with it. So the tables outlive a killed keeper, too (see [Leftovers]).
//
// # The peer table
//
// A balancer has at most one table (package handover) that forwards packets of connections that it does not have. It
// exists for one of these reasons, the first that applies:
//
//   - Spread. With spread = true or announce = "all", every balancer has connections and a table towards the others, and
//     the VIPs on its loopback interface, where no ARP or NDP request finds them. A takeover or a handover then moves no
//     connection.
//   - Handover. The election has asked for a table towards the balancer that drains.
//   - Watch. The keeper of the former active, or of the balancer that drains, has fallen silent or was restarted, while
//     its proxy may serve on. The table stays until that host stops answering or says that it has no connections. Then its
//     clients are told to reconnect. If the keeper comes back with connections, it drains them as after a handover.
//     On a stalling network, the active also watches a silent backup, which may take over unheard.
//   - Standby. A backup keeps a table towards the active, so that it is in force at the moment of a takeover. An active
//     that is cut off opens one towards its likely successor, since it may take the VIPs back. A peer that was gone well
//     before is no successor.
//
// A fault of a backup never costs the active's clients anything. The active cannot tell a backup that has died from one that
// takes over unheard, so it may forward to a dead one for some seconds. Its table therefore knows all its own connections,
// including those that it only routes and translates.
//
// In a pair, a connection that is not here is at the other balancer. With more, the table finds the owner by the
// client's slot (package slots), and by pins for connections whose slot has moved. All other packets go to the table's
// first member: for a backup that is the active, and for the active a balancer that has fallen silent.
//
// # The balancer's own connections
//
// The election says who has the VIPs. What that means for the connections here, from serving through draining to cut, is
// decided in drain_linux.go, and comes out as [Connections]. The keeper and its proxies only carry it out.
//
// # Shares and routes
//
// Balancers that spread send each other a [Report] once a second. If one of them sends none, because it has
// another configuration, no connections are shared. The planner also decides whether routers are told of the
// VIPs, since they must send clients only where the tables are ready for them.
//
// # Layer 4
//
// For frontends with mode = "forward" the kernel sends packets straight to the backends (package dsr). Every balancer
// has the same rules, so a takeover needs no action. But when the backends change, only a balancer that knows a
// connection can keep it with its backend. So the balancers copy their connections to each other, once a second.
//
// For frontends with mode = "nat" it translates their addresses (package nat). Here, too, every balancer has the same
// rules, and the peer table leaves these packets alone.
package forward
