package election

import (
	"cmp"
	"net/netip"
	"time"
)

// This file says which node should be active. Which ones are alive is up to their detectors.

// rankAt returns how many candidates alive at t are better than this node; the one with 0 claims first. If the former
// active was out of its clients' reach, hearing comes before rank, since the next active might have the same problem
// (E6, usefulness).
func (m *Machine) rankAt(t time.Time) int {
	n, own := 0, m.rank()
	for _, p := range m.peers {
		competes := p.candidate() || m.unknown && p.unmeasured()
		switch {
		case !competes || !p.aliveAt(t):
		case m.ending(): // it claims only if no other node can
			n++
		case m.vacancy.useless && m.segment.hearing.beats(p.Group.Hearing):
		case p.rank().compare(own) > 0, m.vacancy.useless && p.Group.Hearing.beats(m.segment.hearing):
			n++
		}
	}
	return n
}

// rank orders the nodes that could hold a VIP (E9, rank). The same order decides which node claims first, which of
// two actives with one epoch stays, and which peer is worth a preemption.
type rank struct {
	grade    int   // lower for a last resort
	drains   bool  // it was the last active, and still has connections
	bucket   uint8 // of fitness
	priority uint8
	addr     netip.Addr
	node     string
	boot     uint64
}

// compare is positive if a is the better candidate. No two nodes are equal: the address decides (RFC 9568, 6.4.3),
// and name and boot if two nodes share an address by mistake.
func (a rank) compare(b rank) int {
	return cmp.Or(
		cmp.Compare(a.grade, b.grade),
		compareBool(a.drains, b.drains),
		a.compareMerit(b),
		a.addr.Unmap().Compare(b.addr.Unmap()),
		cmp.Compare(a.node, b.node),
		cmp.Compare(a.boot, b.boot),
	)
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// compareMerit ignores the tie-breakers: a voluntary move must be worth its cost, and a higher address is not.
func (a rank) compareMerit(b rank) int {
	return cmp.Or(cmp.Compare(a.grade, b.grade), cmp.Compare(a.bucket, b.bucket), cmp.Compare(a.priority, b.priority))
}

// fitnessBucket rounds the fitness (E10, fitness), so that one backend more or less does not change the order: 0 for
// 0, then 1 to 4 for each started quarter.
func fitnessBucket(fitness uint8) uint8 { return uint8((int(fitness) + 63) / 64) }

// claimRank decides when two claims meet: the higher (epoch, rank) stays (E8, epochs).
type claimRank struct {
	epoch uint64
	rank  rank
}

// compare ignores the grades: both nodes must come to the same result, also if only one of them knows last resorts.
func (a claimRank) compare(b claimRank) int {
	a.rank.grade, b.rank.grade = 0, 0
	return cmp.Or(cmp.Compare(a.epoch, b.epoch), a.rank.compare(b.rank))
}

func (m *Machine) rank() rank {
	return rank{m.grade(m.effectiveFitness()), m.standby(), fitnessBucket(m.effectiveFitness()), m.cfg.Priority, m.cfg.Addr, m.cfg.Node, m.cfg.Boot}
}

func (m *Machine) claimRank() claimRank { return claimRank{m.claim, m.rank()} }

func (p *peer) rank() rank {
	return rank{p.grade, p.Group.Standby, fitnessBucket(p.Group.Fitness), p.Group.Priority, p.Addr, p.Node, p.Boot}
}

func (p *peer) claimRank() claimRank { return claimRank{p.Group.Epoch, p.rank()} }

// grade orders the last resorts by their fitness, and puts all other nodes above them as equals (E15, last resort).
func (m *Machine) grade(fitness uint8) int { return min(max(int(fitness), 1), int(m.cfg.LastResort)+1) }

// isLastResort reports whether a node with this fitness is one (E15, last resort).
func (m *Machine) isLastResort(fitness uint8) bool { return fitness > 0 && fitness <= m.cfg.LastResort }

// outrankedBy reports whether this node is a last resort, and p is fitter.
func (m *Machine) outrankedBy(p *peer) bool {
	return m.isLastResort(m.effectiveFitness()) && p.Group.Fitness > m.effectiveFitness()
}
