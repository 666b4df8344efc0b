// Package nat sends packets for a VIP to backends by translating their addresses in the kernel. No proxy handles these
// connections, and the backends need no setup.
//
// One nftables table for each VIP group does the work. A hash of the client selects the backend for a new connection
// (package slots), and the kernel's connection tracking keeps it there. The source becomes an address of the group, so
// the backends' answers follow the VIPs to whichever balancer has them. All balancers have the same table, and copy
// their tracked connections to each other (package conntrack).
//
// A packet without a tracked connection is never answered by a reset, since its copy may be on the way. A client's
// packet is translated as if it were the first, which gives the same backend and, unless it is taken, the same port. If
// the backends have changed, the wrong one answers with a reset, which is dropped for [CopyWait]. A backend's packet is
// dropped.
//
// The active balancer times the silence of each connection itself ([Timers]), since a copy has none of its service's
// timeouts in the kernel.
//
// Clients and backends may run on a balancer's own host, also while it drains ([Plan.Relay]).
//
// The table outlives a killed process, so its connections go on. It also guards the interfaces on which this package has
// turned forwarding on: only translated connections pass. [Translator.Close] and [Clean] undo both.
//
//	t := nat.New("web", prompt, log)
//	go t.Run(ctx)             // surveys the connections, and closes those of backends that are down
//	err := t.Apply(plan, active) // after each change, and about once a second
//	usage := t.Usage()
//
// It needs CAP_NET_ADMIN and Linux 5.10.
package nat
