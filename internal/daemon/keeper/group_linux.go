package keeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/ctsync"
	"github.com/tandem-lb/tandem/vip"
)

const (
	// actionTimeout limits one claim, release or probe. The first two take the kernel well under a millisecond; a probe
	// takes vip.ProbeTime.
	actionTimeout = 2 * time.Second
	// workQueue limits the waiting actions. A machine never has more than three.
	workQueue = 16
	// gateLimit is how old the loop's stamp may be while this node answers for the VIP. By rule E3 (serving) it would
	// be half the active-down interval. But a withheld answer costs a client a second, and a busy machine can delay the
	// loop by that much. The same limit applies to the age of a question. Fencing depends on the stamp.
	gateLimit = 100 * time.Millisecond
	// reclaimAfter is how long an active whose lease ran out listens before it claims again, in advert intervals: the
	// longest active-down interval of a pair.
	reclaimAfter = 5
	// reclaimAgain is the pause after such a claim has failed.
	reclaimAgain = time.Second
)

// group is one VIP group. The loop owns its machine; runActions uses its claimer.
type group struct {
	name    string
	vips    []netip.Addr
	machine *election.Machine
	claimer *vip.Claimer
	iface   iface
	addr    netip.Addr // this node's own address on it; invalid: it has none now
	link    vip.Link
	wire    vip.Wire
	muter   vip.Muter

	secondaries   []*secondaryInterface // VIPs on other interfaces, which are not in vips
	fixedIfaces   bool                  // the VIPs' subnets do not decide their interfaces
	tiedTo        string                // see config.Config.TiedTo
	lateSecondary string                // names VIPs that should be on a secondary interface; empty: there are none

	host    *platform
	node    *node
	peers   *peers.Peers
	proxies *supervise.Proxies
	step    func(election.Event) // passes an event to the machine, and starts the actions that it returns

	gate             *vip.Gate  // checked before each frame that speaks for the VIPs
	querySocket      peers.Wire // for queries on the VIP's segment (E4, silence)
	segment          segment
	trace            trace // causes of the next change of state
	activeAdvert     activeAdvert
	transitionCounts transitionCounts // how often each state was entered, by reason
	log              *slog.Logger

	index int // the interface index that the sockets use

	bound      time.Duration                    // for one action
	work       chan func(context.Context) event // slow actions, in order; a nil event means no answer
	faultCycle faultCycle                       // detects a fault that repeats
	ended      bool                             // the machine has ended
	foreign    string                           // MAC of the last other host that claimed a VIP which this node holds
	foreignAt  time.Time                        // when it did
	downAt     time.Time                        // since when the interface has had no carrier; zero: it has one
	reclaimAt  time.Time                        // when to claim VIPs again that were lost while active; zero: no need
	adopting   bool                             // an earlier keeper may have left the VIPs here, and the claimer has not looked yet

	readiness      groupReadiness
	reach          reachability
	arrivals       arrivals
	returnRoutes   returnRoutes
	splits         map[string]*splitWatch // by peer, while its adverts arrive
	routed         bool                   // routers are told of the VIPs
	vrrp           virtualRouters
	routes         vipRoutes
	forwarding     forwarding
	layer4         layer4
	conntrackSync  conntrackSync
	closing        closingSockets
	ownConnections ownConnections
	selfTester     *selfTester
	clients        *clients                      // connections of this node's clients, and of its peers'
	peerAddrs      map[peers.ID]*peers.PeerAddrs // by peer: where to forward to
	movedByHook    bool                          // a program moves the VIP
	reportedLossy  *string                       // why a handover would break connections, as last reported to the machine
}

// Events of a group.
type (
	actionDone struct {
		g  *group
		ev election.Event
	}
	claimerEvent struct {
		g  *group
		ev vip.Event
	}
)

