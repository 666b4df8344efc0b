// Package keeper implements the parent process of a balancer, which is its only privileged process. It runs the
// election, holds the virtual IP addresses (VIPs), and supervises the other processes.
//
// Package election decides which balancer is active, and package vip adds and announces the addresses. The keeper
// connects the two, and gives the election its evidence about the host and the network. It also has a few rules of its
// own; docs/about/architecture.md lists everything that can move a VIP. The only network input that the keeper parses
// is messages from other keepers and voters, VRRP adverts, and ARP and NDP frames. Unprivileged processes parse
// everything that clients, apps and operators send.
//
// One of the keeper's rules causes a split brain on purpose (split_linux.go). If the VIPs' layer 2 network is cut in
// two while adverts still pass over another network, each half gets an active node. The rule does not apply to a group
// that uses voters, BGP, VIPs on several interfaces, or a hook that moves the VIPs.
//
// # Terms
//
//	node, peer      a balancer; a peer is any balancer other than this one
//	group           VIPs that move together; each group has its own state machine (election.Machine)
//	active          the node that answers for a group's VIPs, which VRRP calls the master
//	advert          the UDP heartbeat that every node sends, backups included
//	query           a UDP message that asks a peer's keeper to answer at once
//	silent peer     a peer whose adverts have stopped arriving
//	nudge           an ARP or NDP request to a silent peer; a reply from its kernel shows that the host is still up
//	dead interval   how long a peer may be silent before it is considered dead
//	state channel   the TCP connection between two keepers, used for handovers and shared state
//	segment         the layer 2 network of a group's VIPs
//	neighbour       a host on the segment that is not a balancer, such as a gateway or a backend
//	foreign host    a host that uses a VIP although it is not a balancer of this cluster
//	claim, release  to add the VIPs to the interface and announce them; to remove them
//	claimer         the vip.Claimer, which does both, and answers ARP and NDP in place of the kernel
//	takeover        an unplanned move of the VIPs, after the active node has failed
//	handover        a planned move, which is called lossless if it keeps established connections
//	drain           the time after a handover in which the former active node finishes its connections
//	spread          a mode in which the active node forwards a share of the connections to the backups
//	timeline        the history of events that operators see, kept by the control process
//
// "Fence" has two meanings. In package election, a fenced node keeps the VIPs configured, but neither answers ARP or
// NDP for them nor announces them. The keeper implements that in group.setGate. The keeper's own fence (package fence)
// is an nftables table, used only under policy "safety". It drops the VIPs' packets unless this node has a lease from a
// majority of the voters.
//
// A reference such as (E5, reception) names a rule of package election.
//
// # Where to look
//
// [Keeper.Run] starts everything. One goroutine, the loop, owns the state and determines the order of events. It waits
// for an event, passes it to the state machines (loop.handle), and starts the actions that they return
// (loop.applyActions). After each batch of events, and at least every 50 ms, it brings all components up to date
// (loop.reconcile). The components are:
//
//	package peers       exchanges adverts and state channel messages with other keepers
//	package readiness   decides whether this balancer can serve
//	package arrival     checks whether clients reach the new active node after a handover
//	package reach       tests whether each balancer's firewall would let clients through
//	package supervise   manages the proxies, the control process, and the processes that run hooks
//	package reload      reads the configuration, and switches all processes to a new one
//	package children    starts and stops processes, and drops their privileges
//	package listen      opens the listening sockets
//	package fence       makes the kernel drop a VIP's packets when this node's majority lease expires
//
//	certifier           manages the process that orders certificates
//	speaker             manages the process that announces the VIPs by BGP
//	tracks              runs the operator's check programs
//	backendLinks        watches the interfaces that lead to backends
//	foreignListeners    finds other programs that listen on the frontends' ports
//	voting              requests and casts votes under policy "safety"
//	rehearsals          injects faults into this host for 'tandem rehearse'
//	systemdNotifier     reports this balancer's state to systemd
//	transitionRecorder  reports state changes to the timeline
//
// Each group also has components of its own:
//
//	segment             tracks which hosts answer ARP or NDP on the VIPs' network
//	groupReadiness      collects the input for package readiness, and gives its verdict to the election
//	forwarding          drives package forward, which decides which packets the kernel forwards
//	selfTester          tests whether packets that are forwarded to a peer arrive
//	backendprobe.Probe  tests whether backends handle the packets of direct server return
//	conntrackSync       copies the conntrack entries of NAT connections between the balancers
//	clients             resets the connections of a failed balancer, so that its clients reconnect
//
// The type node holds the state that the components share. They access the operating system through the type platform,
// which tests replace in order to run the real loop in fake time.
//
// # Goroutines
//
// The loop's handlers never block. Each group has one goroutine that runs its slow actions (claim, release, probe) in
// order and returns their results as events, and another that installs its forwarding plans. Each short job gets a
// goroutine of its own (node.goWithTimeout). [Keeper.Run] returns when these goroutines have ended.
//
// # Child processes
//
// The child processes run the same binary, started from /proc/self/exe with no capabilities and with no_new_privs. They
// run as separate users if the keeper is allowed to change user. The keeper creates every socket that needs privileges,
// passes it to the child, and keeps a copy open. So when a child dies, its replacement serves the same accept queue.
//
// The reader is a short-lived child that parses the configuration for a reload ([reload.Read]). It runs as the keeper's
// user, because it must be able to read the same files.
//
// What happens when a child dies depends on its role:
//
//   - The control process is restarted. The election is not affected.
//   - A proxy is restarted. In the meantime this node cannot serve, and gives its VIPs to a fit peer if there is one.
//   - A hook runner is restarted. The hooks that it was running count as failed.
//   - The reader is not restarted, and the reload fails.
//
// When the keeper itself dies, each child sees its socket to the keeper close. The proxy keeps serving for orphan_time,
// and the other children exit. The kernel's ARP and NDP replies for the VIPs remain suppressed, so this host stops
// answering for them, and a peer takes over. A keeper that starts within orphan_time adopts the proxy with its sockets
// and connections. It leaves the forwarding tables in place, and does not answer for the VIPs, until the election has
// decided. This node then either holds the VIPs again or drains as after a handover (E11, cold start).
package keeper
