package handover

import (
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// IdleTable resets those connections of a silent peer that are provably idle, while a [Table] forwards the others to it.
//
// A client answers a tickle with a bare ACK, which carries the next sequence number that it would send. If that is the number
// in the peer's report, the client has sent nothing since. From that ACK on, the connection's packets stay on this host, whose
// kernel answers them with resets. The kernel decides this for each packet as it arrives. So a request that follows the ACK
// cannot reach the peer, which may only have paused and would run it, too.
//
//	table netdev tandem_fwd_idle_… {
//		set idle4 { type FLOW . NUMBER; flags dynamic }
//		set reset4 { type FLOW; flags dynamic }
//		chain ingress {
//			type filter hook ingress device DEVICE priority -2
//			meta pkttype != host accept
//			meta protocol ip meta l4proto tcp goto tcp4
//		}
//		chain tcp4 {
//			tcp flags & (syn|ack) == syn delete @reset4 { FLOW } accept
//			BARE_ACK FLOW . tcp sequence @idle4 add @reset4 { FLOW }    (with and without timestamps)
//			FLOW @reset4 meta mark set mark | STAY accept
//			delete @idle4 { FLOW . tcp sequence }
//		}
//		chain unmark {
//			type filter hook ingress device DEVICE priority 2
//			meta protocol ip meta l4proto tcp FLOW @reset4 meta mark set mark & ~STAY
//		}
//	}
//
// The last rule of tcp4 is for a request that overtakes the ACK. Its first segment has the same number, and withdraws the
// report. Without that segment, the peer cannot read the later ones.
//
// It is a table of its own, since the forward table is replaced when the peer resumes.
type IdleTable struct{ table *Table }

const (
	setIdle, setReset = "idle", "reset"
	chainUnmark       = "unmark"

	// The forward tables come between these two.
	idlePriority, unmarkPriority = -2, 2
)

// sequenceNumber is that field of a TCP header.
var sequenceNumber = nft.Load{Base: nft.TransportHeader, Offset: 4, Len: 4}

// OpenIdle puts the table in force, in the calling thread's network namespace. Then tickle the clients. It needs
// CAP_NET_ADMIN, and Linux 5.8.
func OpenIdle(device string, idle []Idle) (*IdleTable, error) {
	conn, err := nft.Open()
	if err != nil {
		return nil, fmt.Errorf("handover: %w", err)
	}
	// With this prefix, the next keeper removes a table that an old kernel has let outlive its process.
	t, err := commitTable(conn, TablePrefix+"idle_", func(b *nft.Batch, name string, p nft.Protection) {
		b.Table(nft.Netdev, name, p.Transient())
		b.Chain(nft.Netdev, name, nft.Chain{Name: chainIngress, Hook: nft.HookIngress, Device: device, Priority: idlePriority})
		b.Chain(nft.Netdev, name, nft.Chain{Name: chainUnmark, Hook: nft.HookIngress, Device: device, Priority: unmarkPriority})
		b.Rule(nft.Netdev, name, chainIngress, nft.NotForUs(), nft.Accept)
		for _, f := range []family{four, six} {
			f.idleRules(b, name, idle)
		}
	})
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("handover: reset idle connections on %s: %w", device, err)
	}
	return &IdleTable{t}, nil
}

func (f family) idleRules(b *nft.Batch, table string, all []Idle) {
	const fam = nft.Netdev
	var keys [][]byte
	for _, c := range all {
		if familyOf(c.Server.Addr()) == f {
			keys = append(keys, binary.BigEndian.AppendUint32(flowKey(c.Flow), c.Next))
		}
	}
	idle, reset, chain, key := setIdle+f.Name, setReset+f.Name, chainTCP+f.Name, append(f.flow(), sequenceNumber)
	size := uint32(len(keys) + 1) // 0 would mean the kernel's default
	b.KeySet(fam, table, nft.KeySet{Name: idle, Key: append(f.flowFields(), nft.Number), Size: size})
	b.KeySet(fam, table, nft.KeySet{Name: reset, Key: f.flowFields(), Size: size})
	for part := range slices.Chunk(keys, nft.MaxElements) {
		b.Elements(fam, table, idle, part)
	}
	b.SubChain(fam, table, chain)
	b.Rule(fam, table, chain, nft.SYN, nft.DeleteFrom(reset, f.flow()...), nft.Accept)
	for _, header := range []int{20, 32} {
		b.Rule(fam, table, chain, f.bareACK(header), nft.In(idle, key...), nft.AddTo(reset, f.flow()...))
	}
	b.Rule(fam, table, chain, nft.In(reset, f.flow()...), nft.MarkToStay, nft.Accept)
	b.Rule(fam, table, chain, nft.DeleteFrom(idle, key...))
	tcp := slices.Concat(f.Any(), nft.Protocol(unix.IPPROTO_TCP))
	b.Rule(fam, table, chainIngress, tcp, nft.Goto(chain))
	b.Rule(fam, table, chainUnmark, tcp, nft.In(reset, f.flow()...), nft.UnmarkToStay)
}

// bareACK matches a segment that has a TCP header of this length, no data, and none of the flags FIN, SYN and RST.
func (f family) bareACK(header int) nft.Part {
	offset, length := uint32(2), 20+header // IPv4 counts its own header
	if f == six {
		offset, length = 4, header
	}
	return slices.Concat(
		nft.Equal(nft.NetworkHeader, offset, binary.BigEndian.AppendUint16(nil, uint16(length))),
		nft.Masked(nft.TransportHeader, 12, []byte{0xf0, 0x17}, []byte{byte(header / 4 << 4), 0x10}),
	)
}

// Stop makes the table reset no further connection. It goes on keeping the packets of those that it has reset.
func (t *IdleTable) Stop() error {
	var b nft.Batch
	for _, f := range []family{four, six} {
		b.Empty(nft.Netdev, t.table.name, setIdle+f.Name)
	}
	if err := t.table.conn.Commit(&b); err != nil {
		return fmt.Errorf("handover: stop resetting idle connections: %w", err)
	}
	return nil
}

// Release lets the packets of these connections pass again. Call it after Stop, for clients that have got no reset.
func (t *IdleTable) Release(flows []Flow) error {
	for f, all := range flowKeys(flows) {
		for part := range slices.Chunk(all, nft.MaxElements) {
			var b nft.Batch
			b.Elements(nft.Netdev, t.table.name, setReset+f.Name, part) // only a key that is there can be removed
			b.Forget(nft.Netdev, t.table.name, setReset+f.Name, part)
			if err := t.table.conn.Commit(&b); err != nil {
				return fmt.Errorf("handover: release %d idle connections: %w", len(all), err)
			}
		}
	}
	return nil
}

// Close removes the table. Call it only when no packet can be under way that a client has sent before it got its reset.
func (t *IdleTable) Close() error { return t.table.Close() }
