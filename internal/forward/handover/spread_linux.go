package handover

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sys/unix"
)

// If both nodes take new connections, the table has more rules. The set of local connections alone still
// decides which node an existing connection belongs to. So a live connection never moves, even if its client's
// slot does. Each node has such a table towards the other all the time. The node that has the VIPs gives
// clients to the other one. The other one notes the connections that it was given, and is ready to take over
// the VIPs.
//
//	set ports { type inet_service; }        set slots { type mark; }
//	chain ingress {
//		ether saddr PEER_MAC goto peer                         (in place of accept)
//	}
//	chain peer {                                               (per VIP)
//		ip daddr VIP tcp flags & (syn|ack) == syn add @local4 { FLOW } accept
//	}
//	chain tcp4 {                                               (before the other rules)
//		tcp flags & (syn|ack) == syn FLOW @opening4 FLOW @local4 accept
//		tcp flags & (syn|ack) == syn th dport @ports jhash ip saddr mod 997 @slots delete @local4 { FLOW } goto assign4
//	}
//	chain assign4 { counter fwd ip to PEER device DEVICE }
//
// The client may have used its port before, for a connection to this node. So the flow is deleted from the set
// when the peer gets the new connection.

// spreadSets adds the sets that rules look up. Both address families use them.
func spreadSets(b *nft.Batch, table string, s Spread) {
	addPorts(b, table, setPorts, s.Ports)
	b.KeySet(nft.Netdev, table, nft.KeySet{Name: setSlots, Key: []nft.Field{nft.Number}, Size: 2 * slots.Slots}) // room for old and new ones
	if s.Peers == nil {
		addSlots(b, table, s.Slots)
	}
}

func addSlots(b *nft.Batch, table string, slots []uint32) {
	var keys [][]byte
	for _, s := range slots {
		keys = append(keys, nft.NumberKey(s))
	}
	b.Elements(nft.Netdev, table, setSlots, keys)
}

// assignRules are the first rules for a family's TCP segments. They give new connections of some clients to the
// peer.
func (f family) assignRules(b *nft.Batch, table string) {
	b.SubChain(nft.Netdev, table, chainAssign+f.Name)
	b.Rule(nft.Netdev, table, chainTCP+f.Name, nft.SYN,
		toPortIn(setPorts),
		nft.InSlots(setSlots, slots.Slots, hashSeed, f.client()),
		nft.DeleteFrom(setLocal+f.Name, f.flow()...),
		nft.Goto(chainAssign+f.Name))
}

// client is the part of a client's address that is hashed. A host with IPv6 has many addresses, and changes
// them. So all addresses of one /64 count as one client.
func (f family) client() nft.Load {
	return nft.Load{Base: nft.NetworkHeader, Offset: f.Source.Offset, Len: min(f.Source.Len, 8)}
}

// peerRules note the connections that the peer gives to this node.
func peerRules(b *nft.Batch, table string, cfg Config) {
	b.SubChain(nft.Netdev, table, chainPeer)
	for _, vip := range cfg.VIPs {
		f := familyOf(vip)
		b.Rule(nft.Netdev, table, chainPeer, f.to(vip, unix.IPPROTO_TCP), nft.SYN, nft.AddTo(setLocal+f.Name, f.flow()...), nft.Accept)
	}
}

// AssignSlots assigns the clients in these slots to the peer, and all others to this node. It affects new connections
// only. The table must have been opened with Config.Spread.
func (t *Table) AssignSlots(slots []uint32) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return fmt.Errorf("handover: table %s: %w", t.name, ErrClosed)
	}
	var b nft.Batch
	b.Empty(nft.Netdev, t.name, setSlots)
	addSlots(&b, t.name, slots)
	if err := t.conn.Commit(&b); err != nil {
		return fmt.Errorf("handover: assign clients to the peer: %w", explain(err))
	}
	return nil
}

