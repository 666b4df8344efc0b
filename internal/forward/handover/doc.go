// Package handover lets VIPs move from one node to another without breaking a connection. After a crash, it
// lets the clients of the dead node know at once that their connections are gone.
//
// # A planned move, from A to B
//
// B is about to claim the VIPs, and A has connections to them. B opens a [Table] before it claims. From then
// on, B forwards to A all packets for a VIP that do not belong to B's own connections. A still has the address
// and the connection, and answers the client itself.
//
//	t, err := handover.Open(ctx, handover.Config{
//		Device: "eth0", VIPs: vips, Peers: addrsOfA, PeerMACs: macsOfA, Drain: 5 * time.Minute,
//	})
//	…                         // B tells A that it is ready, A falls silent, B claims
//	n, err := t.Stats()       // how many packets went on to A
//	err = t.Close()           // A has no connections left, or its time is up, or it died
//
// The table is at the interface's ingress hook. It needs no connection tracking, forwarding sysctl, route or
// BPF. Its rules are shown in table_linux.go, handshake_linux.go and tracked_linux.go. It belongs to the process
// ([Stats].Owned), but stays in force when the process dies, and the next one has to remove it.
//
// B's own connections include those that it opens from a VIP, and those that its host translates to or from one, as a gateway
// or a Docker host does.
//
// The old owner must be mute about the VIPs, as package vip makes it. Otherwise its kernel asks for the
// clients' hardware addresses in the VIP's name, and the clients' caches point to the old owner again. Over
// IPv6, the answers then go to the new owner, and the old one cannot reply to anybody.
//
// The VIPs may move back while the table exists. Then A opens a table of its own towards B. A packet that one
// node has forwarded to the other is never sent back, because each table ignores frames from the other node's
// hardware addresses. If the VIPs then return to B, it opens a new table before it closes its old one. Three
// nodes that forward to each other in a ring would not notice the ring. So refuse a handover to a third node
// while a table exists.
//
// # Two nodes that both take new connections
//
// With [Config.Spread], each node has such a table towards the other all the time. [Table.AssignSlots] says which
// clients' new connections go to the peer (package slots decides that). The table finds the node of an existing
// connection as in a move. So existing connections stay where they are when the shares change, and when the
// VIPs move. Open a new table before [Config.Drain] is over: it starts with the connections that still exist.
//
// With [Spread.Peers], there may be more than two such nodes. Then the table also says which node each client
// belongs to. [FlowTable.Pins] finds the connections that are at another node, and [Table.Share] changes both at
// once.
//
// Whether all this works depends on the network between the two nodes. [Lossless] finds out, with the peer's
// [Reflect].
//
// # A crash
//
// Connections that a process of the dead node terminated are lost. Clients that wait for an answer do not know
// this, and would wait for their own timeout. So the active node tells its peer about its connections: a
// [Collector] lists them again and again and encodes the changes, and the peer keeps them in a [FlowTable]. After
// its takeover, the peer calls [Tickler.Fire], which sends a tickle in the name of each lost connection: an ACK
// and a SYN-ACK with random sequence numbers. The client answers with an ACK that has the right ones. The peer's
// kernel has no such connection, and replies with a valid RST. [Answers] sees these resets, and repeats the tickle
// for the other clients. A tickle does not end an established connection that still lives. A firewall that checks
// the sequence numbers of both segments drops them. Then the client waits as long as without a tickle.
//
// A node that seems dead may only have paused, so its peer first forwards to it for a while. Meanwhile an [IdleTable]
// resets the connections that provably hold no request. The proxy says which these may be: see [Collector.SetIdle].
//
// # Limits
//
// Later fragments of TCP segments stay on the node where they arrive, because they have no port that tells
// their connection. ICMP errors other than "too big" go to the new owner, which ignores them. If a node also
// reaches its clients through the peer, as a router, it cannot forward for the peer.
//
// The early reset of idle connections is skipped before Linux 5.8, for a connection that began with a SYN cookie,
// and if the new active has just been cut off. A node reports at most 2,560 connections a second as idle, and its
// peer resets 10,000 a second, the most recently used first.
//
// A client that takes more than half a second to answer a tickle may be unable to reconnect from the same port for
// about ten seconds, if this host's firewall drops invalid packets. Behind NAT, a host with
// net.ipv4.tcp_challenge_ack_limit learns of only that many lost connections a second.
//
// After a reboot of the switch, a node's port may return later than its peer's. Once the port is pause_time late,
// a client of that node loses its connection if it sends anything. The other clients keep theirs if the port
// returns within 35 s.
//
// A node that was cut off cannot learn that its clients have left if a stateful firewall has forgotten their
// connections. It drains until they time out.
//
// With three nodes, connections are lost if a draining node stands still for more than 3 s while the active fails;
// if a draining node and the active both cannot serve for more than eight advert intervals; and if the target of a
// handover finds within milliseconds that it cannot serve.
//
// # Goroutines, locks and namespaces
//
// Only [WatchAnswers] starts a goroutine that outlives the call.
// All other sockets are opened by [Open], [OpenIdle], [NewCollector], [NewTickler],
// [Reflect] and [Lossless], in the network namespace of the calling thread, and keep it. A Table, a FlowTable and a
// Tickler may be used by any goroutine, a Collector by one at a time.
package handover
