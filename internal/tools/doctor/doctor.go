// Package doctor examines a machine on which a balancer runs or is to run, and reports problems. Each finding says what
// is there, why it matters, and what to do.
//
// [Collect] gathers facts and decides nothing. It reads /proc and /sys, asks the network which host has the VIP,
// listens there for a moment, and tries the peers' ports. [Check] decides, and is pure, so tests can try every finding
// with made-up facts. What a running balancer reports is judged by package diagnose.
//
// Nothing on the machine or the network is changed, but the kernel may load the modules of nftables that the balancer needs.
// The only packets sent are ARP probes (RFC 5227, 2.1.1), which claim
// nothing, pings, attempts to reach the peers' ports, and connections to backends that may be MySQL servers.
package doctor

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
)

// Facts describes a machine, its network, and a balancer that may run on it. If a fact could not be found out, its
// field is zero, and Unknown names it.
type Facts struct {
	Wanted     Wanted
	Running    *Running // nil: no balancer answers on this host
	Caps       uint64   // effective capabilities of this process, as a mask
	Interfaces []Interface
	Ruled      []netip.Prefix          // source addresses with routes of their own (ip rule)
	ARP        map[netip.Addr][]string // MACs that answered for each VIP
	Neighbours map[netip.Addr]string   // MACs of neighbours in the kernel's table
	VRRP       []VRRP                  // adverts heard from other routers
	Listeners  []Listener              // programs that use a port which the balancer needs
	Peers      []PeerPort
	Paths      []PeerPath // to IPv4 peers
	MySQL      []MySQLServer
	OpenFiles  uint64    // limit of open files, of the proxy or of this process
	CPUs       float64   // the cgroup's quota; 0: none
	Throttled  uint64    // periods in which the quota was used up
	Synced     *bool     // the kernel's clock is synchronised; nil: unknown
	Kernel     [2]int    // major and minor
	NFTables   bool      // the kernel speaks nftables
	Lacks      []Feature // that it has refused
	NoRing     string    // what refuses io_uring to the proxy; empty: nothing
	Managers   []string
	Unknown    []string // what could not be examined, and why

	SavedRulesets []string // files of the firewall that have tables of Tandem
}

// Wanted is what the configuration needs from the machine.
type Wanted struct {
	Node       string // the balancer's name
	Misnamed   string // the [node.NAME] table that was probably meant for this balancer; empty: none
	VIPs       []netip.Addr
	Interface  string           // from the configuration; empty: found automatically
	Following  []netip.Addr     // VIPs that are held on another interface if they lie only in its subnet
	Peers      []netip.Addr     // seeds, without this node's own addresses
	NoAddress  []string         // seeds whose names have no address
	GossipPort uint16           // TCP and UDP
	AdvertPort uint16           // TCP and UDP
	StatusPort uint16           // TCP; 0: none
	Frontends  []netip.AddrPort // an invalid address means all addresses
	BareChecks []BareCheck
	Routers    []Router // in which the balancers are the partner of a keepalived
	Hook       bool     // a program moves the VIPs
	Voters     bool     // the policy is "safety"
	Forward    bool     // a frontend has mode "forward"
	NAT        bool     // one has mode "nat"

	Unwritten string // the default file, if neither it nor anything else configures a balancer
}

// Router is a [[vrrp]] of the configuration.
type Router struct {
	ID, Version int
	Addrs       []netip.Addr // that its adverts list
	VIPs        []netip.Addr // of its group
}

// Interface is one network interface of the machine.
type Interface struct {
	Name     string
	MAC      string
	Up       bool
	Carrier  bool
	MTU      int
	Addrs    []netip.Prefix
	RPFilter int // the stricter of the values for all and for this interface
	ProxyARP bool
	Default  bool // the default route uses this interface
}

// VRRP is an advert of another router.
type VRRP struct {
	Interface string       `json:"interface"`
	From      netip.Addr   `json:"from"`
	Version   int          `json:"version"`
	VRID      int          `json:"vrid"`
	Priority  int          `json:"priority"`
	Addrs     []netip.Addr `json:"addrs"`
}

// Listener is a socket that uses a port on this machine.
type Listener struct {
	Network string // tcp or udp
	Addr    netip.AddrPort
	Process string // name and ID of its process; empty: not known
	Inode   uint64
}

// Results of an attempt to connect to a peer's port.
const (
	PortOpen    = "open"
	PortRefused = "refused" // the host is there, but no program listens
	PortSilent  = "silent"  // no answer: a firewall, or no such host
)

// PeerPort is the result for one port of a peer.
type PeerPort struct {
	Peer   netip.Addr
	Port   uint16
	State  string
	Offset *time.Duration // of the peer's clock, to a second, if its status page showed it
	Page   bool           // its status page is that of a balancer
}

// PeerPath says which packets get through to a peer and back.
type PeerPath struct {
	Peer netip.Addr
	Want int    // bytes of the largest packet that this host sends there
	MTU  int    // bytes of the largest packet that came back unfragmented; 0: not known, since pings are not answered
	UDP  string // result for the advert port: PortRefused if no program listens; PortSilent says little
}

// Finding is one result.
type Finding = diagnose.Finding

// Severity of a finding.
const (
	Good    = diagnose.Good
	Note    = diagnose.Note
	Warning = diagnose.Warning
	Error   = diagnose.Error
)

// levels, the worst first.
var levels = []string{Error, Warning, Note, Good}

// Check examines all facts. The worst findings come first. Equal facts give the same order.
func Check(f Facts) []Finding {
	var all []Finding
	for _, check := range checks {
		all = append(all, check(f)...)
	}
	for _, u := range f.Unknown {
		all = append(all, Finding{ID: "not-looked-at", Level: Note, What: u, Fix: "run doctor as root"})
	}
	slices.SortStableFunc(all, func(a, b Finding) int {
		return cmp.Compare(slices.Index(levels, a.Level), slices.Index(levels, b.Level))
	})
	return all
}

// Worst returns the level of the worst finding.
func Worst(all []Finding) string {
	worst := Good
	for _, f := range all {
		if slices.Index(levels, f.Level) < slices.Index(levels, worst) {
			worst = f.Level
		}
	}
	return worst
}
