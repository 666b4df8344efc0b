package keeper

import (
	"context"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/arrival"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
)

// undoInterval is how often a balancer asks for the VIPs back.
const undoInterval = 250 * time.Millisecond

// arrivals connects a group with package arrival, which finds out whether clients have followed a planned move.
type arrivals struct {
	otherPorts []uint16 // of frontends for UDP and layer 4
	onlyHTTP   bool     // all frontends count requests
	meter      meter    // nil: none runs
	stopMeter  context.CancelFunc

	// While this balancer drains, and afterwards.
	predecessor *arrival.Predecessor // nil: it judges no move now
	verdict     arrival.Verdict
	holds       bool      // as the machine was last told
	askedBackAt time.Time // for the VIPs
	failedAt    peers.ID  // where the last move has failed, if it did
	failure     string

	// While it is active.
	successor     *arrival.Successor // nil: no predecessor wants its help
	sighting      arrival.Sighting
	answersBefore uint64 // the claimer's count when the meter began
}

// meterRead is an event: a reading, or the end of a meter that has failed.
type meterRead struct {
	g      *group
	meter  meter
	counts arrival.Counts
	err    error
}

// canWatchClients reports whether clients would come to one balancer alone, at ports that Tandem knows.
func (g *group) canWatchClients() bool {
	f := &g.forwarding
	return len(f.cfg.Ports)+len(g.arrivals.otherPorts) > 0 && !f.cfg.Spread && !f.cfg.ECMP && !g.movedByHook
}

// unvisited reports whether this balancer has taken the VIPs from a peer, and its proxy shows no sign of clients since.
func (g *group) unvisited(st election.Status) bool {
	tookOver := st.State == election.Active && st.Reason.Node != ""
	return tookOver && g.proxies.ServedAt()[2].Before(st.Since) && g.proxies.Status().Connections == 0
}

// beginJudging follows the start of a drain.
func (g *group) beginJudging(now time.Time) {
	a, st := &g.arrivals, g.machine.Status()
	a.endWatch()
	a.holds = false
	a.verdict = arrival.Verdict{Epoch: st.Epoch, Outcome: arrival.Unwatched}
	planned := []election.Why{election.WhyHandover, election.WhyPreempted, election.WhyFitter, election.WhyShutdown}
	if !g.canWatchClients() || !slices.Contains(planned, st.Reason.Why) {
		return
	}
	a.verdict.Outcome = arrival.Pending
	a.predecessor = arrival.NewPredecessor(arrival.Move{
		From: g.node.name, To: st.Reason.Node, Epoch: st.Epoch, At: now,
		Ordered: st.Reason.Why == election.WhyHandover, SeveralPorts: len(g.forwarding.cfg.Ports) > 1,
		Final: st.ForcedMove && !g.node.commands.any(forRestart), Translates: len(g.layer4.nat) > 0,
	})
	g.startMeter(election.Peer{})
}

// endJudging follows its end.
func (g *group) endJudging() {
	if a := &g.arrivals; a.predecessor != nil {
		a.verdict = a.predecessor.End(g.machine.State() == election.Active)
		a.endWatch()
	}
}

func (a *arrivals) endWatch() {
	if a.meter != nil {
		a.stopMeter()
	}
	a.meter, a.predecessor, a.successor = nil, nil, nil
}

// startMeter begins to count. The successor names its predecessor.
func (g *group) startMeter(predecessor election.Peer) {
	cfg := arrival.Config{
		Device: g.iface.current().Name, Index: g.index, VIPs: g.vips,
		Proxied: g.forwarding.cfg.Ports, Others: g.arrivals.otherPorts, Predecessor: g.segmentAddrs(predecessor),
	}
	for _, peer := range g.peerAddrs {
		cfg.PeerMACs = append(cfg.PeerMACs, peer.MACs...)
	}
	m := g.host.newMeter(cfg)
	ctx, stop := context.WithCancel(context.Background())
	g.arrivals.meter, g.arrivals.stopMeter = m, stop
	g.node.goBackground(func(life context.Context) {
		defer context.AfterFunc(life, stop)()
		if err := m.Run(ctx, func(c arrival.Counts) { g.node.emit(meterRead{g, m, c, nil}) }); err != nil {
			g.node.emit(meterRead{g: g, meter: m, err: err})
		}
	})
}

func (g *group) meterRead(ev meterRead) {
	switch a := &g.arrivals; {
	case ev.meter != a.meter:
	case ev.err != nil:
		g.log.Info("whether clients follow the VIPs cannot be watched", "err", ev.err)
		a.sighting.Sees = arrival.Blind
		g.endJudging()
	case a.predecessor != nil:
		a.predecessor.Count(ev.counts)
	default:
		sees, detours := a.successor.Observe(ev.counts, g.claimer.Summary().Answered-a.answersBefore)
		a.sighting.Sees = sees
		if _, wants := g.helpWanted(); wants.Wants != arrival.Detours {
			detours = nil
		}
		a.meter.SetDetours(detours)
	}
}

