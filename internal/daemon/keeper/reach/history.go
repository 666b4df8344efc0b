package reach

import (
	"net/netip"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// History is what a host remembers of the probes that it has got. Its zero value is ready.
type History struct {
	passed map[passage]bool
	ports  map[status.Port]portHistory
}

type passage struct {
	port   status.Port
	origin status.Origin
}

// portHistory has the fields Served and OwnOnly of an [Endpoint].
type portHistory struct {
	served  netip.Addr
	ownOnly bool
}

// Note adds the outcome of a probe.
func (h *History) Note(p Probe, o Outcome, hasVIP bool) {
	if o != Passed || p.To.Port() != p.Port.Addr.Port() {
		return
	}
	if h.passed == nil || len(h.passed) > 2*len(origins)*maxPorts { // most of these ports are long gone
		h.passed, h.ports = make(map[passage]bool), make(map[status.Port]portHistory)
	}
	h.passed[passage{p.Port, p.Origin}] = true
	switch {
	case !hasVIP || p.Origin == status.FromClient || h.ports[p.Port].served.IsValid():
	case p.To == p.Port.Addr:
		h.ports[p.Port] = portHistory{served: p.From.Addr()}
	default:
		h.ports[p.Port] = portHistory{ownOnly: true}
	}
}

// HasPassed implements that method of [OwnHost].
func (h *History) HasPassed(p status.Port, o status.Origin) bool { return h.passed[passage{p, o}] }

// Complete adds what the history knows to a port's endpoint, at the beginning of a round.
func (h *History) Complete(p status.Port, e Endpoint) Endpoint {
	e.Served = h.ports[p].served
	e.OwnOnly = h.ports[p].ownOnly
	if e.Served.IsValid() {
		delete(h.ports, p)
	}
	return e
}
