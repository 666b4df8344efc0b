package handover

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Defaults and bounds of Config.
const (
	DefaultDrain    = 5 * time.Minute
	MaxDrain        = 24 * time.Hour
	DefaultMaxFlows = 1 << 20

	maxVIPs       = 64
	maxMACs       = 16
	timeoutMargin = time.Minute // a table remembers flows for this much longer than the drain may take
)

// Errors to branch on.
var (
	// ErrClosed says that the Table was closed.
	ErrClosed = errors.New("closed")
	// ErrUnsupported says that this kernel cannot forward at an interface's ingress.
	ErrUnsupported = errors.New("this kernel cannot forward in nftables' netdev family " +
		"(CONFIG_NF_TABLES_NETDEV, CONFIG_NFT_FWD_NETDEV, CONFIG_INET_DIAG)")
	// ErrTooMany says that a limit was reached.
	ErrTooMany = errors.New("too many connections")
)

// Config says what a Table forwards, and to which node.
type Config struct {
	// Group names the VIPs' group in the table's name. Any text is allowed, even none.
	Group string
	// Device is the interface by which packets for the VIPs come in and leave.
	Device string
	// VIPs are the addresses whose packets are forwarded: 1 to 64, IPv4 or IPv6.
	VIPs []netip.Addr
	// Peers are the peer's own addresses on Device's segment. For each address family of the VIPs, the first
	// one counts.
	Peers []netip.Addr
	// PeerMACs are all hardware addresses that the peer sends from, 1 to 16. Frames from them are never
	// forwarded, so that no packet can go round for ever.
	PeerMACs []net.HardwareAddr
	// Drain is how long the peer may take to end its connections; 0: 5 minutes, at most a day. The table
	// remembers its own node's connections for a minute longer. It does not close by itself: call Close.
	Drain time.Duration
	// MaxFlows bounds the connections of this node that the table knows, for each address family; 0: 2^20.
	// Further connections go to the peer, which still serves.
	MaxFlows int
	// ListTracked says that clients have been sending to this node, so that the connections which its host translates to or
	// from the VIPs are its own. On a backup, such entries are left over or are copies.
	ListTracked bool
	// NATPorts are the TCP ports of package nat. Their packets stay anyway, so the table need not note their connections.
	NATPorts []uint16
	// Spread is for a peer that takes new connections, too; nil: this node takes them all.
	Spread *Spread
	// HTTP3 makes the table forward HTTP/3, too; nil: it forwards no datagrams.
	HTTP3 *HTTP3
}

// HTTP3 says which datagrams for the VIPs are HTTP/3. The table needs no set of flows for them, since each
// packet names its connection: the connection ids of a node begin with 4 bytes that only this node uses. So a
// client's address may change.
type HTTP3 struct {
	Ports []uint16 // at most 16
	Node  [4]byte  // this node's
}

const maxHTTP3Ports = 16

func (h *HTTP3) check() error {
	if h != nil && len(h.Ports) > maxHTTP3Ports {
		return fmt.Errorf("handover: HTTP/3 on %d ports; at most %d are allowed", len(h.Ports), maxHTTP3Ports)
	}
	return nil
}

// Spread says which new connections go to the peer, and that the peer may send some here.
type Spread struct {
	Ports []uint16 // only connections to these are shared; at most 512, fixed while the table exists
	Slots []uint32 // of package slots: their clients belong to the peer; none: this node takes all
	// Peers are all other balancers, including the peer, if more than two carry the VIPs. Slots is not used
	// then.
	Peers []SpreadPeer
	Pins  []Pin
}

// SpreadPeer is one of several other balancers.
type SpreadPeer struct {
	Addrs []netip.Addr // its own addresses, as in Config.Peers
	Slots []uint32     // their clients belong to it
}

// Pin is a connection that is not, or no longer, at the balancer that owns its client's slot.
type Pin struct {
	Flow Flow
	Peer int // the balancer that has it, as an index of Fellows
}

