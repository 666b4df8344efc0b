package status

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Reachability is the result of the probes that the balancers of a group send each other in place of clients.
type Reachability struct {
	At    time.Time `json:"at,omitzero"`
	Why   string    `json:"why,omitempty"` // why there is no result, as a clause
	Nodes []Reach   `json:"nodes,omitempty"`
}

// Port is a port of a VIP.
type Port struct {
	Addr netip.AddrPort `json:"addr"`
	UDP  bool           `json:"udp,omitempty"`
}

// Protocol returns "TCP" or "UDP".
func (p Port) Protocol() string {
	if p.UDP {
		return "UDP"
	}
	return "TCP"
}

func (p Port) String() string { return p.Protocol() + " " + p.Addr.String() }

// Reach counts the ports of one balancer by the result of their probes.
type Reach struct {
	Node     string `json:"node"`
	Open     int    `json:"open"`
	Blocked  int    `json:"blocked"`  // their probes pass at another balancer
	Suspect  int    `json:"suspect"`  // the same, but only for some seconds so far
	Closed   int    `json:"closed"`   // their probes pass nowhere
	Untested int    `json:"untested"` // there is no result

	// Restricted are those of the blocked ports that are open to some sources, and not known to drop a real client.
	Restricted int `json:"restricted,omitempty"`

	AtOwnAddress int    `json:"at_own_address,omitempty"` // open ports that could only be tried at the host's own address
	WhyUntested  string `json:"why_untested,omitempty"`   // as a clause

	Drops       []Drop `json:"drops,omitempty"`        // the first blocked ports, or else the first suspect ones
	ClosedPorts []Port `json:"closed_ports,omitempty"` // the first ones
	Stays       string `json:"stays,omitempty"`        // why an active with blocked ports keeps the VIPs, as a clause
}

// Drop is a probe that one balancer drops, and another one lets pass.
type Drop struct {
	Port       Port       `json:"port"`
	From       Origin     `json:"from"`
	Source     netip.Addr `json:"source"`
	PassesAt   string     `json:"passes_at"`
	Mode       string     `json:"mode"`                // proxy, nat or forward
	Always     bool       `json:"always,omitzero"`     // the active balancer drops it, and is not known to have ever passed it
	Restricted bool       `json:"restricted,omitzero"` // see Reach.Restricted
	// AtOwnAddress says that the spare could be tried only there, so a rule for the VIP alone would be missed.
	AtOwnAddress bool `json:"at_own_address,omitzero"`
}

// Origin says which clients a probe stands for.
type Origin string

// The origins, in the order in which they are tried.
const (
	FromOutside Origin = "outside" // an address beyond the VIP's subnet
	FromSubnet  Origin = "subnet"  // an address within it
	FromClient  Origin = "client"  // that of a client whom the active balancer has served
)

// Of returns the result of one balancer. r may be nil.
func (r *Reachability) Of(node string) Reach {
	switch {
	case r == nil:
		return Reach{Node: node, WhyUntested: NoProbesYet}
	case r.Why != "":
		return Reach{Node: node, WhyUntested: r.Why}
	}
	if i := slices.IndexFunc(r.Nodes, func(n Reach) bool { return n.Node == node }); i >= 0 {
		return r.Nodes[i]
	}
	return Reach{Node: node, WhyUntested: NoProbesYet}
}

// NoProbesYet is a reason for an untested port.
const NoProbesYet = "the first probes are still to come"

// Dropping describes Drops, to follow the name of a host: "drops packets for TCP 10.0.0.1:80, which pass at lb1". It
// returns "" if there are none.
func (r Reach) Dropping() string {
	if len(r.Drops) == 0 {
		return ""
	}
	const named = 2 // a reason must fit into a message of the election
	first := r.Drops[0]
	var ports []string
	for _, d := range r.Drops[:min(len(r.Drops), named)] {
		ports = append(ports, d.Port.String())
	}
	if more := r.Blocked + r.Suspect - len(ports); more > 0 {
		ports = append(ports, fmt.Sprint(more, " more"))
	}
	whose := "packets"
	if first.From == FromClient {
		whose = "the packets of the client " + first.Source.String()
	} else if first.Restricted {
		whose = "packets from some sources"
	}
	return fmt.Sprintf("drops %s for %s, which pass at %s", whose, strings.Join(ports, " and "), first.PassesAt)
}

// Summary describes all ports in one line; "" if there are none.
func (r Reach) Summary() string {
	var parts []string
	add := func(applies bool, format string, args ...any) {
		if applies {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	var closed []string
	for _, p := range r.ClosedPorts {
		closed = append(closed, p.String())
	}
	if r.Closed > len(closed) {
		closed = append(closed, "…")
	}
	add(r.Open > 0 && r.AtOwnAddress == 0, "%d open", r.Open)
	add(r.AtOwnAddress > 0, "%d open (%d tried at its own address, since its host drops probes for a VIP that it does not have)", r.Open, r.AtOwnAddress)
	add(r.Blocked > 0, "%d blocked (it %s)", r.Blocked, r.Dropping())
	add(r.Blocked == 0 && r.Suspect > 0, "%d being tried again (it %s)", r.Suspect, r.Dropping())
	add(r.Closed > 0, "%d closed to the probes on each balancer (%s)", r.Closed, strings.Join(closed, ", "))
	add(r.Untested > 0, "%d not tested (%s)", r.Untested, r.WhyUntested)
	add(r.Untested == 0 && r.WhyUntested != "", "not tested (%s)", r.WhyUntested)
	return strings.Join(parts, "; ")
}

// ForeignListener is another program's socket that gets clients of a frontend.
type ForeignListener struct {
	Port    Port   `json:"port"`           // with the address to which it is bound
	Program string `json:"program"`        // as well as it is known: a unit of systemd, or a guess
	Inode   uint32 `json:"inode"`          // of the socket
	Unit    string `json:"unit,omitempty"` // the service of systemd that has opened it
	OnVIP   bool   `json:"on_vip"`         // it also gets clients of a VIP, and not only those of the host's own addresses
}
