// Package dsr sends packets for a VIP straight to backends, which answer the clients themselves. No proxy
// handles these connections, and none is lost when a balancer fails.
//
// The kernel does the work, with one nftables table on the VIP's interface. A hash of the client's address and
// port selects the backend for a new connection or flow of datagrams (package slots). All balancers that know
// the same backends have the same table. So a balancer that takes over a VIP can carry on the flows of the
// previous one.
//
// When the backends change, live flows stay where they are, because the table remembers each flow that passes.
// A balancer that has taken over has not seen the silent ones, though. So the balancers copy [Table.Connections] to each
// other, and also [Table.Exceptions], which includes datagrams. They take them in with [Table.Import] and [Table.Merge].
//
//	t, err := dsr.Open(dsr.Config{Group: "web", Device: "eth0", VIPs: vips, Services: services})
//	err = t.Set(443, backends)
//
// Each backend must have the VIP itself, without answering ARP for it. It must be on the interface's segment,
// and listen on the service's port. A router's "too big" goes to the backend of the flow that it is about. The later
// fragments of a packet follow the first one; those that overtake it are lost.
package dsr
