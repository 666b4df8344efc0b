package keeper

import (
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// peerServices are what this balancer and its peers would serve (package readiness). They travel on the state channel, so
// with a balancer key nobody else can hold a handover back.
type peerServices struct {
	peers  map[peers.ID]readiness.Offer // at most peers.Max
	sent   readiness.Offer
	sentAt time.Time
}

// sendOffer tells the peers what this balancer serves: at once after a change or a new channel, and again in case it was lost.
func (l *loop) sendOffer(now time.Time) {
	o := &l.peerServices
	if own := l.reloads.InEffect().Service.Offer; len(l.groups) > 0 && (own != o.sent || now.Sub(o.sentAt) >= readinessInterval) {
		o.sent, o.sentAt = own, now
		l.peers.Broadcast(peers.Message{Offer: []byte(own)})
	}
}

// handleOffer stores what a peer serves.
func (l *loop) handleOffer(from peers.ID, b []byte) {
	offer, err := readiness.ParseOffer(b)
	if err != nil {
		l.log.Debug("a peer's list of what it serves cannot be read", "peer", from.Node, "err", err)
		return
	}
	if l.peerServices.peers == nil {
		l.peerServices.peers = make(map[peers.ID]readiness.Offer)
	}
	remember(l.peerServices.peers, from, offer)
}

// reportUnsuited tells a group's machine which peers would not serve its clients, if that has changed.
func (l *loop) reportUnsuited(g *group) {
	why := make(map[string]string)
	if out := g.forwarding.out; out.Watch.Node != "" && !out.Carries {
		for _, p := range g.machine.Status().Peers {
			if p.Node != out.Watch.Node {
				why[p.Node] = p.Node + " would not forward the connections that " + out.Watch.Node + " may still have"
			}
		}
	}
	g.addUnreachablePeers(why)
	for _, gap := range g.readiness.verdict.Gaps {
		why[gap.Peer] = gapState(g, gap).String()
	}
	if !maps.Equal(why, g.readiness.unsuited) {
		g.readiness.unsuited, l.changed = maps.Collect(maps.All(why)), true // with a copy, why stays on the stack
		l.step(g, election.Unsuited{Why: g.readiness.unsuited})
	}
}

func gapState(g *group, gap readiness.Gap) status.Gap {
	return status.Gap{Node: gap.Peer, Group: g.name, Lacks: gap.Lacks, More: gap.More}
}

// gaps returns what the peers lack, for the status.
func (l *loop) gaps() (all []status.Gap) {
	for _, g := range l.groups {
		for _, gap := range g.readiness.verdict.Gaps {
			all = append(all, gapState(g, gap))
		}
	}
	return all
}

// comparedWith reports whether it is known what a peer of a group serves.
func (l *loop) comparedWith(g *group, node string) bool {
	return slices.ContainsFunc(g.machine.Status().Peers, func(p election.Peer) bool {
		return p.Node == node && l.peerServices.peers[peers.ID{Node: p.Node, Boot: p.Boot}] != ""
	})
}
