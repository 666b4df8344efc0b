package handover

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
)

// TablePrefix begins the name of every table of this package.
const TablePrefix = "tandem_fwd_"

// Table forwards the packets of a peer's connections. Its methods may be called from any goroutine.
type Table struct {
	name     string
	owned    bool
	seeded   int
	unlisted error

	families []family // of the VIPs

	mu   sync.Mutex   // protects what follows; held across system calls
	conn *nft.Conn    // nil: closed
	pins map[Flow]int // as in the kernel
}

// Open puts a table in force, in the calling thread's network namespace. When it returns, packets for the VIPs
// go to the peer, unless they belong to this node's own connections or open new ones. Open needs CAP_NET_ADMIN.
// It takes a millisecond, the 2 to 10 ms in which the kernel walks all its sockets, and 1.5 µs for each of this
// node's own connections to the VIPs. Config.ListTracked adds up to 250 ms on a host that tracks very many.
// After an error, nothing is left in force. The error is ErrUnsupported if
// the kernel cannot do it.
//
// The order matters. First the table begins to note new connections, then Open lists the older ones, and only
// then the table may forward the rest. If Open listed first, a connection that opens in between would be sent
// to the peer.
func Open(ctx context.Context, cfg Config) (*Table, error) {
	return open(ctx, cfg, kernel{nft.Open, unix.NF_NETDEV_EGRESS})
}

// steps are what Open asks the kernel for, in this order.
type steps interface {
	watch(ctx context.Context, cfg Config) (*Table, error)
	list(ctx context.Context, cfg Config) (localFlows, error)
	seed(ctx context.Context, t *Table, flows localFlows) error
	forward(t *Table, cfg Config) error
}

// localFlows are this node's connections.
type localFlows struct {
	all     []Flow
	opening []Flow // those among them whose handshake is not over

	tracked  []Flow // further ones, which this host translates
	unlisted error  // why some of those may be missing
}

func open(ctx context.Context, cfg Config, k steps) (*Table, error) {
	cfg, err := cfg.normalized()
	if err != nil {
		return nil, err
	}
	t, err := k.watch(ctx, cfg)
	if err != nil {
		return nil, err
	}
	flows, err := k.list(ctx, cfg)
	if err == nil {
		err = k.seed(ctx, t, flows)
	}
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = k.forward(t, cfg)
	}
	if err != nil {
		return nil, errors.Join(err, t.Close())
	}
	t.seeded, t.unlisted = len(flows.all), flows.unlisted
	return t, nil
}

// kernel carries out the steps in the real kernel.
type kernel struct {
	connect func() (*nft.Conn, error)
	egress  uint32 // the number of that hook
}

// watch makes a table with the rules of watchRules and outgoingRules.
func (k kernel) watch(ctx context.Context, cfg Config) (*Table, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	conn, err := k.connect()
	if err != nil {
		return nil, fmt.Errorf("handover: %w", err)
	}
	t, err := commitTable(conn, groupPrefix(cfg.Group), func(b *nft.Batch, name string, _ nft.Protection) {
		watchRules(b, name, cfg)
	})
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("handover: forward table on %s: %w", cfg.Device, err)
	}
	if err := t.watchOutgoing(cfg, k.egress); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// commitTable makes a table with a new name.
func commitTable(conn *nft.Conn, prefix string, rules func(b *nft.Batch, name string, p nft.Protection)) (*Table, error) {
	p, err := conn.Protection()
	if err != nil {
		return nil, explain(err)
	}
	name := fmt.Sprintf("%s%08x", prefix, rand.Uint32())
	var b nft.Batch
	rules(&b, name, p)
	if err := conn.CommitInParts(&b); err != nil {
		_ = conn.Remove(nft.Netdev, name) // the parts before the error; if this fails, err has the cause
		return nil, explain(err)
	}
	return &Table{name: name, owned: p != nft.Unprotected, conn: conn, pins: make(map[Flow]int)}, nil
}

