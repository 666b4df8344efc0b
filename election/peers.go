package election

import (
	"slices"
	"strings"
	"time"
)

// peer is another node, what it last said, and whether it is alive.
type peer struct {
	Heard
	detector detector
	since    time.Time // when this boot of it was first heard
	grade    int       // of its fitness (E15, last resort)

	awaited    bool            // this node's check after a pause waits for its answer (E14, pauses)
	wire       wireWatch       // how it answers on the VIP's segment (E6, usefulness)
	complained complaintRecord // its complaints about this node (E6, usefulness)
	useless    bool            // it yielded because its clients could not reach it, and has not said that this is over (E6, usefulness)

	mayHaveHeld bool      // it may have held the VIP together with this node: announce again when it has let go
	contested   time.Time // when this node last defended the VIP against it
}

// record notes what p has said, by an advert (via 0) or as the answer to a query.
func (m *Machine) record(p *peer, h Heard, via Path) {
	if h.Boot != p.Boot {
		p.since, p.wire, p.complained, p.useless = m.now, wireWatch{}, complaintRecord{}, false
	}
	p.Heard, p.grade = h, m.grade(h.Group.Fitness)
	p.useless = p.useless && h.Group.Wire != WireAnswers && !p.active()
	h.Late = max(h.Late, m.late.longest(m.now)) // a node that is late itself allows the others as much
	p.detector.heard(m.moment(), h, via, m.toleranceOf(p))
}

// toleranceOf says how sure this node must be before it gives p up. A mistake matters only if p has the VIP.
func (m *Machine) toleranceOf(p *peer) tolerance {
	if !p.holds() {
		return tolerance{}
	}
	// Only the frame of a third station proves that a kernel's answer would have been read (E19, host).
	t := tolerance{newFor: m.cfg.NewFor, doublings: m.backoff.level(m.now), asksHost: p.active() && m.segment.thirdStation}
	if m.outrankedBy(p) {
		t.atLeast = lastResortDeadInterval
	} else if m.hasVoters() { // its lease protects an active that is only late (E17, majority)
		t.atMost = max(m.majority.lease, activeDown(p.Interval))
	}
	return t
}

// is reports whether p, which may be nil, is that boot of that node.
func (p *peer) is(node string, boot uint64) bool { return p != nil && p.Node == node && p.Boot == boot }

// aliveAt reports whether p still counts at t if it is not heard again.
func (p *peer) aliveAt(t time.Time) bool { return p.detector.deadAt.After(t) }

// active reports whether the peer has the VIP and serves.
func (p *peer) active() bool { return p.Group.Priority > 0 && p.Group.State == Active }

// claiming reports whether the peer is about to be active.
func (p *peer) claiming() bool {
	return p.Group.Priority > 0 && p.standsBy() && p.Group.Claiming
}

// standsBy reports whether the peer may claim. A node that only drains old connections is like a backup.
func (p *peer) standsBy() bool {
	return p.Group.State == Backup || p.Group.State == Draining && p.Group.Standby
}

// givesUp reports whether p is giving the VIP up, and has not yet said that it is off (priority 0) or that another node
// has it.
func (p *peer) givesUp() bool {
	return p.Group.Priority > 0 && p.Group.State == Draining && !p.Group.Standby
}

// holds reports whether p keeps all others from claiming.
func (p *peer) holds() bool {
	return p.active() || p.claiming() || p.givesUp()
}

// mayHold reports whether the VIP may be on p, wanted or not.
func (p *peer) mayHold() bool {
	return p.Group.State == Active || p.Group.State == Draining || p.Group.State == Backup && p.Group.Claiming
}

// willing reports whether the peer stands by, and would take the VIP if it were fit.
func (p *peer) willing() bool { return p.Group.Priority > 0 && p.standsBy() && !p.Group.Claiming }

// candidate reports whether the peer could take the VIP over.
func (p *peer) candidate() bool { return p.willing() && p.Group.Fitness > 0 }

// unmeasured reports whether p may be as new as this node, with a fitness that is unknown, too (E10, fitness).
func (p *peer) unmeasured() bool { return p.willing() && p.Group.Fitness == 0 }

// peers are the other nodes that were heard, sorted by name, at most MaxPeers.
type peers []*peer

// index returns where the node is in ps, or where it belongs.
func (ps peers) index(node string) (i int, known bool) {
	return slices.BinarySearchFunc(ps, node, func(p *peer, node string) int { return strings.Compare(p.Node, node) })
}

// find returns a node that was heard, or nil.
func (ps peers) find(node string) *peer {
	if i, known := ps.index(node); known {
		return ps[i]
	}
	return nil
}

// findOrAdd returns the record of a node, a new one if needed. It is nil if all records are of living nodes.
func (ps *peers) findOrAdd(node string, now time.Time) *peer {
	if p := ps.find(node); p != nil {
		return p
	}
	if len(*ps) >= MaxPeers {
		*ps = slices.DeleteFunc(*ps, func(p *peer) bool { return !p.aliveAt(now) })
		if len(*ps) >= MaxPeers {
			return nil
		}
	}
	i, _ := ps.index(node)
	p := &peer{}
	*ps = slices.Insert(*ps, i, p)
	return p
}

// forget drops a node that gossip has lost, if it is silent as well: adverts are better evidence than gossip.
func (ps *peers) forget(node string, now time.Time) {
	if i, known := ps.index(node); known && !(*ps)[i].aliveAt(now) {
		*ps = slices.Delete(*ps, i, i+1)
	}
}

// active returns the peer believed to be active, or nil. Of two it is the one that would win.
func (ps peers) active(now time.Time) *peer {
	var best *peer
	for _, p := range ps {
		if p.active() && p.aliveAt(now) && (best == nil || p.claimRank().compare(best.claimRank()) > 0) {
			best = p
		}
	}
	return best
}

// otherActive reports whether another node than this one is believed to be active.
func (ps peers) otherActive(node string, now time.Time) bool {
	return slices.ContainsFunc(ps, func(p *peer) bool { return p.Node != node && p.active() && p.aliveAt(now) })
}

// othersHold reports whether another peer than p last said that it has the VIP, however long ago.
func (ps peers) othersHold(p *peer) bool {
	return slices.ContainsFunc(ps, func(o *peer) bool { return o != p && o.holds() })
}

// successor returns the best candidate that was heard recently, or nil.
func (ps peers) successor(now time.Time) *peer {
	var best *peer
	for _, p := range ps {
		if p.candidate() && p.aliveAt(now) && (best == nil || p.rank().compare(best.rank()) > 0) {
			best = p
		}
	}
	return best
}
