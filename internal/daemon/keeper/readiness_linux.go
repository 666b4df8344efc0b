package keeper

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// readinessInterval is how often the peers get this node's verdict if it does not change.
const readinessInterval = time.Second

// groupReadiness connects a group with package readiness, which decides whether this node can serve it.
type groupReadiness struct {
	noFrontend bool

	evaluator readiness.Evaluator
	verdict   readiness.Verdict
	measured  bool              // the machine has a fitness
	unsuited  map[string]string // as the machine was last told
	heard     []readiness.Peer  // reused by factsOf

	peers  map[peers.ID]peers.Readiness // what they last said; at most peers.Max
	sent   peers.Readiness
	sentAt time.Time
}

// reconcileReadiness collects the facts, and passes each group's verdict to its machine and to the peers (E3, serving;
// E10, fitness; E15, last resort).
func (l *loop) reconcileReadiness(now time.Time) {
	proxyFault := l.supervisor.Proxies.CheckHealth(now)
	proxy := l.supervisor.Proxies.Status()
	facts := readiness.Facts{
		Maintenance: !l.maintSince.IsZero(), ProxyFault: cmp.Or(proxyFault, l.serving.answering(now)),
		Backends: proxy.Backends, Applying: l.applier.applying(),
	}
	rechecked := false
	for _, g := range l.groups {
		l.reconcileVRRP(g, now)
		r := &g.readiness
		failing, known := l.tracks.failing(g.name)
		facts.FailingTracks = failing
		v := r.evaluator.Evaluate(now, l.factsOf(g, facts))
		if v.Reason != r.verdict.Reason {
			l.changed = true
			g.log.Info("serving changed", "serving", v.Reason == "", "reason", v.Reason)
		}
		if v.Recheck && !rechecked { // all groups have the same backends
			rechecked = true
			l.supervisor.Proxies.CheckNow()
		}
		if v.RerunTracks {
			l.tracks.rerun(g.name)
		}
		events := r.update(v, known && l.compared(now))
		l.reportUnsuited(g)
		for _, ev := range events {
			l.step(g, ev)
		}
		l.probeForPartner(g)
		rehearses := now.Before(l.rehearsals.beginsAt)
		if rehearses {
			g.expectFault()
		}
		own := peers.Readiness{
			LivePools: v.LivePools, Rechecking: v.Rechecking,
			Reason: v.Reason, AwaitsRole: v.AwaitsRole, Empty: g.empty(), VRRPSources: g.vrrp.sources(),
			Probes: g.whyNoProbes() == "", SharedPort: l.foreignListeners.sharedPort(),
			NoDefaultRoute: g.returnRoutes.lacks, Misses: g.missedPeers(),
			WatchesClients: true, Sighting: g.arrivals.sighting, Verdict: g.arrivals.verdict,
			LastReset: g.lastReset, Rehearses: rehearses,
		}
		due := now.Sub(r.sentAt) >= readinessInterval
		if due && g == l.groups[0] { // all that is repeated goes out together, and wakes a peer once
			l.peerServices.sentAt, l.poolViews.sentAt = time.Time{}, time.Time{}
		}
		if own != r.sent || due {
			if m := (peers.Message{Group: g.name, Readiness: &own}); own.Misses != "" || r.sent.Misses != "" {
				l.peers.Flood(m)
			} else {
				l.peers.Broadcast(m)
			}
			r.sent, r.sentAt = own, now
		}
	}
	l.notServing = facts.ProxyFault
	if len(l.groups) > 0 {
		l.notServing = l.groups[0].readiness.verdict.Reason
	}
}

// of returns the run of a peer that has spoken last, and what it has said.
func (r *groupReadiness) of(node string) (peers.ID, peers.Readiness) {
	for id, said := range r.peers {
		if id.Node == node {
			return id, said
		}
	}
	return peers.ID{Node: node}, peers.Readiness{}
}

