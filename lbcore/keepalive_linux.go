package lbcore

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// drainKeepalive is a short TCP keepalive, so that clients that have vanished do not hold up a drain. It would also cut
// off a client that is briefly offline, so a connection normally has the keepalive of its listener.
var drainKeepalive = loop.Keepalive{Idle: 15, Interval: 5, Probes: 4}

// pingKeepalive is the keepalive that Proxy.PingClients sets.
var pingKeepalive = loop.Keepalive{Idle: 2, Interval: 2, Probes: loop.MaxProbes}

// keepalive returns the keepalive settings for this kind of probing. usual is the connection's normal setting.
func (k probeKind) keepalive(usual loop.Keepalive) loop.Keepalive {
	switch k {
	case drainProbes:
		return drainKeepalive
	case pings:
		return pingKeepalive
	}
	return usual
}

// adjustKeepalives updates the keepalive of every client connection. It is called when a drain begins or ends.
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

// adjustKeepalive changes the connection's keepalive while the connection drains or is probed, and restores the former
// keepalive afterwards.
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
		// The kernel keeps its count of unanswered probes. Raise the limit by that count, or our extra probes would end
		// the connection early.
		usual.Probes = min(usual.Probes+loop.UnansweredProbes(int(c.fd)), loop.MaxProbes)
	}
	// Set the keepalive only if it differs, since setting it uses up a probe.
	if wanted := kind.keepalive(usual); wanted != present {
		wanted.Set(int(c.fd))
	}
}

// probeTime is how long each kind of probing lasts.
var probeTime = [...]time.Duration{
	drainProbes: 45 * time.Second, // long enough for drainKeepalive to end a dead connection
	// Pings stop soon, because a later ping could fall into the next network outage. The client's answer could then
	// arrive after that outage at a different host, which would reset the connection as unknown.
	pings: 3 * time.Second,
}

// probing holds the local addresses whose clients one loop is probing. A loop has one for each probeKind.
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

// visitClients makes the loop call visit for each of its registered clients, starting at index from of its handler
// table. It returns without waiting. The loop visits the clients in batches, and serves requests in between.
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
