package reach

import (
	"net/netip"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// result compares the active balancer with one spare, for one port and one source.
type result uint8

const (
	untried          result = iota
	open                    // at both
	openAtOwnAddress        // at both, as far as the spare's own address shows it
	closed                  // at both
	spareDrops
	activeDrops

	// These say why there is no comparison.
	lost
	failed
	notServed
	apart
	needsVIP
	needsRoutes
	otherPaths
)

var whyUntested = map[result]string{
	untried:     status.NoProbesYet,
	lost:        "the probes do not arrive; the network may filter source addresses, or a host is overloaded",
	failed:      "a balancer could not send or receive probes",
	notServed:   "the balancers do not have the same frontends and backends",
	apart:       "the balancers have no subnet in common",
	needsVIP:    "the spare's firewall has rules that can be tried only while it has the VIP",
	needsRoutes: "the spare gets some of its routes only with the VIP",
	otherPaths:  "a backend runs on a balancer's host, so only real clients show a difference",
}

func (r result) isOpen() bool   { return r == open || r == openAtOwnAddress }
func (r result) differs() bool  { return r == spareDrops || r == activeDrops }
func (r result) compared() bool { return r != untried && r < lost }

// inconclusive reports whether the probes have arrived, but the hosts differ in a way that need not be a fault.
func (r result) inconclusive() bool { return r == needsVIP || r == needsRoutes || r == otherPaths }

// step is one probe of a trial.
type step uint8

const (
	done       step = iota
	spareVIP        // the client's packet
	spareOwn        // the same, to the host's own address
	spareDecoy      // the same, to an address that no host has
	spareState      // the active's own packet to the VIP, at the port of the keepers
	activeVIP       // as spareVIP
	activeOwn       // as spareOwn
)

func (s step) atActive() bool { return s >= activeVIP }

// trial finds one result with as few probes as it can. Each probe that a firewall drops may be a line in its log.
type trial struct {
	port          status.Port
	origin        status.Origin
	source        netip.Addr
	active, spare Endpoint

	hints hints
	// spareOnly leaves the active out if the spare passes, and trustActive in any case. They are for the address of a real
	// client, whose limits there must not be used up.
	spareOnly, trustActive bool

	outcomes map[step]Outcome
	result   result
}

// next returns the next probe. If that is done, t.result is set.
func (t *trial) next() (missing step) {
	anyLost := false
	t.result = t.judge(func(s step) bool {
		if t.trustActive && s.atActive() {
			return true
		}
		outcome, known := t.outcomes[s]
		if !known && missing == done {
			missing = s
		}
		arrived := outcome == Passed || outcome == Dropped
		anyLost = anyLost || (known && !arrived)
		return outcome == Passed
	})
	if anyLost {
		t.result = lost
		return done
	}
	return missing
}

// judge returns the result. Each call of passes asks for a probe, so the order of the calls is that of the probes.
func (t *trial) judge(passes func(step) bool) result {
	switch {
	case t.active.Mode == "" || t.spare.Mode == "":
		return notServed
	case !t.active.Own.Contains(t.spare.Own.Addr()):
		return apart
	}
	needsRoute := t.spare.Mode == NAT || !t.spare.Own.Contains(t.source)
	localBackend := t.active.HasBackend || t.spare.HasBackend
	switch r := t.compare(passes); {
	case r == spareDrops && t.spare.LacksRoutes && needsRoute:
		return needsRoutes
	case r.differs() && t.origin != status.FromClient && localBackend:
		return otherPaths
	default:
		return r
	}
}

func (t *trial) compare(passes func(step) bool) result {
	activePasses := func() bool { return t.spareOnly || passes(activeVIP) }
	switch {
	case t.hints.ownFirst && passes(spareOwn) && activePasses():
		return openAtOwnAddress
	case passes(spareVIP):
		if activePasses() {
			return open
		}
		return activeDrops
	case !t.spare.HasVIP && t.spare.Mode == Proxy:
		return t.compareWithoutVIP(passes)
	case passes(activeVIP):
		return spareDrops
	}
	return closed
}

// probe returns the packet of a step.
func (t *trial) probe(s step, sourcePort uint16) Probe {
	at, from, to := t.spare, t.source, t.port.Addr
	if s.atActive() {
		at = t.active
	}
	switch s {
	case spareOwn, activeOwn:
		to = netip.AddrPortFrom(at.Own.Addr(), to.Port())
	case spareDecoy:
		to = netip.AddrPortFrom(decoy(to.Addr()), to.Port())
	case spareState:
		from, to = t.active.Own.Addr(), netip.AddrPortFrom(to.Addr(), at.StatePort)
	}
	return Probe{Port: t.port, Origin: t.origin, From: netip.AddrPortFrom(from, sourcePort), To: to, MAC: at.MAC}
}
