package forward

import (
	"errors"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

// Config is the part of the configuration that concerns forwarding. A reload may change it.
type Config struct {
	Node      string
	Spread    bool // the active gives clients to the others
	ECMP      bool // every balancer announces the VIPs to routers
	Weight    int
	Ports     []uint16 // of the frontends whose connections are shared
	HTTP3     *handover.HTTP3
	DrainTime time.Duration
	PauseTime time.Duration // how long a silent host keeps its connections
}

// Input is all that a [Planner] knows of its balancer.
type Input struct {
	Config
	Election election.Status
	Actions  []election.Action // of the election since the last plan, in order; those of no concern are ignored
	Device   Device
	Paths    map[string]Path // by peer

	Excluded      string // why this balancer must get no clients (package readiness)
	CannotForward string // why it can neither forward nor keep the VIPs in silence
	Stopping      bool
	Maintenance   bool // it is in maintenance, or hands over in order to go there
	HasVIPs       bool // the election's claim has put them on the interface
	CutOff        bool // it has no carrier, or hears no other host

	DampedWait time.Duration // how long a backup waits for a silent active while the network stalls; else 0

	BackendsUp  int
	Connections int
}

// Device is the interface of the VIPs. One that is deleted takes its tables with it, and comes back with another index.
type Device struct {
	Name  string
	Index int
}

// Path is the way to a peer on the VIPs' segment.
type Path struct {
	Member
	Tested bool   // a self-test has ended
	Broken string // why packets that the peer forwards do not arrive here
	Empty  bool   // the peer has said that its host has no connection to the VIPs
}

// Member is a peer that a table forwards to.
type Member struct {
	Node  string
	Boot  uint64
	Addrs []netip.Addr
	MACs  []net.HardwareAddr
}

// Plan is what the kernel should forward. Nothing that it refers to changes afterwards.
type Plan struct {
	Seq      uint64      // grows with each change
	Table    *Table      // nil: no packet goes to a peer
	Slots    slots.Table // the owners of new connections, for a shared table; nil: this balancer takes them all
	Direct   *Direct     // nil: no packet goes straight to a backend
	NAT      *nat.Plan   // nil: no address is translated
	Active   bool        // this balancer tells the others of its layer 4 flows, and closes those of failed backends
	TookOver bool        // it is active in place of another balancer
	InUse    bool        // clients send to this host, so a new table must leave it the connections that it translates
	ECMP     bool        // routers may move a peer's connections to this balancer at any moment, without a takeover
}

// Table describes the table that forwards to peers.
type Table struct {
	Serial   uint64 // a table with another one is opened in its place, and starts with the connections that are here then
	Device   Device
	Members  []Member // the first one gets all packets for which no other is known
	Shared   bool     // the members take new connections, too, and the VIPs are on the loopback interface
	Ports    []uint16
	HTTP3    *handover.HTTP3
	Lifetime time.Duration // how long it must know this balancer's own connections
}

// equal is a fast reflect.DeepEqual, for each round of a keeper. o may be nil.
func (t *Table) equal(o *Table) bool {
	switch {
	case o == nil, t.Serial != o.Serial, t.Device != o.Device, t.Shared != o.Shared, t.Lifetime != o.Lifetime:
		return false
	case t.HTTP3 != o.HTTP3 && !reflect.DeepEqual(t.HTTP3, o.HTTP3): // the pointers differ only after a reload
		return false
	}
	return slices.Equal(t.Ports, o.Ports) && slices.EqualFunc(t.Members, o.Members, Member.equal)
}

func (m Member) equal(o Member) bool {
	sameRun := m.Node == o.Node && m.Boot == o.Boot
	return sameRun && slices.Equal(m.Addrs, o.Addrs) && slices.EqualFunc(m.MACs, o.MACs, slices.Equal)
}

// target returns the first member's name, or "" if there is no table.
func (t *Table) target() string {
	if t == nil {
		return ""
	}
	return t.Members[0].Node
}

func (t *Table) shared() bool { return t != nil && t.Shared }

// several reports whether the table has more than one member.
func (t *Table) several() bool { return t != nil && len(t.Members) > 1 }

func (t *Table) names() (names []string) {
	if t != nil {
		for _, m := range t.Members {
			names = append(names, m.Node)
		}
	}
	return names
}

// Direct describes the table that forwards to backends.
type Direct struct {
	Device   Device
	Services []dsr.Service
	Backends map[uint16][]dsr.Backend // by port; a port is missing until its backends are known
}

// Result says how far a plan is in force.
type Result struct {
	Seq       uint64 // of the plan
	Target    string // the first member of the table in force; "": there is none
	TableErr  error  // why the peer table is not as planned
	HasVIPs   bool   // the VIPs are on the loopback interface
	VIPErr    error  // why they are not, if they should be
	DirectErr error  // why the table for backends, or the backends of a port, are not as planned
	NATErr    error  // why addresses are not translated as planned
}

// BackendsErr says why packets do not reach the backends of layer 4; nil if nothing is known to stop them.
func (r Result) BackendsErr() error {
	if r.DirectErr == nil && errors.Is(r.NATErr, nat.ErrNoTable) {
		return r.NATErr
	}
	return r.DirectErr
}

// Output is what a [Planner] has decided.
type Output struct {
	Plan   Plan
	Events []election.Event // for the election
	Lost   []Loss           // clients to tell to reconnect, now that their answers are no longer forwarded
	Watch  Watch            // the host to ask for signs of life; call [Planner.HostGone] when it gives none
	Report *Report          // to send to all peers; nil: none is due
	Routes Routes

	Carries bool // clients may have connections here although another balancer is active
	Connections
}

// Loss names a balancer whose connections are gone.
type Loss struct {
	Node       string
	ExceptBoot uint64 // the connections of this incarnation live; 0: none does
}

// Watch is a silent balancer's host. The zero value means none.
type Watch struct {
	Node  string
	Addr  netip.Addr
	Since time.Time
	// ResetIdle says that its idle connections need not wait, unless the host answers.
	ResetIdle bool
}
