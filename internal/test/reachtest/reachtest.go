// Package reachtest has hosts for package reach whose firewall is a function.
package reachtest

import (
	"context"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reach"
)

// StatePort is the port of the keepers.
const StatePort = 7947

// Packet is what a firewall judges.
type Packet struct {
	From  netip.Addr
	To    netip.AddrPort
	Local bool // the host has the address To
}

// Host is a [reach.OwnHost] on which a proxy serves every port.
type Host struct {
	Addr     netip.Prefix
	HasVIP   bool
	Firewall func(Packet) (accept bool) // nil: there is none
	Deaf     bool                       // no probe arrives
	Probes   []reach.Probe              // all that have arrived
	Drops    int                        // of these

	reach.History
	traffic *reach.Traffic // nil: it is not counted
}

func (h *Host) accepts(p Packet) bool { return h.Firewall == nil || h.Firewall(p) }

// Connect reports whether a real client gets through to a VIP that this host has.
func (h *Host) Connect(from netip.Addr, to status.Port) bool {
	ok := h.accepts(Packet{from, to.Addr, true})
	if h.traffic != nil {
		n := h.traffic.Ports[to]
		if ok {
			n.Passed, n.Client = n.Passed+1, from
		} else {
			n.Dropped, h.traffic.Dropped = n.Dropped+1, h.traffic.Dropped+1
		}
		h.traffic.Ports[to] = n
	}
	return ok
}

// Flood counts dropped packets for a port that is no frontend.
func (h *Host) Flood(packets int) {
	if h.traffic != nil {
		h.traffic.Dropped += packets
	}
}

// Prepare implements [reach.Host].
func (h *Host) Prepare(_ context.Context, ports []status.Port) (all []reach.Endpoint, _ error) {
	for _, p := range ports {
		all = append(all, h.Complete(p, reach.Endpoint{Mode: reach.Proxy, Own: h.Addr, HasVIP: h.HasVIP, StatePort: StatePort}))
	}
	return all, nil
}

// Send implements [reach.Host]. The receiver judges the probes in Collect.
func (*Host) Send(context.Context, []reach.Probe) error { return nil }

// Collect implements [reach.Host].
func (h *Host) Collect(_ context.Context, probes []reach.Probe) ([]reach.Outcome, error) {
	outcomes := make([]reach.Outcome, len(probes))
	if h.Deaf {
		return outcomes, nil
	}
	h.Probes = append(h.Probes, probes...)
	for i, p := range probes {
		local := p.To.Addr() == h.Addr.Addr() || h.HasVIP && p.To.Addr() == p.Port.Addr.Addr()
		if outcomes[i] = reach.Passed; !h.accepts(Packet{p.From.Addr(), p.To, local}) {
			outcomes[i], h.Drops = reach.Dropped, h.Drops+1
		}
		h.Note(p, outcomes[i], h.HasVIP)
	}
	return outcomes, nil
}

// InUse implements [reach.OwnHost].
func (h *Host) InUse() map[netip.Addr]bool { return map[netip.Addr]bool{h.Addr.Addr(): true} }

// Meter implements [reach.OwnHost].
func (h *Host) Meter(on bool) *reach.Traffic {
	counted := h.traffic
	if h.traffic = nil; on {
		h.traffic = &reach.Traffic{Ports: make(map[status.Port]reach.PortTraffic)}
	}
	return counted
}
