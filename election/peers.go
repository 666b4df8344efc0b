package election

import (
	"slices"
	"strings"
	"time"
)

// peer holds the latest advert of another node, and what this node has observed about it.
type peer struct {
	Heard
	detector detector
	since    time.Time // when the peer's current boot ID was first heard
	grade    int       // Machine.grade of the peer's fitness, which ranks last resorts lower

	awaited     bool            // this node was paused, and awaits the peer's answer before unfencing (rule E14)
	wire        wireWatch       // whether the peer answers queries on the VIP's segment (rule E6)
	complained  complaintRecord // the peer's complaints that this node is unreachable on the segment
	unreachable bool            // the peer yielded because clients could not reach it, and has not recovered

	hasVIP      bool      // the peer may have the VIP, and so connections; see trackVIP
	backupSince time.Time // when the peer was last heard as anything but an idle backup
	readyAt     time.Time // when the peer was last heard as the holder or as a candidate

	mayHaveHeld bool      // the VIP may be on the peer too, so announce again when the peer releases it
	contested   time.Time // when this node last answered the peer's advert as the winner of a split brain
}

// record stores an advert from p, and restarts p's dead interval. The path says how an answer to a query arrived, and
// is 0 for a periodic advert.
func (m *Machine) record(p *peer, h Heard, via Path) {
	if h.Boot != p.Boot {
		p.since = m.now
		p.wire = wireWatch{}
		p.complained = complaintRecord{}
		p.unreachable = false
		p.hasVIP = false
	} else {
		m.noteSilence(p)
	}
	m.trackVIP(p, h.Group)
	p.Heard = h
	if p.active() {
		m.noteActive(p.Node, h.Group.Epoch)
	}
	if p.holds() || p.candidate() {
		p.readyAt = m.now
	}
	p.grade = m.grade(h.Group.Fitness)
	p.unreachable = p.unreachable && h.Group.Wire != WireAnswers && !p.active()
	h.Late = max(h.Late, m.late.longest(m.now)) // this node's own scheduling delays also extend the dead interval
	p.detector.heard(m.moment(), h, via, m.toleranceOf(p))
}

// toleranceOf returns the adjustments to p's dead interval. Only a holder gets any, because mistaking another peer for
// dead causes no takeover.
func (m *Machine) toleranceOf(p *peer) tolerance {
	if !p.holds() {
		return tolerance{}
	}
	// Rule E19 needs a neighbour. Only a neighbour's reply tells a silent kernel on p from a reception fault here.
	asksHost := p.active() && m.segment.hasNeighbour
	t := tolerance{newFor: m.cfg.NewFor, atLeast: m.Damping().Wait, asksHost: asksHost}
	if m.outrankedBy(p) {
		t.atLeast = max(t.atLeast, lastResortDeadInterval)
	} else if m.hasVoters() { // cap the wait: a slow but live active keeps the VIP by its lease (rule E17)
		t.atMost = max(m.majority.lease, baseDeadInterval(p.Interval))
	}
	return t
}

// is reports whether p has this node name and boot ID. It returns false if p is nil.
func (p *peer) is(node string, boot uint64) bool { return p != nil && p.Node == node && p.Boot == boot }

// aliveAt reports whether p will still be considered alive at t, if nothing more is heard from it.
func (p *peer) aliveAt(t time.Time) bool { return p.detector.deadAt.After(t) }

// active reports whether the peer advertises that it is active, and is not yielding.
func (p *peer) active() bool { return p.Group.Priority > 0 && p.Group.State == Active }

// claiming reports whether the peer advertises that it is claiming the VIP, and so is about to become active.
func (p *peer) claiming() bool {
	return p.Group.Priority > 0 && p.standsBy() && p.Group.Claiming
}

// standsBy reports whether the peer is in a state from which it may claim: it is a backup, or is draining connections
// while another node has the VIP.
func (p *peer) standsBy() bool {
	return p.Group.State == Backup || p.Group.State == Draining && p.Group.Standby
}

// givesUp reports whether p is in the middle of releasing or handing over the VIP. That lasts until p advertises
// priority 0 (released) or Standby (a successor is active).
func (p *peer) givesUp() bool {
	return p.Group.Priority > 0 && p.Group.State == Draining && !p.Group.Standby
}

// holds reports whether p counts as the holder of the VIP: it is active, claiming, or still giving the VIP up. Other
// nodes do not claim while a holder is alive.
func (p *peer) holds() bool {
	return p.active() || p.claiming() || p.givesUp()
}

// mayHold reports whether the VIP may be configured on p's host, even if only for a drain.
func (p *peer) mayHold() bool {
	claims := p.Group.State == Backup && p.Group.Claiming
	return p.Group.State == Active || p.Group.State == Draining || claims
}

// willing reports whether the peer is ready to take over, leaving its fitness aside.
func (p *peer) willing() bool { return p.Group.Priority > 0 && p.standsBy() && !p.Group.Claiming }

// candidate reports whether the peer could take the VIP over.
func (p *peer) candidate() bool { return p.willing() && p.Group.Fitness > 0 }

// unmeasured reports whether p is willing to take over but advertises fitness 0. A newly started node does so until it
// has measured its fitness (rule E10).
func (p *peer) unmeasured() bool { return p.willing() && p.Group.Fitness == 0 }

// peers are the other nodes that were heard, sorted by name, at most MaxPeers.
type peers []*peer

// index returns the position of node in ps, or the position at which to insert it.
func (ps peers) index(node string) (i int, known bool) {
	return slices.BinarySearchFunc(ps, node, func(p *peer, node string) int { return strings.Compare(p.Node, node) })
}

// find returns the peer with this name, or nil.
func (ps peers) find(node string) *peer {
	if i, known := ps.index(node); known {
		return ps[i]
	}
	return nil
}

// findOrAdd returns the peer with this name, and adds it if necessary. If the list is full, dead peers are evicted
// first. The result is nil if the list is still full.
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

// forget removes a peer that the membership protocol has lost, but only if its dead interval has expired too: adverts
// are better evidence than gossip.
func (ps *peers) forget(node string, now time.Time) {
	if i, known := ps.index(node); known && !(*ps)[i].aliveAt(now) {
		*ps = slices.Delete(*ps, i, i+1)
	}
}

// active returns the live peer that is active, or nil. In a split brain, it returns the one with the highest (epoch,
// rank).
func (ps peers) active(now time.Time) *peer {
	var best *peer
	for _, p := range ps {
		if !p.active() || !p.aliveAt(now) {
			continue
		}
		if best == nil || p.claimRank().compare(best.claimRank()) > 0 {
			best = p
		}
	}
	return best
}

// otherActive reports whether any live peer other than the named one is active.
func (ps peers) otherActive(node string, now time.Time) bool {
	return slices.ContainsFunc(ps, func(p *peer) bool { return p.Node != node && p.active() && p.aliveAt(now) })
}

// othersHold reports whether any peer other than p held the VIP according to its last advert, however old that is.
func (ps peers) othersHold(p *peer) bool {
	return slices.ContainsFunc(ps, func(o *peer) bool { return o != p && o.holds() })
}

// successor returns the best candidate that was heard recently, or nil.
func (ps peers) successor(now time.Time) *peer {
	var best *peer
	for _, p := range ps {
		if !p.candidate() || !p.aliveAt(now) {
			continue
		}
		if best == nil || p.rank().compare(best.rank()) > 0 {
			best = p
		}
	}
	return best
}