// explain adds ErrUnsupported to the errors of a kernel that lacks something.
func explain(err error) error {
	if errors.Is(err, nft.ErrUnsupported) {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	return err
}

func (kernel) list(ctx context.Context, cfg Config) (flows localFlows, err error) {
	err = listFlows(ctx, cfg.VIPs, liveStates, func(s sockdiag.Socket) error {
		if len(flows.all) == 2*cfg.MaxFlows {
			return fmt.Errorf("handover: this node has more than %d: %w", 2*cfg.MaxFlows, ErrTooMany)
		}
		flows.all = append(flows.all, flowOf(s))
		if s.State == sockdiag.SynReceived {
			flows.opening = append(flows.opening, flowOf(s))
		}
		return nil
	})
	if err == nil && cfg.ListTracked {
		flows.tracked, flows.unlisted = listTracked(ctx, cfg)
	}
	return flows, err
}

// seed adds this node's own connections to the sets.
func (kernel) seed(ctx context.Context, t *Table, flows localFlows) error {
	if err := t.add(ctx, setLocal, flows.all); err != nil {
		return err
	}
	if err := t.add(ctx, setTracked, flows.tracked); err != nil {
		return err
	}
	return t.add(ctx, setOpening, flows.opening)
}

// add puts each connection into the set of that name for its address family.
func (t *Table) add(ctx context.Context, set string, flows []Flow) error {
	for f, all := range flowKeys(flows) {
		for part := range slices.Chunk(all, nft.MaxElements) {
			if err := ctx.Err(); err != nil {
				return err
			}
			var b nft.Batch
			b.Elements(nft.Netdev, t.name, set+f.Name, part)
			if err := t.conn.Commit(&b); err != nil {
				return fmt.Errorf("handover: record %d connections of this node: %w", len(all), err)
			}
		}
	}
	return nil
}

func flowKeys(flows []Flow) map[family][][]byte {
	keys := map[family][][]byte{}
	for _, w := range flows {
		f := familyOf(w.Server.Addr())
		keys[f] = append(keys[f], flowKey(w))
	}
	return keys
}

func (kernel) forward(t *Table, cfg Config) error {
	ifi, err := hostnet.LinkByName(cfg.Device)
	if err != nil {
		return fmt.Errorf("handover: device %s: %w", cfg.Device, err)
	}
	t.families = cfg.families()
	if cfg.Spread != nil && cfg.Spread.Peers != nil {
		if err := t.Share(cfg.Spread.Peers, cfg.Spread.Pins); err != nil {
			return err
		}
	}
	var b nft.Batch
	forwardRules(&b, t.name, ifi.Index, cfg)
	if err := t.conn.Commit(&b); err != nil {
		return fmt.Errorf("handover: forward to %v: %w", cfg.Peers, explain(err))
	}
	return t.watchHandshakes(cfg)
}

// Name returns the table's name in the netdev family.
func (t *Table) Name() string { return t.name }

// Intact is false if another program has removed the table, or rules of it. Then open another one.
func (t *Table) Intact() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conn != nil && t.conn.Intact(nft.Netdev, t.name)
}

// Close stops forwarding and removes the table. It takes some 10 ms, since the kernel waits for packets under
// way. A second call does nothing.
func (t *Table) Close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return nil
	}
	err := errors.Join(t.conn.Remove(nft.Netdev, t.name), t.conn.Close())
	t.conn = nil
	if err != nil {
		return fmt.Errorf("handover: remove table %s: %w", t.name, err)
	}
	return nil
}

