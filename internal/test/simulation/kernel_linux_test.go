package simulation

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

// localMargin is how much longer than its lifetime a peer table knows a connection.
const localMargin = time.Minute

// kernel is a balancer's forward.Kernel.
type kernel struct {
	n         *node
	failing   bool
	table     *peerTable
	leftovers []*peerTable // of killed keepers
	direct    *directTable
	tracker   tracker
	leased    time.Time // the VIP is on the loopback interface until then
}

func (k *kernel) err() error {
	if k.failing && k.n.w.rng.IntN(3) > 0 {
		return errors.New("the kernel refuses")
	}
	return nil
}

func (k *kernel) HoldVIPs(_ context.Context, lease time.Duration) error {
	err := k.err()
	if err == nil {
		k.leased = k.n.w.now.Add(lease)
	}
	return err
}

func (k *kernel) OpenTable(_ context.Context, cfg handover.Config) (forward.PeerTable, error) {
	if err := k.err(); err != nil {
		return nil, err
	}
	t := &peerTable{k: k, cfg: cfg, local: map[*connection]time.Time{}, given: map[*connection]*node{}}
	for _, c := range k.n.w.connections {
		if c.at == k.n {
			t.note(c)
		}
	}
	for _, c := range k.n.w.routed {
		if c.at == k.n && cfg.ListTracked {
			t.note(c)
		}
	}
	if s := cfg.Spread; s != nil && s.Peers != nil {
		t.share(s.Peers, s.Pins)
	} else if s != nil {
		t.share([]handover.SpreadPeer{{Addrs: cfg.Peers, Slots: s.Slots}}, nil)
	}
	k.table = t
	return t, nil
}

// peerTable follows the rules that package handover documents.
type peerTable struct {
	k      *kernel
	cfg    handover.Config
	local  map[*connection]time.Time // until when
	given  map[*connection]*node
	owners [slots.Slots]netip.Addr
	pins   map[handover.Flow]netip.Addr
}

func (t *peerTable) share(fellows []handover.SpreadPeer, pins []handover.Pin) {
	t.owners, t.pins = [slots.Slots]netip.Addr{}, map[handover.Flow]netip.Addr{}
	for _, f := range fellows {
		for _, slot := range f.Slots {
			t.owners[slot] = f.Addrs[0]
		}
	}
	for _, p := range pins {
		t.pins[p.Flow] = fellows[p.Peer].Addrs[0]
	}
}

func (t *peerTable) Share(fellows []handover.SpreadPeer, pins []handover.Pin) error {
	err := t.k.err()
	if err == nil {
		t.share(fellows, pins)
	}
	return err
}

func (t *peerTable) AssignSlots(slots []uint32) error {
	return t.Share([]handover.SpreadPeer{{Addrs: t.cfg.Peers, Slots: slots}}, nil)
}

func (t *peerTable) Close() error {
	if t.k.table == t {
		t.k.table = nil
	}
	return nil
}

// note remembers a connection of this host. Its packets do not renew that.
func (t *peerTable) note(c *connection) { t.local[c] = t.k.n.w.now.Add(t.cfg.Drain + localMargin) }

// next returns the balancer that one of the tables forwards a packet to, or nil if it stays.
func (k *kernel) next(c *connection, syn bool, from *node) *node {
	for _, t := range k.leftovers {
		if to := t.next(c, syn, from); to != nil {
			return to
		}
	}
	if k.table == nil {
		return nil
	}
	return k.table.next(c, syn, from)
}

func (t *peerTable) next(c *connection, syn bool, from *node) *node {
	w := t.k.n.w
	several := t.cfg.Spread != nil && t.cfg.Spread.Peers != nil
	switch owner := t.owners[c.slot]; {
	case from != nil && slices.ContainsFunc(t.cfg.PeerMACs, from.hasMAC):
		if syn && t.cfg.Spread != nil {
			t.note(c)
		}
	case syn && owner.IsValid():
		t.given[c] = w.nodeAt(owner)
		return t.given[c]
	case syn:
		t.note(c)
	case t.local[c].After(w.now):
	case several && t.given[c] != nil:
		return t.given[c]
	case several && t.pins[c.flow()].IsValid():
		return w.nodeAt(t.pins[c.flow()])
	case several && owner.IsValid():
		return w.nodeAt(owner)
	default:
		return w.nodeAt(t.cfg.Peers[0])
	}
	return nil
}

func (*peerTable) Intact() bool { return true }
