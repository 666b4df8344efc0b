// Package election decides which node of a cluster holds a virtual IP address (VIP).
//
// The protocol resembles VRRP. One node, the active, holds the VIP, and the others are backups. All nodes send adverts.
// When the active's adverts stop, as after a power loss, the backups query it over several network paths. If it stays
// silent for at least four advert intervals, the best backup claims the VIP, provided that its own network connection
// works.
//
// By default, a network partition causes a split brain: each side elects an active. When the partition heals, the node
// with the higher epoch keeps the VIP. [Config.Majority] prevents split brain, because the active then needs a lease
// from a majority of voters.
//
// # Terms
//
//   - A node, or balancer, takes part in the election. Its peers are the other nodes. A boot is one run of a node's
//     process, identified by a random boot ID.
//   - A group is a set of VIPs that move together, like a VRRP instance. Each group has its own election.
//   - The caller is the code that drives a [Machine] and does all I/O. In Tandem, that is the keeper process.
//   - The segment is the layer 2 network of the VIP; identifiers also call it the wire. A neighbour ("station" in the
//     API) is another host on it, such as the gateway. A foreign host uses the VIP, but is not a node.
//   - An advert is a node's periodic heartbeat. A query asks a peer to answer with an advert immediately. A node hears
//     a peer when it receives either kind of advert.
//   - The dead interval ("patience" in the API) is how long a peer may be silent before it is considered dead. Its
//     minimum, the base dead interval, is four advert intervals. It grows with lateness, which is the recent delay of
//     adverts and timers.
//   - The jitter limit is 1 s, or ten advert intervals if that is more. A longer delay counts as an outage.
//   - The epoch numbers the claims of the VIP, like a term in raft.
//   - Fitness says how well a node could serve clients, from 0 (unfit) to 255. A last resort is a node with a very low
//     fitness. A candidate is a fit node that is ready to take over. Rank is the order of preference among candidates.
//   - To claim the VIP is to add it to this host, and to release it is to remove it. To announce it is to send
//     gratuitous ARP or neighbour advertisements. To yield is to advertise priority 0, so that a peer takes over.
//   - A fenced node keeps the VIP configured, but neither answers ARP or NDP for it nor announces it.
//   - A handover is a planned move of the VIP, negotiated over the state channel, an authenticated connection between
//     two nodes. The old active then drains: it finishes its connections, whose packets the new active forwards to it.
//     A mandatory move, such as a shutdown, goes ahead even if the handover fails.
//   - The holder is a node that is active, is claiming the VIP, or has not finished giving it up.
//   - The hold-down ([Config.HoldDown]) delays moves away from a working active, so that the VIP does not flap.
//
// # States
//
// The diagram shows the main transitions. [State] lists the others.
//
//	       first Tick               claim succeeded
//	Init ─────────────► Backup ─────────────────────────► Active
//	                    │ ▲  ▲                             │  ▲
//	      claim failed, │ │  │        yields, hands over,  │  │ successor
//	      foreign host, │ │  │     or loses a split brain  ▼  │ failed
//	        or isolated │ │  └─────────────────────────── Draining ───────► Init
//	                    ▼ │ retry       VIP released       │      shutdown
//	                   Fault ◄─────────────────────────────┘
//	                                   release failed
//
// # Use
//
// Each node runs one [Machine] per group. A Machine has no clock, goroutine, socket or logger. The caller passes in
// each [Event] with the current time, and carries out each [Action] that is returned. The same input always gives the
// same output, so the code that runs in production can also be tested in simulated clusters. The caller is one loop:
//
//	m, err := election.New(cfg, time.Now())
//	for {
//		select {
//		case a := <-adverts: // decoded by Open, and accepted by a Filter
//			if h, ok := a.Heard(cfg.Group); ok {
//				do(m.Step(time.Now(), h))
//			}
//		case result := <-results: // Probed, Claimed or Released, from a worker goroutine
//			do(m.Step(time.Now(), result))
//		case <-timer.C: // reset to m.Deadline() after each Step and Tick
//			do(m.Tick(time.Now()))
//		}
//	}
//
// After [Shutdown], the loop runs until the machine returns Changed{To: Init}. [Event] and [Action] say which kinds a
// minimal caller needs. The example balancer in internal/tools/minilb is such a caller.
//
// # Guarantees
//
// Below, i is the advert interval, d the network delay, w the longest duration of a Claim or Release, p the dead
// interval (rule E13), and u is [UsefulAfter]. The caller's scheduling delays add to all times. A simulation checks the
// guarantees after every event, with clocks that drift by 1 % (simcheck_test.go).
//
//   - When all nodes work and hear each other, exactly one is active. It stays active, and clients on the segment send
//     to it.
//   - A pair replaces a failed active within p + d + w, or after one round of queries if the caller reports [Gone]. An
//     active that is asked to yield or shut down hands over within 2w + d.
//   - A split brain between nodes that hear each other lasts at most 2 × (3i + d) + 2w, if Release works and at most
//     two consecutive adverts are lost. If only relayed queries connect them, it lasts at most 2 × (max(10i, 100 ms) +
//     2d) + 2w. Nodes that cannot communicate at all may both hold the VIP.
//   - Lost adverts alone never make a backup replace a known active, as long as the active can answer its queries
//     over one loss-free path. Rule E7 describes the one exception.
//   - An active that is cut off from the segment yields within 7u/4 + 4i + w, plus any remaining hold-down. This
//     requires a backup that reaches every neighbour, while the active reaches neither a neighbour nor that backup on
//     the segment. Adverts or relays must still connect the two. A node that has reached every neighbour for 2u never
//     yields for this reason.
//   - A node claims a VIP only if it knows that the VIP belongs to this cluster, or after a [Probe] that no foreign
//     host has answered.
//   - A node claims only if it can receive. This guarantee requires a recently heard host outside the cluster, with
//     which the node can test its reception.
//   - After a pause of its process, a node stays fenced until it has checked whether a peer has taken over. Rule E14
//     describes the one exception.
//   - Only a fit node claims. After hearing an active, it waits at least 4i. It may claim sooner only if that active
//     has given up the VIP, or is reported Gone and does not answer.
//   - A node that is shutting down accepts no handover. It may only take back a VIP that it is still draining.
//   - With Config.Majority, no two nodes have both the VIP and an unexpired [Hold], except during the drain after a
//     handover. Package quorum lists the assumptions. Some node becomes active if, and only if, a fit node can reach a
//     majority. The times above grow by up to one lease time for each better candidate. They grow by quorum.MaxLease if
//     the majority depends on a voter that has just started. A handover takes one more round trip.
//   - Groups are independent of each other. With Preempt, each group ends up on its own best node.
//   - Epochs never decrease, and every transition has a [Reason].
//
// Without a key (see [Sessions] and [Seal]), anybody who can send a datagram to a node can move the VIP.
//
// # Index of the rules
//
// Comments and tests cite the rules by number. Each rule is explained in the file named here.
//
//	E1   adverts      adverts.go       all nodes advertise, including backups
//	E2   trust        session.go       datagrams are authenticated, and cannot be replayed
//	E3   serving      active.go        an active that cannot serve yields to a fit peer
//	E4   silence      claim.go         a silent active is queried, and then replaced
//	E5   reception    claim.go         a backup proves that it can receive before it claims
//	E6   usefulness   reachability.go  an active that clients cannot reach yields
//	E7   signals      backup.go        a yield, restart or crash shortens the wait
//	E8   epochs       splitbrain.go    the higher epoch wins a split brain
//	E9   rank         rank.go          fitness, priority and address order the candidates
//	E10  fitness      rank.go          small differences in fitness move nothing
//	E11  cold start   backup.go        a starting node first looks for an owner of the VIP
//	E12  isolation    fence.go         a node that is cut off leaves the election
//	E13  patience     detector.go      the dead interval adapts to load
//	E14  pauses       fence.go         a node that was frozen distrusts what it knew
//	E15  last resort  rank.go          a barely fit node holds the VIP only if no fitter one can
//	E16  suitability  unsuited.go      planned moves avoid a peer that would lose clients
//	E17  majority     majority.go      a lease from a majority prevents split brain
//	E18  bar          barred.go        the cluster gives way to a rightful outside owner
//	E19  host         detector.go      the active's kernel tells overload from power loss
//	E20  damping      damping.go       failover slows down while stalls keep causing needless claims
//
// The handover protocol is described in handover.go, and the shutdown in shutdown.go.
package election
