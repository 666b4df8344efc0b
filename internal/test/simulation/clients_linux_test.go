package simulation

import (
	"net/netip"
	"slices"
	"time"
)

// Of each kind of connection, so many are open at most.
const maxBusy, maxSilent = 16, 6

// client is what all kinds of connection have.
type client struct {
	addr         netip.AddrPort
	side         int  // in a split, 1 is with the balancer that is cut off
	silent       bool // it stays open, and seldom sends
	excused      bool // only a balancer that was lost knew of it, and could not have copied it
	since, spoke time.Time
}

func (c *client) isSilent() bool { return c.silent }

// newClient makes some clients silent, until there are enough of those.
func (w *world) newClient(silent int) client {
	w.clients++
	addr := netip.AddrFrom4([4]byte{198, 18, 0, byte(w.clients >> 16)})
	return client{
		addr: netip.AddrPortFrom(addr, uint16(w.clients)), side: w.rng.IntN(2), silent: silent < maxSilent && w.rng.IntN(12) == 0, since: w.now, spoke: w.now,
	}
}

func silentOnes[C interface{ isSilent() bool }](all []C) (n int) {
	for _, c := range all {
		if c.isSilent() {
			n++
		}
	}
	return n
}

// surplus returns the index of the oldest busy connection if there are too many, and otherwise -1.
func surplus[C interface{ isSilent() bool }](all []C) int {
	if len(all)-silentOnes(all) <= maxBusy {
		return -1
	}
	return slices.IndexFunc(all, func(c C) bool { return !c.isSilent() })
}

func (w *world) clientsArrive() {
	if w.noNewClients {
		return
	}
	// If more than two share the clients, the documents allow the loss of connections that are younger than two seconds.
	if len(w.nodes) == 2 || !w.shares() {
		w.connect()
	}
	w.route()
	if w.direct != nil {
		w.openFlow()
	}
	if w.nat != nil {
		w.openSession()
	}
}

// excuseUncopied is called when a kernel loses its tables, or the VIP while it is cut off. It excuses the connections at layer 4 that no other kernel has,
// if they are too young for that, or if that balancer could not reach the others a moment ago.
func (w *world) excuseUncopied(lost *node) {
	troubled := !lost.awake() || lost.cut || w.now.Sub(lost.troubledAt) < 3*time.Second
	elsewhere := func(has func(*kernel) bool) bool {
		return slices.ContainsFunc(w.nodes, func(n *node) bool { return n != lost && !n.off && has(&n.kernel) })
	}
	for _, s := range w.sessions {
		if (troubled || w.now.Sub(s.since) < copyTime) && !elsewhere(func(k *kernel) bool { return k.tracker.has(s) }) {
			s.excused = true
		}
	}
	for _, f := range w.flows {
		if (troubled || w.now.Sub(f.since) < flowCopyTime) && !elsewhere(func(k *kernel) bool { return k.direct.knows(f.addr) }) {
			f.excused = true
		}
	}
}