// Stats asks the kernel what the table has done so far. It returns ErrClosed after Close, and another error if
// something else has removed the table.
func (t *Table) Stats() (Stats, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return Stats{}, fmt.Errorf("handover: table %s: %w", t.name, ErrClosed)
	}
	by, err := t.conn.Counters(nft.Netdev, t.name)
	if err != nil {
		return Stats{}, fmt.Errorf("handover: table %s: %w", t.name, err)
	}
	if len(by) == 0 {
		return Stats{}, fmt.Errorf("handover: table %s has gone", t.name)
	}
	return Stats{
		Owned: t.owned, Seeded: t.seeded,
		Forwarded: by[chainTCP+four.Name].Packets + by[chainTCP+six.Name].Packets + by[chainHTTP3+four.Name].Packets + by[chainHTTP3+six.Name].Packets +
			by[chainOwner+four.Name].Packets + by[chainOwner+six.Name].Packets,
		Errors:    by[chainErrors+four.Name].Packets + by[chainErrors+six.Name].Packets,
		Fragments: by[chainFragments].Packets,
		Assigned:  by[chainAssign+four.Name].Packets + by[chainAssign+six.Name].Packets,
	}, nil
}

// groupPrefix begins the names of a group's tables. It has a hash in place of the group, which may be any text
// of any length.
func groupPrefix(group string) string {
	h := fnv.New32a()
	h.Write([]byte(group))
	return fmt.Sprintf("%s%08x_", TablePrefix, h.Sum32())
}

// family builds the rules of one IP version.
type family struct{ *nft.IP }

var four, six = family{nft.IP4}, family{nft.IP6}

func familyOf(a netip.Addr) family { return family{nft.IPOf(a)} }

// Names in a table. If there is one for each address family, the family's name follows.
const (
	chainIngress   = "ingress"
	chainTCP       = "tcp"
	chainErrors    = "errors"
	chainFragments = "fragments"
	chainPeer      = "peer" // these four exist only if connections are spread
	chainAssign    = "assign"
	setPorts       = "ports"
	setSlots       = "slots"
	setLocal       = "local"
)

// flowFields are the type of a set of connections.
func (f family) flowFields() []nft.Field {
	return []nft.Field{f.Addr, nft.Service, f.Addr, nft.Service}
}

// flow is the key of the set, as it stands in a TCP segment from the client.
func (f family) flow() []nft.Load { return keyOf(f.Tuple()) }

// quotedFlow is the same key, as it stands in an ICMP error about a segment to the client.
func (f family) quotedFlow() []nft.Load { return keyOf(f.QuotedTuple()) }

func keyOf(t nft.Tuple) []nft.Load { return []nft.Load{t.Client, t.ClientPort, t.Server, t.ServerPort} }

// flowKey encodes a flow as a key of the set.
func flowKey(w Flow) []byte {
	client, server := w.Client.Addr().Unmap(), w.Server.Addr().Unmap()
	return nft.Key(client.AsSlice(), nft.Port(w.Client.Port()), server.AsSlice(), nft.Port(w.Server.Port()))
}

