// Package keeper is the parent process of a balancer, and the only one with special rights. It runs the election, holds
// the VIPs, and keeps the other processes alive.
//
// Package election chooses the active balancer, and package vip carries that out. The keeper supplies the evidence, and has
// a few rules of its own: docs/about/architecture.md lists each cause of a move. From the network, the keeper parses only
// messages of other keepers, and ARP and NDP frames. Processes without rights read everything that clients, apps or
// operators send.
//
// # Where to look
//
// [Keeper.Run] starts everything. One goroutine, loop, owns all state. It waits for an event (handle), passes it to the
// election's machines, and starts the actions that they return (applyActions). After each event, and every 50 ms, it
// reconciles each part. So loop determines the order of events. These parts do the work:
//
//	package peers       adverts, sessions and state channels with other keepers
//	package readiness   decides whether this balancer can serve
//	package arrival     judges whether clients have followed a planned move
//	package reach       tests whether clients would get through the host of each balancer
//	package supervise   owns the proxies, control and the runners of hooks
//	package reload      reads the configuration, and makes all processes use a new one
//	package children    starts and ends processes, takes their rights away
//	package listen      opens sockets
//	package fence       makes the kernel drop a VIP's packets when the votes for this node run out
//
//	certifier           the process that orders certificates
//	speaker             the process that announces the VIPs to routers
//	tracks              runs the operator's checks of this host
//	backendLinks        watches the interfaces that lead to backends
//	foreignListeners    finds other programs on the ports of the frontends
//	voting              asks for votes and casts this node's own, with policy "safety"
//	rehearsals          disturb this host for 'tandem rehearse'
//	systemdNotifier     reports this balancer's state to systemd
//	transitionRecorder  reports changes of state to the timeline
//
// A group of VIPs (group) has its own parts:
//
//	segment             finds out which hosts can be heard on the VIP's network
//	groupReadiness      collects the facts for package readiness, and passes its verdict on
//	forwarding          the same for package forward, which plans and applies what the kernel forwards
//	selfTester          tests whether forwarded packets arrive
//	backendProbe        the same for the backends of layer 4
//	conntrackSync       copies translated connections between the balancers
//	clients             tells the clients of a lost balancer to reconnect
//
// What these parts need to know about this balancer as a whole is in node. They reach the host through platform,
// which tests replace in order to run the loop in fake time.
//
// # Goroutines
//
// The loop never blocks. Slow actions (claim, release, probe) run in one goroutine for each VIP group, in order, and
// return their results as events. Each group's applier has a goroutine, too. Short jobs have one of their own
// (node.goWithTimeout). [Keeper.Run] starts all goroutines, and returns when all have ended.
//
// # Children
//
// All other processes run the same binary, started from /proc/self/exe without any capability, with no_new_privs, and
// as a user of their own if the keeper may change users. The keeper creates every socket that needs rights, keeps it,
// and passes it on. So when a process dies, its successor serves the same queue of connections.
//
// The reader lives only while it reads the file of a reload ([reload.Read]). It runs as the keeper's user, since it reads the
// same files.
//
//	child dies    control: started again; the election does not notice
//	              proxy:   started again; meanwhile this node does not serve, and yields
//	                       to a fit peer
//	              runner:  started again; its programs count as failed
//	              reader:  the reload fails
//	keeper dies   all children see the end of their socket. The proxy continues to serve for
//	              orphan_time, the others end. The kernel is silent about the VIP, so this host
//	              no longer answers for it, and a peer takes it. A keeper that starts within
//	              that time adopts the proxy with its sockets and connections. The kernel
//	              stays silent about the VIP until the election has decided. Then this node
//	              holds the VIP again, or drains as after a handover (E11, cold start). The tables
//	              that forward packets stay in force until then, too
package keeper