// openGroup finds the interface, opens its sockets, and creates the machine and the claimer.
func openGroup(n *node, cfg groupConfig, boot uint64) (*group, error) {
	g := &group{
		host: n.host, bound: actionTimeout,
		name: cfg.name, vips: cfg.vip.Addrs, log: n.log.With("group", cfg.name), work: make(chan func(context.Context) event, workQueue),
		segment: segment{asked: make(map[peerHost]time.Time), macs: make(map[netip.Addr]net.HardwareAddr)},
	}
	ifi, err := g.host.findInterface(cfg.vip.Addrs[0], cfg.iface)
	if err != nil {
		return nil, err
	}
	g.fixedIfaces = cfg.fixedIfaces
	if g.vips, g.secondaries, err = cfg.place(ifi, g.vips, g.host.findInterface); err != nil {
		return nil, err
	}
	g.iface.vips = cfg.vips
	g.routes.log, g.routes.due = g.log, make(chan struct{}, 1)
	g.iface.set(ifi)
	g.segment.g, g.segment.shared = g, n.wires.of(ifi)
	cfg.vip.Budget = &g.segment.shared.budget
	g.index = ifi.Index
	g.movedByHook, g.peerAddrs = cfg.hook != nil, make(map[peers.ID]*peers.PeerAddrs)
	g.readiness.peers = make(map[peers.ID]peers.Readiness)
	if g.link, err = g.host.openLink(ifi); err != nil {
		return nil, err
	}
	if g.wire, err = g.host.openWire(ifi, cfg.vip.Budget); err != nil {
		return nil, errors.Join(err, g.link.Close())
	}
	if cfg.hook != nil {
		g.bound += cfg.hookTimeout
		cfg.vip.Mover = newMover(cfg, &g.iface, g.log)
	}
	cfg.vip.SkipTaken = true
	if err := g.openClaimer(cfg, n.wires); err != nil {
		return nil, errors.Join(err, g.close())
	}
	g.clients, g.selfTester = newClients(g, cfg.vip.Addrs), newSelfTester(g, g.vips)
	g.clients.budget = cfg.vip.Budget
	g.layer4.probe = newBackendProbe(g.vips, g.log, g.claimer.Resolve)
	g.conntrackSync.runner = ctsync.NewRunner(g.log)
	g.openForwarding()
	g.configure(cfg)
	g.addr = ifi.Addr.Addr()
	cfg.election.Boot, cfg.election.Addr = boot, g.addr // reportAddresses replaces Addr before the first tick
	if cfg.hook != nil {
		cfg.election.AnswerTimeout = g.bound + time.Second
	}
	if g.machine, err = election.New(cfg.election, n.since); err != nil {
		return nil, errors.Join(err, g.close())
	}
	return g, nil
}

// configure applies the settings of forwarding, routes and VRRP, which a reload may change.
func (g *group) configure(cfg groupConfig) {
	g.forwarding.cfg, g.layer4.services = cfg.forward, cfg.services
	g.layer4.nat, g.layer4.ownUDP = cfg.nat, cfg.ownUDP
	g.reach.fixed, g.reach.off = cfg.reach, cfg.noProbes
	g.arrivals.otherPorts, g.arrivals.onlyHTTP = cfg.otherPorts, cfg.onlyHTTP
	g.readiness.noFrontend, g.tiedTo = cfg.noFrontend, cfg.tiedTo
	g.returnRoutes.mayAppear, g.routed = cfg.routesMayAppear, cfg.routed
	g.planLayer4()
	g.routes.configure(cfg.routes)
	g.vrrp.configure(cfg.vrrp, cfg.election)
}

// openClaimer creates the claimer, its gate, and the muter that keeps the kernel silent about the VIPs.
func (g *group) openClaimer(cfg groupConfig, wires sharedWires) error {
	var err error
	if g.muter, err = g.host.openMuter(g.iface.current(), cfg.name, g.vips...); err != nil {
		return err
	}
	if g.querySocket, err = g.host.network.OpenWire(g.iface.current().Name); err != nil {
		return err
	}
	interval := cfg.election.AdvertInterval
	g.gate = g.host.newGate(max(2*interval, gateLimit), max(interval, gateLimit))
	cfg.vip.Muter, cfg.vip.Gate = g.muter, g.gate.Allow
	for _, s := range g.secondaries {
		if err := s.open(g.name, cfg.vip, &wires.of(s.found).budget, g.log); err != nil {
			return err
		}
	}
	g.claimer, err = vip.NewClaimer(withAddrs(cfg.vip, g.vips), g.link, g.wire, g.log)
	return err
}