// If more than two nodes take new connections, a table must also know which of the others has a connection. So
// it has three more maps: the node of each slot, the connections that it gave away recently, and the pins. With
// them, all balancers send the packets of a connection to the same node, and only that node may reset it.
//
//	map peers4 { type mark : ipv4_addr }       map shares { type mark : mark }
//	map assigned4 { type FLOW : mark; flags dynamic,timeout; timeout 30s }       map pins4 { type FLOW : mark }
//	chain tcp4 {                                               (in place of the rule with @slots)
//		tcp flags & (syn|ack) == syn delete @assigned4 { FLOW }
//		tcp flags & (syn|ack) == syn th dport @ports meta mark set jhash CLIENT map @shares
//			delete @local4 { FLOW } add @assigned4 { FLOW : mark } goto assign4
//		…                                                      (this node's own, as ever)
//		meta mark set FLOW map @assigned4 goto owner4            (and @pins4)
//		th dport @ports meta mark set jhash CLIENT map @shares goto owner4
//	}
//	chain assign4 { counter fwd ip to meta mark map @peers4 device DEVICE }   (and owner4)
//
// All other packets go to the peer.
const (
	setPeers    = "peers"
	setShares   = "shares"
	setAssigned = "assigned"
	setPins     = "pins"
	chainOwner  = "owner"

	// assignedTimeout is how long a connection that was given away is known without a pin. By then, its node has
	// reported it.
	assignedTimeout = 30 * time.Second
)

func peerMaps(b *nft.Batch, table string, cfg Config) {
	const fam = nft.Netdev
	b.KeySet(fam, table, nft.KeySet{Name: setShares, Key: []nft.Field{nft.Number}, Value: &nft.Number, Size: 2 * slots.Slots})
	for _, f := range cfg.families() {
		flow := f.flowFields()
		b.KeySet(fam, table, nft.KeySet{Name: setPeers + f.Name, Key: []nft.Field{nft.Number}, Value: &f.Addr, Size: maxSpreadPeers})
		b.KeySet(fam, table, nft.KeySet{Name: setAssigned + f.Name, Key: flow, Value: &nft.Number, Timeout: assignedTimeout, Size: uint32(cfg.MaxFlows)})
		b.KeySet(fam, table, nft.KeySet{Name: setPins + f.Name, Key: flow, Value: &nft.Number, Size: 2 * MaxPins})
		var at []nft.Entry
		for i, x := range cfg.Spread.Peers {
			if addr, ok := f.first(x.Addrs); ok {
				at = append(at, nft.Entry{Key: nft.NumberKey(uint32(i)), Value: addr.AsSlice()})
			}
		}
		b.Entries(fam, table, setPeers+f.Name, at)
	}
	addShares(b, table, cfg.Spread.Peers)
}

// addShares fills the map of the slots' owners.
func addShares(b *nft.Batch, table string, peers []SpreadPeer) {
	var shares []nft.Entry
	for i, x := range peers {
		for _, slot := range x.Slots {
			shares = append(shares, nft.Entry{Key: nft.NumberKey(slot), Value: nft.NumberKey(uint32(i))})
		}
	}
	b.Entries(nft.Netdev, table, setShares, shares)
}

// shareRules is assignRules for more than two nodes.
func (f family) shareRules(b *nft.Batch, table string) {
	const fam = nft.Netdev
	b.SubChain(fam, table, chainAssign+f.Name)
	b.SubChain(fam, table, chainOwner+f.Name)
	b.Rule(fam, table, chainTCP+f.Name, nft.SYN, nft.ForgetFlow(setAssigned+f.Name, f.flow()...))
	b.Rule(fam, table, chainTCP+f.Name, nft.SYN, toPortIn(setPorts),
		nft.BySlot(setShares, slots.Slots, hashSeed, f.client()),
		nft.DeleteFrom(setLocal+f.Name, f.flow()...),
		nft.Remember(setAssigned+f.Name, f.flow()...),
		nft.Goto(chainAssign+f.Name))
}

