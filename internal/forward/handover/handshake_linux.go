package handover

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Both nodes may answer the same client: its first SYN waits for a peer that stands still, and its second one comes here. The
// client takes the answer that it gets first. If that is the peer's, this node's kernel refuses the client's ACK with a reset.
// The table drops that reset and leaves the connection to the peer, which gets the client's next packet.
//
//	set opening4 { type FLOW; flags dynamic,timeout; timeout 1m }
//	chain tcp4 {                                               (before a SYN is accepted)
//		tcp flags & (syn|ack) == syn add @opening4 { FLOW }
//	}
//	chain egress {
//		type filter hook egress device DEVICE priority 0
//		meta protocol ip meta l4proto tcp FLOW @opening4 goto handshake4
//	}
//	chain handshake4 {
//		tcp flags & (syn|ack) == syn|ack accept
//		tcp flags & (rst|ack) == rst delete @local4 { FLOW } drop
//		delete @opening4 { FLOW }
//	}
//
// Any other segment shows that the handshake is over, so the resets of this node's own connections pass.
const (
	setOpening     = "opening"
	chainEgress    = "egress"
	chainHandshake = "handshake"

	// handshakeTimeout is about as long as the kernel waits for a client's ACK.
	handshakeTimeout = time.Minute
)

// openingRules add the set of the connections whose handshake has begun here. With spread, a repeated SYN of such a
// connection stays here even if its slot has moved meanwhile, since the client may already have this node's answer.
func (f family) openingRules(b *nft.Batch, table string, cfg Config) {
	b.KeySet(nft.Netdev, table, nft.KeySet{Name: setOpening + f.Name, Key: f.flowFields(), Timeout: handshakeTimeout, Size: uint32(cfg.MaxFlows)})
	if cfg.Spread != nil {
		repeated := nft.In(setOpening+f.Name, f.flow()...)
		b.Rule(nft.Netdev, table, chainTCP+f.Name, nft.SYN, repeated, nft.In(setLocal+f.Name, f.flow()...), nft.Accept)
	}
}

// watchHandshakes adds the egress chain. Before Linux 5.16 there is no such hook, and the table works without it.
func (t *Table) watchHandshakes(cfg Config) error {
	const fam = nft.Netdev
	var b nft.Batch
	b.Chain(fam, t.name, nft.Chain{Name: chainEgress, Hook: unix.NF_NETDEV_EGRESS, Device: cfg.Device})
	for _, f := range cfg.families() {
		chain, opening, flow := chainHandshake+f.Name, setOpening+f.Name, keyOf(f.Tuple().Reversed())
		b.SubChain(fam, t.name, chain)
		b.Rule(fam, t.name, chain, nft.SYNACK, nft.Accept)
		b.Rule(fam, t.name, chain, nft.BareReset, nft.DeleteFrom(setLocal+f.Name, flow...), nft.Drop)
		b.Rule(fam, t.name, chain, nft.DeleteFrom(opening, flow...))
		b.Rule(fam, t.name, chainEgress, f.Any(), nft.Protocol(unix.IPPROTO_TCP), nft.In(opening, flow...), nft.Goto(chain))
	}
	if err := t.conn.Commit(&b); err != nil && !errors.Is(err, nft.ErrUnsupported) {
		return fmt.Errorf("handover: watch the handshakes on %s: %w", cfg.Device, err)
	}
	return nil
}