// run runs the claimer and the slow actions until ctx ends. It also passes on the claimer's events and the answers on
// the VIP's segment. emit passes events to the loop.
func (g *group) run(ctx context.Context, p *peers.Peers, emit func(event)) error {
	eg, ctx := errgroup.WithContext(ctx)
	eg.Go(func() error {
		if err := g.claimer.Run(ctx); err != nil {
			return fmt.Errorf("group %s: %w", g.name, err)
		}
		return nil
	})
	eg.Go(func() error {
		for ev := range g.claimer.Events() {
			emit(claimerEvent{g, ev})
		}
		return nil
	})
	for _, s := range g.secondaries {
		eg.Go(func() error { return s.claimer.Run(ctx) })
		eg.Go(func() error { s.logEvents(g.log); return nil })
	}
	eg.Go(func() error { return g.runActions(ctx, emit) })
	eg.Go(func() error {
		return g.forwarding.applier.Run(ctx, func(r forward.Result) { emit(planApplied{g, r}) })
	})
	eg.Go(func() error { return p.ServeWire(ctx, g.querySocket) })
	return eg.Wait()
}

// runKernelJobs runs the parts that talk to the kernel by themselves, until ctx ends.
func (g *group) runKernelJobs(ctx context.Context, p *peers.Peers, emit func(event)) error {
	eg, ctx := errgroup.WithContext(ctx)
	eg.Go(func() error { return g.clients.publish(ctx, p.Channel) })
	eg.Go(func() error { return g.clients.runResets(ctx) })
	eg.Go(func() error { g.layer4.probe.run(ctx); return nil })
	eg.Go(func() error { g.conntrackSync.run(ctx, g.name, p.Channel); return nil })
	eg.Go(func() error { g.layer4.translator.Run(ctx); return nil })
	eg.Go(func() error { g.reach.tester.Run(ctx); return nil })
	if !g.movedByHook { // otherwise nothing is ever forwarded
		eg.Go(func() error { return g.selfTester.run(ctx, p, emit) })
		eg.Go(func() error { return g.selfTester.reflect(ctx, p) })
	}
	return eg.Wait()
}

// runActions runs the slow actions one after the other. The secondary interfaces and the routes follow each before the
// machine learns its result, so the hooks of the new state find them.
func (g *group) runActions(ctx context.Context, emit func(event)) error {
	var repair, followAgain <-chan time.Time
	for {
		var ev event
		select {
		case <-ctx.Done():
			return nil
		case action := <-g.work:
			bound, cancel := context.WithTimeout(ctx, g.bound)
			ev = action(bound)
			cancel()
		case <-g.routes.due:
		case <-repair:
		case <-followAgain:
		}
		_, again := ev.(announced)
		followAgain = g.followSecondaries(ctx, again)
		repair = g.routes.follow(g.claimer.Summary().Held)
		if ev != nil {
			emit(ev)
		}
	}
}

// setGate shuts the gate while the machine is fenced or the port is down, and opens it otherwise. Set the gate before
// the actions of a step: otherwise a fence left from a lost conflict blocks the next claim.
func (g *group) setGate() {
	if g.machine.Fenced() || !g.downAt.IsZero() {
		g.gate.Shut()
	} else {
		g.gate.Open()
	}
}

// startAction starts an action that the loop does not carry out itself. It never blocks.
func (g *group) startAction(a election.Action) { g.enqueue(g.actionFunc(a), fmt.Sprintf("%T", a)) }

// reclaim puts VIPs back whose lease ran out although the machine is still active.
func (g *group) reclaim() {
	g.enqueue(func(ctx context.Context) event {
		if err := g.claimer.Claim(ctx); err != nil {
			g.log.Error("claiming again failed", "err", err)
		}
		return nil
	}, "reclaim")
}

// keepHeld handles an active that has lost its VIPs, because this process was paused for longer than the lease, or
// because the kernel refused to renew it. If a peer has taken them meanwhile, its adverts say so within one
// active-down interval. Otherwise they are claimed again.
func (g *group) keepHeld(now time.Time) {
	held := g.claimer.Summary().Held
	g.routes.notice(held)
	switch {
	case g.machine.State() != election.Active || held:
		g.reclaimAt = time.Time{}
	case g.reclaimAt.IsZero():
		g.reclaimAt = now.Add(reclaimAfter * g.node.interval)
	case !g.reclaimAt.After(now):
		g.reclaimAt = now.Add(reclaimAgain)
		if g.blocked() == "" {
			g.reclaim()
		}
	}
}

// reclaims says whether it is time to claim lost VIPs again.
func (g *group) reclaims(now time.Time) bool { return !g.reclaimAt.IsZero() && !g.reclaimAt.After(now) }

