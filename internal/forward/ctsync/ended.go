package ctsync

import (
	"hash/maphash"
	"maps"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

const (
	// maxEnded limits the ends that are remembered. If a peer offers one of the others, it is kept until its timeout.
	maxEnded = 1 << 17
	// inFlight is how much later than this node a peer that is in step may learn of an end.
	inFlight = silence
)

// ended is a node's memory of the connections whose end a peer may have missed, and which that peer will offer as live.
// Followers keep it, too, since any of them may be the active when the peer returns.
type ended struct {
	seed     maphash.Seed
	flows    map[uint64]int64     // by the flow's hash: when, in milliseconds since epoch
	synced   map[string]time.Time // by peer: when it was last in step
	epoch    time.Time
	prunedAt time.Time
}

func newEnded() ended {
	return ended{seed: maphash.MakeSeed(), flows: make(map[uint64]int64), synced: make(map[string]time.Time)}
}

// note takes in a change. An established connection that one active has merely forgotten may be busy at another.
func (m *ended) note(now time.Time, c conntrack.Event) {
	switch key := maphash.Comparable(m.seed, c.Flow); {
	case !ends(c):
		delete(m.flows, key)
	case c.Gone && !c.UDP && c.State <= conntrack.Established:
	case len(m.synced) > 0 && len(m.flows) < maxEnded:
		m.flows[key] = now.Sub(m.epoch).Milliseconds()
	}
}

// inStep takes in that a peer knows what this node knows.
func (m *ended) inStep(now time.Time, peer string) {
	if m.epoch.IsZero() {
		m.epoch = now
	}
	if _, known := m.synced[peer]; known || len(m.synced) < maxPeers {
		m.synced[peer] = now
	}
}

// knownUpTo returns the time, as in flows, before which a peer that was in step at synced knows of all ends.
func (m *ended) knownUpTo(synced time.Time) int64 {
	return synced.Add(-inFlight).Sub(m.epoch).Milliseconds()
}

// missedBy says whether a connection has ended since a peer was last in step.
func (m *ended) missedBy(peer string, f conntrack.Flow) bool {
	at, has := m.flows[maphash.Comparable(m.seed, f)]
	return has && at >= m.knownUpTo(m.synced[peer])
}

// prune forgets the ends that all peers know of, and the peers that have been away for so long that their copies have
// expired.
func (m *ended) prune(now time.Time, services []Service) {
	if now.Sub(m.prunedAt) < inFlight {
		return
	}
	var lifetime time.Duration
	for _, s := range services {
		lifetime = max(lifetime, s.TCP+margin, s.UDP+margin)
	}
	maps.DeleteFunc(m.synced, func(_ string, at time.Time) bool { return now.Sub(at) > lifetime })
	oldest := now
	for _, at := range m.synced {
		if at.Before(oldest) {
			oldest = at
		}
	}
	if m.prunedAt = now; now.Sub(oldest) < time.Minute { // otherwise that was done when the peer left
		known := m.knownUpTo(oldest)
		maps.DeleteFunc(m.flows, func(_ uint64, at int64) bool { return at < known })
	}
}