const (
	maxPorts       = 512
	maxSpreadPeers = 16
	// MaxPins bounds the pinned connections, for each address family.
	MaxPins = 16 << 10
)

// normalized returns the config with its defaults, and with all addresses in the same form, so that they can be
// compared.
func (c Config) normalized() (Config, error) {
	c.VIPs, c.Peers = unmapped(c.VIPs), unmapped(c.Peers)
	if c.Drain == 0 {
		c.Drain = DefaultDrain
	}
	if c.MaxFlows == 0 {
		c.MaxFlows = DefaultMaxFlows
	}
	switch {
	case c.Device == "":
		return c, errors.New("handover: no device")
	case len(c.VIPs) == 0 || len(c.VIPs) > maxVIPs:
		return c, fmt.Errorf("handover: %d VIPs; 1 to %d are allowed", len(c.VIPs), maxVIPs)
	case len(c.PeerMACs) == 0 || len(c.PeerMACs) > maxMACs:
		return c, fmt.Errorf("handover: %d hardware addresses of the peer; 1 to %d are allowed", len(c.PeerMACs), maxMACs)
	case c.Drain < time.Second || c.Drain > MaxDrain:
		return c, fmt.Errorf("handover: a drain of %v; 1 s to %v are allowed", c.Drain, MaxDrain)
	case c.MaxFlows < 1 || c.MaxFlows > 1<<24:
		return c, fmt.Errorf("handover: at most %d flows; 1 to 2^24 are allowed", c.MaxFlows)
	}
	if c.Spread != nil && len(c.Spread.Ports) > maxPorts {
		return c, fmt.Errorf("handover: spread connections to %d ports; %d are allowed", len(c.Spread.Ports), maxPorts)
	}
	if err := c.HTTP3.check(); err != nil {
		return c, err
	}
	if c.Spread != nil && len(c.Spread.Peers) > maxSpreadPeers {
		return c, fmt.Errorf("handover: %d other balancers; at most %d can share", len(c.Spread.Peers), maxSpreadPeers)
	}
	for _, mac := range c.PeerMACs {
		if len(mac) != 6 {
			return c, fmt.Errorf("handover: the peer's hardware address %v is not Ethernet's", mac)
		}
	}
	for _, vip := range c.VIPs {
		peer, ok := c.peerOf(vip)
		switch {
		case !vip.IsValid():
			return c, errors.New("handover: an invalid VIP")
		case !ok:
			return c, fmt.Errorf("handover: the peer has no address of the family of %v", vip)
		case slices.Contains(c.VIPs, peer):
			return c, fmt.Errorf("handover: the peer's own address %v is a VIP: packets would come back", peer)
		}
	}
	return c, nil
}

// peerOf returns the peer's address of the VIP's family.
func (c Config) peerOf(vip netip.Addr) (netip.Addr, bool) {
	i := slices.IndexFunc(c.Peers, func(p netip.Addr) bool { return p.IsValid() && p.Is4() == vip.Is4() })
	if i < 0 {
		return netip.Addr{}, false
	}
	return c.Peers[i], true
}

func unmapped(addrs []netip.Addr) []netip.Addr {
	out := make([]netip.Addr, len(addrs))
	for i, a := range addrs {
		out[i] = a.Unmap().WithZone("")
	}
	return out
}

// Flow is a TCP connection of a client to a VIP, with the addresses that its packets carry.
type Flow struct {
	Client netip.AddrPort // without a zone
	Server netip.AddrPort // the VIP and its port
}

// Stats is what a Table has done.
type Stats struct {
	Owned     bool   // no other process can change or remove the table while this one lives
	Seeded    int    // this node's own connections when the table was opened
	Forwarded uint64 // packets forwarded to the peer; segments that were merged on arrival count once
	Assigned  uint64 // new connections of clients that belong to the peer
	Errors    uint64 // ICMP messages about the peer's connections, forwarded to it
	Fragments uint64 // later fragments of TCP segments, which name no connection and stayed here
}