// reconcileArrivals does this balancer's part in judging a move.
func (l *loop) reconcileArrivals(g *group, now time.Time) {
	a, hold := &g.arrivals, false
	if a.predecessor != nil {
		hold = l.judgeMove(g, now)
	} else {
		g.helpPredecessor()
	}
	if hold != a.holds {
		a.holds = hold
		l.step(g, election.HoldDrain{Yes: hold})
	}
	g.forgetFailure()
}

// judgeMove acts on the verdict, and returns whether the drain must go on.
func (l *loop) judgeMove(g *group, now time.Time) (hold bool) {
	a, was := &g.arrivals, g.arrivals.verdict
	successor, said := g.readiness.of(a.predecessor.To)
	facts := arrival.Facts{
		Blind: !said.WatchesClients, ServedAt: g.proxies.ServedAt(), Stopping: l.stopping, Maintenance: !l.maintSince.IsZero(),
	}
	if g.machine.Active() == successor.Node {
		facts.Sighting = said.Sighting
	}
	a.verdict, hold = a.predecessor.Judge(now, facts)
	l.changed = l.changed || a.verdict != was
	switch outcome := a.verdict.Outcome; {
	case outcome == arrival.NotFollowed && was.Outcome != outcome:
		g.log.Warn("the network has not followed the handover; this balancer serves the clients that still come to it", "peer", successor.Node)
	case outcome == arrival.Undoing && was.Outcome != outcome:
		g.log.Warn("the handover is being undone: " + a.verdict.Why)
		g.trace.signal(now, status.SignalUndone, a.verdict.Why)
		a.failedAt, a.failure = successor, a.verdict.Why
		l.step(g, election.HandoverFailed{To: successor.Node})
	case outcome == arrival.Undoing && now.Sub(a.askedBackAt) >= undoInterval:
		a.askedBackAt = now
		l.step(g, election.Handover{ID: newCommandID(), To: l.name, Force: true})
	case a.verdict.Why != "" && was.Why == "":
		g.log.Warn("the handover has failed, and it is too late to undo it: " + a.verdict.Why)
	}
	return hold && a.predecessor != nil
}

// failureAt says how the last move to a peer has failed; "" if it has not.
func (a *arrivals) failureAt(node string) string {
	if a.predecessor != nil && a.predecessor.To == node {
		return a.verdict.Why
	}
	if a.failedAt.Node != node {
		return ""
	}
	return a.failure
}

// forgetFailure lets the VIPs move by themselves again, once the peer has been restarted, or has got them in another way.
func (g *group) forgetFailure() {
	a := &g.arrivals
	if a.failure == "" {
		return
	}
	peer, _ := g.readiness.of(a.failedAt.Node)
	if peer != a.failedAt || g.machine.Active() == peer.Node && (a.predecessor == nil || a.verdict.Outcome < arrival.Undoing) {
		a.failedAt, a.failure = peers.ID{}, ""
		g.step(election.HandoverFailed{})
	}
}

// helpWanted returns the peer that drains to this balancer and wants its help, with its verdict.
func (g *group) helpWanted() (election.Peer, arrival.Verdict) {
	for p := range g.machine.Peers() {
		v := g.readiness.peers[peers.ID{Node: p.Node, Boot: p.Boot}].Verdict
		if v.Wants != arrival.NoHelp && !p.Silent && g.machine.State() == election.Active && v.Epoch == g.machine.Advert().Epoch {
			return p, v
		}
	}
	return election.Peer{}, arrival.Verdict{}
}

// helpPredecessor counts clients for as long as the former active wants that.
func (g *group) helpPredecessor() {
	a := &g.arrivals
	switch peer, verdict := g.helpWanted(); {
	case verdict.Wants == arrival.NoHelp:
		a.endWatch()
		a.sighting = arrival.Sighting{}
	case a.successor == nil:
		a.successor, a.sighting = new(arrival.Successor), arrival.Sighting{Epoch: verdict.Epoch}
		a.answersBefore = g.claimer.Summary().Answered
		g.startMeter(peer)
	}
}

// verdictOf returns what a balancer says of its first move after an epoch.
func (g *group) verdictOf(node string, after uint64) arrival.Verdict {
	v := g.arrivals.verdict
	if node != g.node.name {
		_, said := g.readiness.of(node)
		if v = said.Verdict; !said.WatchesClients {
			return arrival.Verdict{Outcome: arrival.Unwatched}
		}
	}
	if v.Epoch <= after {
		return arrival.Verdict{}
	}
	return v
}