// addPorts adds a set for toPortIn.
func addPorts(b *nft.Batch, table, set string, ports []uint16) {
	b.KeySet(nft.Netdev, table, nft.KeySet{Name: set, Key: []nft.Field{nft.Service}, Size: uint32(max(maxPorts, len(ports)))})
	var keys [][]byte
	for _, p := range ports {
		keys = append(keys, nft.Key(nft.Port(p)))
	}
	b.Elements(nft.Netdev, table, set, keys)
}

func toPortIn(set string) nft.Part {
	return nft.In(set, nft.Load{Base: nft.TransportHeader, Offset: 2, Len: 2})
}

// ownerRules find the node that has a connection, if it is not this one.
func (f family) ownerRules(b *nft.Batch, table string) {
	const fam = nft.Netdev
	toOwner := nft.Goto(chainOwner + f.Name)
	for _, known := range []string{setAssigned, setPins} {
		b.Rule(fam, table, chainTCP+f.Name, nft.Found(known+f.Name, f.flow()...), toOwner)
		b.Rule(fam, table, chainErrors+f.Name, nft.Found(known+f.Name, f.quotedFlow()...), toOwner)
	}
	b.Rule(fam, table, chainTCP+f.Name, toPortIn(setPorts), nft.BySlot(setShares, slots.Slots, hashSeed, f.client()), toOwner)
	inner := f.quotedFlow()[0]
	inner.Len = f.client().Len
	b.Rule(fam, table, chainErrors+f.Name, nft.BySlot(setShares, slots.Slots, hashSeed, inner), toOwner)
}

// Share replaces the maps that assign clients and connections to balancers. peers must be those that the table was
// opened with, in the same order. The pins may be too many for one transaction. So the new ones are added before the
// slots change, and the old ones are removed afterwards: each connection is found at every moment.
func (t *Table) Share(peers []SpreadPeer, pins []Pin) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return fmt.Errorf("handover: table %s: %w", t.name, ErrClosed)
	}
	want, count := make(map[Flow]int), make(map[family]int)
	for _, p := range pins {
		if f := familyOf(p.Flow.Server.Addr()); count[f] < MaxPins && slices.Contains(t.families, f) {
			want[p.Flow] = p.Peer
			count[f]++
		}
	}
	var b nft.Batch
	b.Empty(nft.Netdev, t.name, setShares)
	addShares(&b, t.name, peers)
	err := t.updatePins(maps.Keys(want), want)
	if err == nil {
		err = t.conn.Commit(&b)
	}
	if err == nil {
		err = t.updatePins(maps.Keys(t.pins), want)
	}
	if err != nil {
		return fmt.Errorf("handover: share connections: %w", explain(err))
	}
	return nil
}

// updatePins adds, changes or removes the pins of these flows, as want says.
func (t *Table) updatePins(flows iter.Seq[Flow], want map[Flow]int) error {
	changed := make(map[family][]Flow)
	for w := range flows {
		old, pinned := t.pins[w]
		if owner, wanted := want[w]; pinned != wanted || old != owner {
			f := familyOf(w.Server.Addr())
			changed[f] = append(changed[f], w)
		}
	}
	for f, all := range changed {
		for part := range slices.Chunk(all, nft.MaxElements/2) {
			var remove [][]byte
			var add []nft.Entry
			for _, w := range part {
				if _, pinned := t.pins[w]; pinned {
					remove = append(remove, flowKey(w))
				}
				if owner, wanted := want[w]; wanted {
					add = append(add, nft.Entry{Key: flowKey(w), Value: nft.NumberKey(uint32(owner))})
				}
			}
			var b nft.Batch
			b.Forget(nft.Netdev, t.name, setPins+f.Name, remove)
			b.Entries(nft.Netdev, t.name, setPins+f.Name, add)
			if err := t.conn.Commit(&b); err != nil {
				return err
			}
			for _, w := range part {
				delete(t.pins, w)
				if owner, wanted := want[w]; wanted {
					t.pins[w] = owner
				}
			}
		}
	}
	return nil
}
