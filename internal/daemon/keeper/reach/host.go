package reach

import (
	"context"
	"net"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// maxBatch is how many ports are tried in one round, and how many ports or probes a request may have.
const maxBatch = 64

// Host is the machine of a balancer. Results have the length and the order of the arguments.
type Host interface {
	// Prepare sets the trap, and says how these ports are served. No probe may go to a host before that.
	Prepare(ctx context.Context, ports []status.Port) ([]Endpoint, error)
	// Send sends probes to another host.
	Send(ctx context.Context, probes []Probe) error
	// Collect returns what has become of probes that another host has sent.
	Collect(ctx context.Context, probes []Probe) ([]Outcome, error)
}

// OwnHost is the machine of the active balancer.
type OwnHost interface {
	Host
	// HasPassed reports whether it has ever let such a probe pass.
	HasPassed(status.Port, status.Origin) bool
	// InUse returns the addresses that it knows to belong to machines on the segments of the VIPs.
	InUse() map[netip.Addr]bool
	// Meter returns the real traffic since the last call; nil if that was not counted. on says whether to count from now on.
	Meter(on bool) *Traffic
}

// Mode says where a client's packet must get to.
type Mode string

// The modes, named as in the configuration.
const (
	Proxy   Mode = "proxy"   // to a listener
	NAT     Mode = "nat"     // to a backend, after translation
	Forward Mode = "forward" // to the table that sends it on unchanged
)

// Endpoint is a port on one host. It is zero if the host does not serve that port.
type Endpoint struct {
	Mode      Mode             `json:"mode,omitempty"`
	MAC       net.HardwareAddr `json:"mac,omitempty"`
	Own       netip.Prefix     `json:"own,omitzero"`   // the host's address on the VIP's interface
	StatePort uint16           `json:"state,omitzero"` // its firewall must open this port to its peers
	HasVIP    bool             `json:"vip,omitzero"`
	// Served is the source of a probe that has passed in the last round, if this host had the VIP then.
	Served netip.Addr `json:"src,omitzero"`
	// OwnOnly says that the port was open only at its own address when this host last had the VIP.
	OwnOnly bool `json:"only,omitzero"`
	// HasBackend says that a backend of mode NAT runs on this host, so that packets meet other rules than on its peers.
	HasBackend bool `json:"be,omitzero"`
	// LacksRoutes says that the host gets some of its routes only with the VIP.
	LacksRoutes bool `json:"rt,omitzero"`
}

// Probe is one packet.
type Probe struct {
	Port   status.Port      `json:"p"` // the one under test, which decides about the protocol and the interface
	Origin status.Origin    `json:"o"`
	From   netip.AddrPort   `json:"f"`
	To     netip.AddrPort   `json:"t"`
	MAC    net.HardwareAddr `json:"m"` // of the receiver
}

// Outcome is what has become of a probe.
type Outcome uint8

// The values go over the wire.
const (
	Lost    Outcome = iota // it has not arrived, which says nothing about the host
	Passed                 // a client's packet would have been served
	Dropped                // the host has dropped it, refused it or sent it elsewhere
)

// Traffic counts the TCP SYNs and UDP datagrams of real clients.
type Traffic struct {
	Dropped int // by the host, at all its addresses and ports
	Ports   map[status.Port]PortTraffic
}

// PortTraffic is the traffic of one port.
type PortTraffic struct {
	Passed, Dropped int
	Client          netip.Addr // one whose packet has passed lately; invalid: there is none
}
