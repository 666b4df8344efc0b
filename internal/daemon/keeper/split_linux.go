package keeper

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
)

// The VIP's network may split while the adverts still pass on another one. Each balancer then hears some hosts, or a switch
// that answers for the gateway, and neither can tell which half has the clients. So each half gets an active balancer, as if
// there were no other network: the group ignores that peer's adverts.
//
// A mistake would give the VIP two owners. So the evidence is ARP or NDP, which no firewall drops, the two must have heard each
// other there before, and both must say that they no longer do.

const (
	splitPingTime = 400 * time.Millisecond
	splitPings    = 4 // without an answer, in a row
	// splitRest is the pause after an answer. A firewall may hide the active's UDP port on the segment for ever.
	splitRest = time.Second
)

// splitWatch finds out whether one peer is still on this node's part of the segment. It is pure.
type splitWatch struct {
	boot      uint64
	advertDue time.Time // its adverts count as arriving until then
	pinging   bool
	pingAt    time.Time // the next ping is not before then
	missed    int
	// returnBy is set while this node has taken the VIPs for a half without clients, and lasts a little longer.
	returnBy time.Time
}

func (w *splitWatch) unheard() bool { return w.missed >= splitPings }

// pinged takes in a result. A silence counts only while other hosts are heard.
func (w *splitWatch) pinged(now time.Time, answered, othersHeard bool) {
	w.pinging = false
	switch {
	case answered:
		w.missed, w.pingAt = 0, now.Add(splitRest)
	case w.unheard():
	case othersHeard:
		w.missed++
	default:
		w.missed = 0
	}
}

// peerPinged is an event.
type peerPinged struct {
	g        *group
	watch    *splitWatch
	answered bool
}

// admits notes an advert, and reports whether the machine may get this event of a peer.
func (g *group) admits(ev election.Event) bool {
	switch ev := ev.(type) {
	case election.Heard:
		if g.splits == nil {
			g.splits = make(map[string]*splitWatch)
		}
		if w := g.splits[ev.Node]; w == nil || w.boot != ev.Boot {
			g.splits[ev.Node] = &splitWatch{boot: ev.Boot}
		}
		g.splits[ev.Node].advertDue = time.Now().Add(time.Second + ev.Interval)
		return !g.isSplitFrom(ev.Node)
	case election.Answered:
		return !g.isSplitFrom(ev.Node)
	}
	return true
}

// isSplitFrom reports whether this node and a peer should both be active. They must not if the group has anything that reaches
// beyond the halves: a vote, a route, or a VIP on another network.
func (g *group) isSplitFrom(node string) bool {
	if !g.misses(node) || !g.isMissedBy(node) {
		return false
	}
	_, votes := g.machine.Quorum()
	return !votes && !g.routed && len(g.secondaries) == 0
}

// misses reports whether a peer's adverts arrive, although it is silent on the segment.
func (g *group) misses(node string) bool { return g.splits[node] != nil && g.splits[node].unheard() }

func (g *group) isMissedBy(node string) bool {
	_, said := g.readiness.of(node)
	return said.Misses != "" && slices.Contains(strings.Fields(said.Misses), g.node.name)
}

// missedPeers returns what to tell the peers.
func (g *group) missedPeers() string {
	var names []string
	for node, w := range g.splits {
		if w.unheard() {
			names = append(names, node)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// reconcileSplits pings the peers that may be beyond a split.
func (g *group) reconcileSplits(now time.Time) {
	maps.DeleteFunc(g.splits, func(_ string, w *splitWatch) bool { return now.After(w.advertDue) || g.segment.unanswered() })
	for node, w := range g.splits {
		g.returnAfterSplit(node, w, now)
		if w.pinging || now.Before(w.pingAt) || g.movedByHook {
			continue
		}
		if !w.unheard() && !g.isMissedBy(node) && !g.suspectsSplit(node) {
			w.missed = 0
			continue
		}
		if addrs := g.segmentAddrs(election.Peer{Node: node, Boot: w.boot}); len(addrs) > 0 {
			w.pinging = true
			g.node.goWithTimeout(func(ctx context.Context) {
				answered, err := g.claimer.Ping(ctx, addrs[0], splitPingTime)
				g.node.emit(peerPinged{g, w, answered || err != nil}) // a ping that was not sent proves nothing
			})
		}
	}
}

// returnAfterSplit gives the VIPs back to the half that had the clients. The later claim wins when the halves meet, but its
// uplink has just failed, and may do so again.
func (g *group) returnAfterSplit(node string, w *splitWatch, now time.Time) {
	const returnTime = 3 * time.Second
	if len(g.forwarding.cfg.Ports) == 0 { // only the proxy shows clients
		return
	}
	if g.isSplitFrom(node) {
		if st := g.machine.Status(); g.unvisited(st) && st.Reason == (election.Reason{Why: election.WhyActiveSilent, Node: node}) {
			w.returnBy = now.Add(returnTime)
		} else {
			w.returnBy = time.Time{}
		}
		return
	}
	for p := range g.machine.Peers() {
		if p.Node == node && p.State == election.Draining && now.Before(w.returnBy) && g.forwarding.planner.Result().Target == node {
			w.returnBy = time.Time{}
			g.step(election.Handover{ID: newCommandID(), To: node})
			return
		}
	}
}

// suspectsSplit reports whether the active's answers on the segment have ceased (E6, usefulness), between two hosts that were
// neighbours there.
func (g *group) suspectsSplit(node string) bool {
	for p := range g.machine.Peers() {
		silent := p.Wire == election.WireSilent && g.machine.State() == election.Active ||
			p.State == election.Active && g.machine.Wire() == election.WireSilent
		if p.Node == node && silent && g.peers.Connected(peers.ID{Node: node, Boot: p.Boot}) {
			return g.segment.macs[p.Addr] != nil
		}
	}
	return false
}

func (g *group) peerPinged(ev peerPinged) {
	now, was := time.Now(), ev.watch.unheard()
	ev.watch.pinged(now, ev.answered, g.claimer.HeardOther(nil, now.Add(-time.Second)))
	switch is := ev.watch.unheard(); {
	case is && !was:
		g.log.Warn("a peer's adverts arrive, but it is no longer heard on the VIP's segment", "peers", g.missedPeers())
		g.trace.signal(now, status.SignalSplit, g.missedPeers()+" was heard only on another network than that of the VIP")
	case was && !is:
		g.log.Info("a peer is heard on the VIP's segment again")
		g.selfTester.retest()
	}
}