// query asks a peer for a sign of life (E4, silence).
func (g *group) query(q election.Query) {
	if err := g.peers.Query(q, g.querySocket, g.addrOnSegment(q.Node)); err != nil {
		g.log.Error("query not sent", "err", err)
	}
	if ifi := g.claimer.Summary().Interface; ifi.Index != 0 && g.segment.takeNudge(q) {
		if err := g.host.nudge(ifi, q.Addr); err != nil {
			g.log.Debug("a silent peer is not nudged", "err", err)
		}
	}
}

// addrOnSegment returns where a peer is asked on the VIP's segment. That is the VIP, unless this node has it too, as it does
// with spread or during a drain. Then it is the peer's own address there, or the zero value if none is known.
func (g *group) addrOnSegment(node string) netip.Addr {
	if st := g.claimer.Status(); !st.Held && !g.forwarding.out.Carries {
		return st.Addrs[0]
	}
	for p := range g.machine.Peers() {
		if addrs := g.segmentAddrs(p); p.Node == node && len(addrs) > 0 {
			return addrs[0]
		}
	}
	return netip.Addr{}
}

// segmentAddrs returns a peer's own addresses on the VIP's segment, as far as it has told them.
func (g *group) segmentAddrs(p election.Peer) []netip.Addr {
	where := g.peerAddrs[peers.ID{Node: p.Node, Boot: p.Boot}]
	if where == nil {
		return nil
	}
	return g.iface.near(where.Addrs)
}

// rebind binds the group's sockets again if its interface has a new index, and tells the peers its hardware address.
// greets says whether balancers look for each other on this interface.
func (g *group) rebind(greets bool) {
	now := g.claimer.Summary().Interface
	if now.Index == g.index || now.Index == 0 {
		return
	}
	err := g.querySocket.Bind(now.Name)
	if greets {
		g.peers.LeaveSegment(g.index)
		err = errors.Join(err, g.peers.JoinSegment(now.Name, g.iface.current().Addr.Addr()))
	}
	if err != nil {
		g.log.Error("a socket could not be bound to the new interface", "interface", now.Name, "err", err)
		return
	}
	g.index = now.Index
	g.planLayer4()
	g.sendPeerAddrs()
}

func (g *group) enqueue(action func(context.Context) event, what string) {
	select {
	case g.work <- action:
	default:
		// After its AnswerTimeout the machine continues without the answer.
		g.log.Error("too many actions wait; this one is dropped", "action", what)
	}
}

func (g *group) actionFunc(a election.Action) func(context.Context) event {
	return func(ctx context.Context) event {
		switch a := a.(type) {
		case election.Probe:
			owner, err := g.claimer.Probe(ctx)
			mac := ""
			if owner != nil {
				mac = owner.String()
			}
			return actionDone{g, election.Probed{Token: a.Token, Owner: mac, Err: err}}
		case election.Claim:
			return actionDone{g, election.Claimed{Token: a.Token, Err: g.claimer.Claim(ctx)}}
		case election.Release:
			return actionDone{g, election.Released{Token: a.Token, Err: g.claimer.Release(ctx)}}
		case election.Announce:
			if err := g.claimer.Announce(ctx); err != nil && !errors.Is(err, vip.ErrNotClaimed) {
				g.log.Warn("announcement failed", "err", err)
			}
			return announced{g, time.Now()}
		}
		return nil
	}
}

// close releases the VIPs in any state, lets the kernel answer for them again, and closes the sockets. The kernel answers
// for an address on any interface, so the VIPs must have left the loopback interface by then.
func (g *group) close() error {
	g.vrrp.close()
	var errs []error
	if g.forwarding.kernel != nil {
		errs = append(errs, g.forwarding.kernel.close())
	}
	if g.claimer != nil {
		bound, cancel := context.WithTimeout(context.Background(), g.bound)
		defer cancel()
		errs = append(errs, g.claimer.Release(bound), g.claimer.Unmute(bound))
		g.routes.follow(false)
	}
	for _, s := range g.secondaries {
		errs = append(errs, s.close())
	}
	if g.layer4.translator != nil {
		errs = append(errs, g.layer4.translator.Close())
	}
	if g.muter != nil {
		errs = append(errs, g.muter.Close())
	}
	if g.querySocket != nil {
		errs = append(errs, g.querySocket.Close())
	}
	return errors.Join(append(errs, g.wire.Close(), g.link.Close())...)
}