// watchRules make a table that notes this node's new connections and forwards nothing yet:
//
//	table netdev tandem_fwd_GROUP_… {
//		set local4 { type ipv4_addr . inet_service . ipv4_addr . inet_service; flags dynamic,timeout; timeout DRAIN+1m }
//		chain ingress {
//			type filter hook ingress device DEVICE priority 0
//			meta pkttype != host accept
//			meta mark & STAY != 0 accept                                       (connections that package nat translates)
//			PROBE accept                                                       (a peer tests this host's firewall)
//			ether saddr PEER_MAC accept                                        (one per address)
//			meta protocol ip ip daddr VIP meta l4proto tcp ip frag-off & 0x1fff != 0 goto fragments
//			meta protocol ip ip daddr VIP meta l4proto tcp goto tcp4           (these three per VIP)
//			meta protocol ip ip daddr VIP icmp 3/4 about tcp goto errors4
//		}
//		chain fragments { counter accept }
//		chain tcp4 {
//			tcp flags & (syn|ack) == syn add @local4 { ip saddr . th sport . ip daddr . th dport } accept
//			ip saddr . th sport . ip daddr . th dport @local4 accept
//		}
//		chain errors4 { inner ip daddr . th dport . ip saddr . th sport @local4 accept }
//	}
//
// and the same for IPv6. The table ignores frames that were not sent to this node, because a switch floods
// frames for addresses that it does not know. It ignores frames from the peer, because the peer only forwards
// packets that are not for its own connections. The VIP is in the key, since one client may talk to two VIPs
// from the same port. When the set is full, a new connection goes to the peer, which still serves.
// The rules for handshakes are shown in handshake_linux.go, and those for the connections of a gateway in tracked_linux.go.
func watchRules(b *nft.Batch, table string, cfg Config) {
	const fam = nft.Netdev
	b.Keep(fam, table, nft.AllChains)
	if cfg.Spread != nil {
		spreadSets(b, table, *cfg.Spread)
		if cfg.Spread.Peers != nil {
			peerMaps(b, table, cfg)
		}
	}
	b.SubChain(fam, table, chainFragments)
	b.Rule(fam, table, chainFragments, nft.Count, nft.Accept)
	for _, f := range cfg.families() {
		set, tcp, errs := setLocal+f.Name, chainTCP+f.Name, chainErrors+f.Name
		b.KeySet(fam, table, nft.KeySet{
			Name: set, Key: f.flowFields(),
			Timeout: cfg.Drain + timeoutMargin, Size: uint32(cfg.MaxFlows),
		})
		b.SubChain(fam, table, tcp)
		f.openingRules(b, table, cfg)
		switch {
		case cfg.Spread == nil:
		case cfg.Spread.Peers != nil:
			f.shareRules(b, table)
		default:
			f.assignRules(b, table)
		}
		b.Rule(fam, table, tcp, nft.SYN, nft.AddTo(setOpening+f.Name, f.flow()...))
		b.Rule(fam, table, tcp, nft.SYN, nft.AddTo(set, f.flow()...), nft.Accept)
		b.Rule(fam, table, tcp, nft.In(set, f.flow()...), nft.Accept)
		if cfg.HTTP3 != nil {
			f.http3Rules(b, table, cfg.HTTP3)
		}
		b.SubChain(fam, table, errs)
		b.Rule(fam, table, errs, nft.In(set, f.quotedFlow()...), nft.Accept)
		f.trackedRules(b, table, cfg)
	}
	b.Chain(fam, table, nft.Chain{Name: chainIngress, Hook: nft.HookIngress, Device: cfg.Device})
	b.Rule(fam, table, chainIngress, nft.NotForUs(), nft.Accept)
	b.Rule(fam, table, chainIngress, nft.MarkedToStay, nft.Accept)
	b.Rule(fam, table, chainIngress, nft.Probe, nft.Accept)
	fromPeer := nft.Accept
	if cfg.Spread != nil {
		fromPeer = nft.Goto(chainPeer)
		peerRules(b, table, cfg)
	}
	for _, mac := range cfg.PeerMACs {
		b.Rule(fam, table, chainIngress, nft.Equal(nft.LinkHeader, etherSource, mac), fromPeer)
	}
	for _, vip := range cfg.VIPs {
		f := familyOf(vip)
		if cfg.HTTP3 != nil {
			f.http3Jumps(b, table, func(protocol byte) nft.Part { return f.to(vip, protocol) }, cfg.HTTP3)
		}
		tcp := f.to(vip, unix.IPPROTO_TCP)
		b.Rule(fam, table, chainIngress, tcp, f.LaterFragment, nft.Goto(chainFragments))
		b.Rule(fam, table, chainIngress, tcp, nft.Goto(chainTCP+f.Name))
		b.Rule(fam, table, chainIngress, f.To(vip), f.TooBig(unix.IPPROTO_TCP), nft.Goto(chainErrors+f.Name))
	}
}

// etherSource is the offset of the sender's address in an Ethernet header.
const etherSource = 6

// to matches packets for the VIP that are of this protocol.
func (f family) to(vip netip.Addr, protocol byte) nft.Part {
	return append(f.To(vip), nft.Protocol(protocol)...)
}

