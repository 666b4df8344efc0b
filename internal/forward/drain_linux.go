package forward

import "github.com/tandem-lb/tandem/election"

// drain follows the connections that this balancer's proxy has to a group's VIPs. It alone decides when they must end,
// and when they are lost:
//
//	          handover                  the VIPs are released
//	serving ───────────► draining ─────────────────────────────► stranded ──► idle
//	                        │                                       ▲     another balancer is
//	                        └──► carried ───────────────────────────┘     active: they are cut
//	                      with spread       spread has ended
//
// Each phase leads back to serving if this balancer becomes active. One that releases the VIPs without a handover
// passes through draining at once.
type drain struct {
	phase    drainPhase
	order    drainOrder
	replaced bool // another balancer has been active since this one was
}

type drainPhase uint8

const (
	idle     drainPhase = iota // there are no connections
	serving                    // this balancer is active
	draining                   // it is not, but still has the VIPs
	carried                    // it has released them, and the active forwards its share of the clients
	stranded                   // no packet reaches the connections any more, and their clients do not know
)

// drainOrder is what has become of the election's order to end the connections.
type drainOrder uint8

const (
	notOrdered drainOrder = iota
	ordered
	waived // they can go on here, so the election need not wait for them
)

// drainFacts is what a drain depends on.
type drainFacts struct {
	state     election.State
	hasVIPs   bool // they are on the interface
	successor bool // another balancer is active
	broken    bool // what that one forwards does not arrive
	routed    bool // routers send clients straight to every balancer

	spreads bool // by the configuration
	shares  bool // the table for shared connections is planned
	keeps   bool // this balancer can go on with its connections while another one is active
	mayKeep bool // that is not known yet
	leaves  bool // it should end the connections that it carries
}

// Connections says what the keeper must do about this balancer's own connections.
type Connections struct {
	Live   bool // there may be some that work
	Served bool // this balancer gets clients, as the active or from it; that cancels a CutAll which is under way
	Expire bool // those that are left when the election ends its drain are lost
	Drain  bool // the proxy must end them in good order

	// The next two are true once for each time that connections are lost. Their clients must be told to reconnect.

	CutAll         bool
	CutUnforwarded bool // those that no table forwards: to VIPs on other interfaces, and of this host's own clients
}

// begin and cancel take in the election's orders.
func (d *drain) begin()  { d.order = ordered }
func (d *drain) cancel() { d.order = notOrdered }

// needsNoWait reports whether the election still waits for connections that can go on here.
func (d *drain) needsNoWait() bool { return d.order == waived && d.phase == draining }

// advance takes in the present facts.
func (d *drain) advance(f drainFacts) Connections {
	if d.order == ordered && f.keeps {
		d.order = waived
	}
	d.phase = d.nextPhase(f)
	c := Connections{
		Live:           d.phase == serving || d.phase == draining || f.shares,
		Served:         d.phase == serving || d.phase == carried,
		Expire:         d.phase == draining && !f.spreads && !f.shares,
		Drain:          d.order == ordered && !f.mayKeep || f.leaves,
		CutAll:         d.phase == stranded && f.successor && !f.hasVIPs, // the successor's kernel sends the resets
		CutUnforwarded: f.successor && !d.replaced,
	}
	if c.CutAll {
		d.phase = idle
	}
	d.replaced = f.successor || d.replaced && d.phase != serving
	return c
}

func (d *drain) nextPhase(f drainFacts) drainPhase {
	switch {
	case f.state == election.Active:
		return serving
	case f.state == election.Draining:
		return draining
	case d.phase == carried && (f.shares || f.spreads): // a table or a self-test may fail for a moment
		return carried
	case f.shares && f.successor && (f.routed || !f.broken):
		return carried
	case d.phase == idle:
		return idle
	}
	return stranded
}