// update stores a verdict, and returns what the machine must be told. The first fitness waits for the first result
// of each of the group's tracks; a track that a reload adds counts from its own on.
func (r *groupReadiness) update(v readiness.Verdict, tracksKnown bool) (events []election.Event) {
	if v.BarredBy != r.verdict.BarredBy {
		events = append(events, election.Barred{By: v.BarredBy})
	}
	if v.Reason != r.verdict.Reason || v.Down != r.verdict.Down {
		// Even a dead proxy leaves connections that can go on: those of retired proxies, and those that wait in the
		// listening sockets for the next one.
		events = append(events, election.Serving{OK: !v.Down, Reason: v.Reason, Alive: true})
	}
	changed := v.Fitness != r.verdict.Fitness || v.Grace != r.verdict.Grace
	if r.measured && changed || !r.measured && tracksKnown {
		r.measured = true
		events = append(events, election.ProvisionalFitness{Value: v.Fitness, Grace: v.Grace})
	}
	r.verdict = v
	return events
}

// factsOf adds a group's own facts to those of the whole node.
func (l *loop) factsOf(g *group, f readiness.Facts) readiness.Facts {
	ifi := g.iface.current()
	f.Active, f.ClaimFault = g.machine.State() == election.Active, cmp.Or(g.blocked(), l.voting.fenceFault(g))
	f.Outdated, f.Copying, f.Partner = l.applier.outdated(), g.conntrackSync.joining, g.vrrp.master
	f.NoFrontend = g.readiness.noFrontend
	f.Group, f.Needs = g.name, l.reloads.InEffect().Service.Needs
	f.Blocked, f.AllBlocked = g.reachReport(time.Now()).Blocked(l.name, f.Active)
	if !g.downAt.IsZero() {
		f.DownInterface = ifi.Name
	}
	if g.segment.unanswered() {
		f.SilentInterface = ifi.Name
	}
	for _, v := range g.vips {
		onLink := slices.ContainsFunc(ifi.Own, func(p netip.Prefix) bool { return p.Contains(v) })
		if l.speaker != nil && !g.movedByHook && !onLink && !l.speaker.announces(v) {
			f.Unrouted = v
		}
	}
	for _, name := range l.lostLinks {
		if name != ifi.Name { // that one is the election's business (E12, isolation)
			f.LostLink = name
		}
	}
	if err := g.forwarding.planner.Result().BackendsErr(); err != nil {
		f.ForwardFault = err.Error()
	}
	f.Peers = g.readiness.heard[:0]
	for p := range g.machine.Peers() {
		if p.Silent {
			continue
		}
		peer := readiness.Peer{Name: p.Node, Active: p.State == election.Active, Fitness: p.Fitness, LivePools: readiness.LivePoolsOf(p.Fitness)}
		if reported, ok := g.readiness.peers[peers.ID{Node: p.Node, Boot: p.Boot}]; ok {
			peer.LivePools = reported.LivePools
			peer.Rechecking = reported.Rechecking
		}
		peer.Offer = l.peerServices.peers[peers.ID{Node: p.Node, Boot: p.Boot}]
		peer.MoreVIPs = l.peers.Overlap(p.Boot, g.name) == peers.MoreVIPs
		f.Peers = append(f.Peers, peer)
	}
	g.readiness.heard = f.Peers
	return f
}

// blocked says why this node could not take the group's VIPs now; "" if it could, or has them.
func (g *group) blocked() string {
	if st := g.claimer.Summary(); st.Blocked != nil && !st.Held {
		return st.Blocked.Error()
	}
	return ""
}

// empty reports whether this host can have no connection to the group's VIPs.
func (g *group) empty() bool {
	f := &g.forwarding
	return !g.adopting && !g.claimer.Summary().Held && !f.cfg.Spread && !f.cfg.ECMP && !f.out.Carries
}

// peerReason returns why a peer cannot serve, in its own words; "" if it can, or has not said why not.
func (g *group) peerReason(p election.Peer) string {
	if p.Fitness > readiness.LastResort {
		return ""
	}
	return g.readiness.peers[peers.ID{Node: p.Node, Boot: p.Boot}].Reason
}

// peerLags reports whether a peer cannot serve, and has backends up in fewer pools than this balancer.
func (g *group) peerLags(p election.Peer) bool {
	return p.Fitness == readiness.NoBackend && g.readiness.peers[peers.ID{Node: p.Node, Boot: p.Boot}].LivePools < g.readiness.verdict.LivePools
}

// remember stores a peer's latest message, in place of those of its earlier incarnations.
func remember[T any](all map[peers.ID]T, from peers.ID, latest T) bool {
	for key := range all {
		if key.Node == from.Node {
			delete(all, key)
		}
	}
	if len(all) >= peers.Max {
		return false
	}
	all[from] = latest
	return true
}
