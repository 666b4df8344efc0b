package ctsync

import (
	"hash/maphash"
	"maps"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

// maxEnded limits the ends that are remembered. If a peer offers one of the others, it is kept until its timeout.
const maxEnded = 1 << 17

// ended is the active's memory of the connections whose end a peer may have missed, and that it will offer as live.
type ended struct {
	seed   maphash.Seed
	first  uint64            // the stream's number at the takeover, from which the others count
	flows  map[uint64]uint64 // by the flow's hash: how far the stream had come then
	synced map[string]uint64 // by peer: how far the stream had come when it last had everything
	pruned uint64
}

// newEnded begins the memory of a node that has taken over from another one; "": from none.
func newEnded(former string, first uint64) ended {
	m := ended{seed: maphash.MakeSeed(), first: first, flows: make(map[uint64]uint64), synced: make(map[string]uint64)}
	if former != "" {
		m.synced[former] = 0
	}
	return m
}

// note takes in a change that is sent after this number of the stream. An established connection that is merely
// forgotten here may be busy at another active.
func (m *ended) note(c conntrack.Event, number uint64) {
	switch key := maphash.Comparable(m.seed, c.Flow); {
	case !ends(c):
		delete(m.flows, key)
	case c.Gone && !c.UDP && c.State <= conntrack.Established:
	case len(m.synced) > 0 && len(m.flows) < maxEnded:
		m.flows[key] = number - m.first
	}
}

// acknowledged takes in that a peer has everything up to this number.
func (m *ended) acknowledged(peer string, number uint64) {
	if _, known := m.synced[peer]; known || len(m.synced) < maxPeers {
		m.synced[peer] = number - m.first
	}
}

// missedBy says whether a connection has ended since a peer last had everything.
func (m *ended) missedBy(peer string, f conntrack.Flow) bool {
	position, has := m.flows[maphash.Comparable(m.seed, f)]
	return has && position >= m.synced[peer]
}

// prune forgets the ends that all peers know of.
func (m *ended) prune() {
	known := uint64(reach)
	for _, position := range m.synced {
		known = min(known, position)
	}
	if known != m.pruned {
		m.pruned = known
		maps.DeleteFunc(m.flows, func(_, position uint64) bool { return position < known })
	}
}