// forwardRules complete the table. Packets that reach the end of chains tcp4 and errors4 belong to a connection
// of the peer:
//
//	counter fwd ip to PEER device DEVICE
func forwardRules(b *nft.Batch, table string, device int, cfg Config) {
	for _, f := range cfg.families() {
		peer, _ := f.first(cfg.Peers)
		if cfg.Spread != nil && cfg.Spread.Peers != nil {
			f.ownerRules(b, table)
			marked := nft.ForwardMarked(device, setPeers+f.Name, f.Family)
			b.Rule(nft.Netdev, table, chainAssign+f.Name, nft.Count, marked)
			b.Rule(nft.Netdev, table, chainOwner+f.Name, nft.Count, marked)
		}
		for _, chain := range []string{chainTCP, chainErrors} {
			b.Rule(nft.Netdev, table, chain+f.Name, nft.Count, nft.ForwardTo(device, peer))
		}
		if cfg.HTTP3 != nil {
			b.Rule(nft.Netdev, table, chainHTTP3+f.Name, nft.Count, nft.ForwardTo(device, peer))
		}
		if cfg.Spread != nil && cfg.Spread.Peers == nil {
			b.Rule(nft.Netdev, table, chainAssign+f.Name, nft.Count, nft.ForwardTo(device, peer))
		}
	}
}

// first returns the first address of the family.
func (f family) first(addrs []netip.Addr) (netip.Addr, bool) {
	i := slices.IndexFunc(addrs, func(a netip.Addr) bool { return a.IsValid() && familyOf(a) == f })
	if i < 0 {
		return netip.Addr{}, false
	}
	return addrs[i], true
}

// families returns the address families of the VIPs.
func (c Config) families() (fs []family) {
	for _, f := range []family{four, six} {
		if slices.ContainsFunc(c.VIPs, func(v netip.Addr) bool { return familyOf(v) == f }) {
			fs = append(fs, f)
		}
	}
	return fs
}

const chainHTTP3 = "http3" // followed by the name of the address family

// Offsets from the start of the UDP header (RFC 8999; RFC 9000, section 17).
const (
	quicFirst = 8  // the byte with the packet's type
	quicShort = 9  // the connection id in a short header
	quicLong  = 14 // the connection id in a long header
)

// http3Rules accept the packets that belong to this node, or begin a connection:
//
//	chain http34 {
//		long header, and not a Handshake packet: accept
//		long header, and the connection id begins with Node: accept
//		short header, and the connection id begins with Node: accept
//	}
//
// All others belong to the peer: see forwardRules.
func (f family) http3Rules(b *nft.Batch, table string, h *HTTP3) {
	const fam, udp = nft.Netdev, nft.TransportHeader
	chain := chainHTTP3 + f.Name
	long, short := nft.Masked(udp, quicFirst, []byte{0x80}, []byte{0x80}), nft.Masked(udp, quicFirst, []byte{0x80}, []byte{0})
	b.SubChain(fam, table, chain)
	b.Rule(fam, table, chain, long, nft.NotMasked(udp, quicFirst, []byte{0x30}, []byte{0x20}), nft.Accept)
	b.Rule(fam, table, chain, long, nft.Equal(udp, quicLong, h.Node[:]), nft.Accept)
	b.Rule(fam, table, chain, short, nft.Equal(udp, quicShort, h.Node[:]), nft.Accept)
}

// http3Jumps send a VIP's datagrams to these rules.
func (f family) http3Jumps(b *nft.Batch, table string, toVIP func(protocol byte) nft.Part, h *HTTP3) {
	for _, p := range h.Ports {
		b.Rule(nft.Netdev, table, chainIngress, toVIP(unix.IPPROTO_UDP), nft.Equal(nft.TransportHeader, 2, nft.Port(p)), nft.Goto(chainHTTP3+f.Name))
	}
}
