package lbcore

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// drainKeepalive lets a drain end soon after its clients have left without a word. At other times a connection has the
// keepalive of its listener, since this one would cut a client that is briefly offline.
var drainKeepalive = loop.Keepalive{Idle: 15, Interval: 5, Probes: 4}

// pingKeepalive is that of Proxy.PingClients.
var pingKeepalive = loop.Keepalive{Idle: 2, Interval: 2, Probes: loop.MaxProbes}

// keepalive returns the settings of a connection that would otherwise have the usual ones.
func (k probeKind) keepalive(usual loop.Keepalive) loop.Keepalive {
	switch k {
	case drainProbes:
		return drainKeepalive
	case pings:
		return pingKeepalive
	}
	return usual
}

// adjustKeepalives follows the beginning or the end of a drain.
func (e *engine) adjustKeepalives() {
	for _, w := range e.workers {
		w.visitClients(0, (*client).adjustKeepalive)
	}
}

// probeKind returns how the client is to be probed now.
func (c *client) probeKind() probeKind {
	switch {
	case c.via.h3 != nil:
	case c.draining(), c.w.probing[drainProbes].has(c):
		return drainProbes
	case c.w.probing[pings].has(c):
		return pings
	}
	return usualProbes
}

// adjustKeepalive changes the connection's keepalive while it drains or is probed, and gives it its former one afterwards.
func (c *client) adjustKeepalive() {
	kind := c.probeKind()
	usual, changed := c.w.usualKeepalives[c]
	if kind == usualProbes && !changed {
		return
	}
	present := loop.KeepaliveOf(int(c.fd))
	if !changed {
		usual, c.w.usualKeepalives[c] = present, present
	}
	if kind == usualProbes {
		delete(c.w.usualKeepalives, c)
		usual.Probes = min(usual.Probes+loop.UnansweredProbes(int(c.fd)), loop.MaxProbes) // the kernel goes on counting them
	}
	if wanted := kind.keepalive(usual); wanted != present { // setting it again would use up a probe
		wanted.Set(int(c.fd))
	}
}

// probeTime is how long each kind is in force.
var probeTime = [...]time.Duration{
	drainProbes: 45 * time.Second, // enough to end a dead connection
	// A later ping could meet another outage, at whose end the client's answer goes to a host that resets it.
	pings: 3 * time.Second,
}

// probing has the local addresses whose clients one loop probes in one way.
type probing struct {
	w     *worker
	addrs map[netip.Addr]bool
	timer loop.Timer
}

func (p *probing) has(c *client) bool {
	return p.addrs != nil && p.addrs[loop.LocalAddr(int(c.fd)).Addr()]
}

func (e *engine) probeClients(addrs []netip.Addr, kind probeKind) {
	if len(addrs) == 0 {
		return
	}
	for _, w := range e.workers {
		w.Post(func() {
			p := &w.probing[kind]
			if p.addrs == nil {
				p.w, p.addrs = w, map[netip.Addr]bool{}
			}
			for _, a := range addrs {
				p.addrs[a] = true
			}
			w.Wheel.Set(&p.timer, p, w.Now()+probeTime[kind])
			w.visitClients(0, (*client).adjustKeepalive)
		})
	}
}

// Expired implements loop.Expirer.
func (p *probing) Expired() {
	p.addrs = nil
	p.w.visitClients(0, (*client).adjustKeepalive)
}

// visitClients makes the loop call visit for its registered clients, from a place in its table on. It does not wait. The
// loop serves requests between two batches.
func (w *worker) visitClients(from int, visit func(*client)) {
	const batch = 256
	w.Post(func() {
		more := w.EachHandler(from, batch, func(h loop.Handler) {
			if c, ok := h.(*client); ok {
				visit(c)
			}
		})
		if more {
			w.visitClients(from+batch, visit)
		}
	})
}
