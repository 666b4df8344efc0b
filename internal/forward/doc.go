// Package forward decides what a balancer's kernel forwards for one VIP group, and puts that in force.
//
// A [Planner] is pure. It gets the election's status and actions, the peers' reports and the configuration, and returns
// a [Plan]: the whole of what the kernel should forward now. An [Applier] makes the kernel follow the newest plan, tries
// again after a failure, and returns a [Result]. Nothing else changes these tables, so no change is queued or lost.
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
//   - Watch. The balancer has taken over from a silent one, whose keeper may have been killed while its proxy serves on.
//     The table stays while that host answers. Then its clients are told to reconnect.
//   - Standby. A backup keeps a table towards the active, so that it is in force at the moment of a takeover.
//
// In a pair, a connection that is not here is at the other balancer. With more, the table finds the owner by the
// client's slot (package slots), and by pins for connections whose slot has moved. All other packets go to the table's
// first member: for a backup that is the active, and for the active a balancer that has fallen silent.
//
// # Shares and routes
//
// Balancers that spread send each other a [Report] once a second. If one of them sends none, because it has an older
// version or another configuration, no connections are shared. The planner also decides whether routers are told of the
// VIPs, since they must send clients only where the tables are ready for them.
//
// # Layer 4
//
// For frontends with mode = "forward" the kernel sends packets straight to the backends (package dsr). Every balancer
// has the same rules, so a takeover needs no action. The active only tells the others, once a second, of the flows that
// have stayed with a backend when the backends changed.
//
// For frontends with mode = "nat" it translates their addresses (package nat). Here, too, every balancer has the same
// rules, and the peer table leaves these packets alone.
package forward
