package simulation

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

// kernel is a balancer's forward.Kernel.
type kernel struct {
	n       *node
	failing bool
	table   *peerTable
	direct  *directTable
	tracker tracker
	leased  time.Time // the VIP is on the loopback interface until then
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
	t := &peerTable{k: k, cfg: cfg, local: map[*connection]bool{}, given: map[*connection]*node{}}
	for _, c := range k.n.w.connections {
		t.local[c] = c.at == k.n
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
	local  map[*connection]bool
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

// next returns the balancer that a packet is forwarded to, or nil if it stays.
func (t *peerTable) next(c *connection, syn bool, from *node) *node {
	w := t.k.n.w
	several := t.cfg.Spread != nil && t.cfg.Spread.Peers != nil
	switch owner := t.owners[c.slot]; {
	case from != nil && slices.ContainsFunc(t.cfg.PeerMACs, from.hasMAC):
		t.local[c] = t.local[c] || syn && t.cfg.Spread != nil
	case syn && owner.IsValid():
		t.given[c] = w.nodeAt(owner)
		return t.given[c]
	case syn:
		t.local[c] = true
	case t.local[c]:
	case several && t.given[c] != nil:
		return t.given[c]
	case several && t.pins[c.flow].IsValid():
		return w.nodeAt(t.pins[c.flow])
	case several && owner.IsValid():
		return w.nodeAt(owner)
	default:
		return w.nodeAt(t.cfg.Peers[0])
	}
	return nil
}

func (k *kernel) OpenDirect(dsr.Config) (forward.DirectTable, error) {
	if err := k.err(); err != nil {
		return nil, err
	}
	k.direct = &directTable{k: k, backends: map[uint16][]dsr.Backend{}}
	return k.direct, nil
}

type directTable struct {
	k        *kernel
	backends map[uint16][]dsr.Backend
}

func (t *directTable) Set(port uint16, backends []dsr.Backend) error {
	err := t.k.err()
	if err == nil {
		t.backends[port] = backends
	}
	return err
}

func (t *directTable) Exceptions() ([]dsr.Flow, error)  { return nil, nil }
func (t *directTable) Import([]dsr.Flow) error          { return nil }
func (t *directTable) Connections() ([]dsr.Flow, error) { return nil, nil }
func (t *directTable) Merge([]dsr.Flow) error           { return nil }
func (t *directTable) Forget([]dsr.Flow) error          { return nil }
func (t *directTable) TakeOver() error                  { return nil }

func (t *directTable) Close() error {
	if t.k.direct == t {
		t.k.direct = nil
	}
	return nil
}
