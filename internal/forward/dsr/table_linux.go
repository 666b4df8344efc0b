package dsr

import (
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Bounds.
const (
	maxServices = 64
	maxVIPs     = 64
	maxBackends = 64 << 10 // all that a table has ever had
	maxFlows    = 1 << 20  // that a service remembers, for each protocol and address family
	// MaxOpen is how many open connections a table lists, for each service and address family. Further ones are among
	// its other flows. The kernel's work for a list grows with the square of its length.
	MaxOpen = 32 << 10
	// MaxExceptions is how many exceptions it lists, for each service, protocol and address family.
	MaxExceptions = 16 << 10

	// CopyMargin is how much longer than its service's timeout an imported connection is remembered. A packet sets the time
	// back to the timeout, so the time that is left shows whether one has passed.
	CopyMargin = 10 * time.Minute

	// TablePrefix begins the name of every table of this package.
	TablePrefix = "tandem_l4_"
	// hookPriority is a priority ahead of the forward tables of package handover. Those would send packets of
	// connections that this host does not know to the other balancer.
	hookPriority = -10
	// seed is the same on all balancers, so that they find the same slot for a client.
	seed = 0x7a4de4
)

var errClosed = errors.New("forwarding: closed")

// Config says what a Table forwards.
type Config struct {
	Group    string // names the table; any text
	Device   string // the interface by which packets for the VIPs come in and leave
	VIPs     []netip.Addr
	Services []Service
}

// Service is one port of the VIPs, for TCP, UDP or both.
type Service struct {
	Port uint16
	VIPs []netip.Addr  // nil: all VIPs of the table
	TCP  time.Duration // how long a silent connection is remembered
	UDP  time.Duration // the same for flows of datagrams

	NoTCP, NoUDP bool // the packets of that protocol are left to this host
}

// Carries reports whether the service forwards UDP, or else TCP.
func (s Service) Carries(udp bool) bool { return udp && !s.NoUDP || !udp && !s.NoTCP }

// Backend is a server that packets are sent to.
type Backend struct {
	Addr   netip.Addr
	Weight int // 0: it keeps its flows but gets no new ones
}

// Table is in force until it is closed. It outlives its process. Its methods may be called from any goroutine.
type Table struct {
	name string
	cfg  Config

	mu    sync.Mutex // protects what follows; held across system calls
	conn  *nft.Conn  // nil: closed
	slots map[string]slots.Table
	ids   map[netip.Addr]uint32 // the number of each backend in the kernel's maps, from 1
}

// Open puts a table without backends in force, in the calling thread's network namespace. Until Set adds
// backends, packets for its services stay on this host, or an older table handles them. It begins with the
// flows of the group's tables that a killed process has left. Open needs CAP_NET_ADMIN.
func Open(cfg Config) (*Table, error) {
	if len(cfg.VIPs) == 0 || len(cfg.VIPs) > maxVIPs || len(cfg.Services) == 0 || len(cfg.Services) > maxServices {
		return nil, fmt.Errorf("forwarding: %d VIPs and %d services; 1 to %d are allowed", len(cfg.VIPs), len(cfg.Services), maxServices)
	}
	ifi, err := hostnet.LinkByName(cfg.Device)
	if err != nil {
		return nil, fmt.Errorf("forwarding: device %s: %w", cfg.Device, err)
	}
	conn, err := nft.Open()
	if err != nil {
		return nil, fmt.Errorf("forwarding: %w", err)
	}
	h := fnv.New32a()
	h.Write([]byte(cfg.Group))
	ofGroup := fmt.Sprintf("%s%08x_", TablePrefix, h.Sum32())
	t := &Table{name: fmt.Sprintf("%s%08x", ofGroup, rand.Uint32()), cfg: cfg, conn: conn, slots: make(map[string]slots.Table), ids: make(map[netip.Addr]uint32)}
	var b nft.Batch
	t.rules(&b, ifi.Index)
	if err := conn.CommitInParts(&b); err != nil {
		_ = t.Close() // the parts before the error; if this fails, err has the cause
		return nil, fmt.Errorf("forwarding: table on %s: %w", cfg.Device, err)
	}
	t.inherit(ofGroup)
	return t, nil
}

// Intact is false if another program has removed the table, or rules of it. Then open another one.
func (t *Table) Intact() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conn != nil && t.conn.Intact(nft.Netdev, t.name)
}

// register gives backends their numbers, and adds them to the map of their address family. It adds known ones again, in
// case the kernel has refused an earlier batch.
func (t *Table) register(f *nft.IP, backends ...netip.Addr) error {
	for chunk := range slices.Chunk(backends, nft.MaxElements/2) {
		entries := make([]nft.Entry, len(chunk))
		for i, a := range chunk {
			if t.ids[a] == 0 {
				t.ids[a] = uint32(len(t.ids) + 1)
			}
			entries[i] = nft.Entry{Key: nft.NumberKey(t.ids[a]), Value: a.AsSlice()}
		}
		var b nft.Batch
		b.Entries(nft.Netdev, t.name, backendsOf(f), entries)
		if err := t.conn.Commit(&b); err != nil {
			return err
		}
	}
	return nil
}

// Set replaces the backends of a service. Existing flows stay with their backends, as long as these are in the
// new list; the other flows move. After an error, new flows may already follow the new list while some of the other
// flows have not moved. Then call Set again.
func (t *Table) Set(port uint16, backends []Backend) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return errClosed
	}
	if err := t.setSlots(port, backends); err != nil {
		return fmt.Errorf("forwarding: backends of port %d: %w", port, err)
	}
	present := make(map[string]bool) // by number, as in the kernel's maps
	for _, be := range backends {
		present[string(nft.NumberKey(t.ids[be.Addr.Unmap()]))] = true
	}
	gone := func(e nft.Entry) bool { return !present[string(e.Value)] }
	for _, f := range families {
		for _, name := range []string{formerOf(port, f), openOf(port, f), flowsOf("tcp", port, f), flowsOf("udp", port, f)} {
			if err := retryOnNotFound(func() error { return t.deleteEntries(name, gone) }); err != nil {
				return fmt.Errorf("forwarding: flows of port %d: %w", port, err)
			}
		}
	}
	return nil
}

// retryOnNotFound repeats f if it failed because a flow ended between reading and writing.
func retryOnNotFound(f func() error) (err error) {
	for range 5 {
		if err = f(); !errors.Is(err, nft.ErrNotFound) {
			return err
		}
	}
	return err
}

// setSlots makes new flows go to these backends.
func (t *Table) setSlots(port uint16, backends []Backend) error {
	var b nft.Batch
	next := make(map[string]slots.Table)
	for _, f := range families {
		var members []slots.Member
		var addrs []netip.Addr
		for _, be := range backends {
			if a := be.Addr.Unmap(); nft.IPOf(a) == f {
				members = append(members, slots.Member{Name: a.String(), Weight: be.Weight})
				addrs = append(addrs, a)
			}
		}
		if err := t.register(f, addrs...); err != nil {
			return err
		}
		name := slotsOf(port, f)
		table := slots.New(members)
		next[name] = table
		b.Empty(nft.Netdev, t.name, name)
		b.Entries(nft.Netdev, t.name, name, t.slotEntries(table))
	}
	if err := t.conn.Commit(&b); err != nil {
		return err
	}
	maps.Copy(t.slots, next)
	return nil
}

func (t *Table) slotEntries(table slots.Table) (entries []nft.Entry) {
	for slot, owner := range table {
		entries = append(entries, nft.Entry{Key: nft.NumberKey(uint32(slot)), Value: nft.NumberKey(t.ids[netip.MustParseAddr(owner)])})
	}
	return entries
}

// SnapshotBackends notes the present backends as those of all connections that the table does not know. These began at the former
// active, too shortly before its end to be copied. The note lasts as long as a silent connection is remembered.
func (t *Table) SnapshotBackends() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return errClosed
	}
	for _, s := range t.cfg.Services {
		var b nft.Batch
		for _, f := range families {
			b.Empty(nft.Netdev, t.name, formerOf(s.Port, f))
			b.Entries(nft.Netdev, t.name, formerOf(s.Port, f), t.slotEntries(t.slots[slotsOf(s.Port, f)]))
		}
		if err := t.conn.Commit(&b); err != nil {
			return fmt.Errorf("forwarding: backends of port %d at the takeover: %w", s.Port, err)
		}
	}
	return nil
}

// deleteEntries removes the entries of a map for which gone is true. There can be a million, too many for one batch. A
// batch with a flow that has just ended fails as a whole; the others still count, and the result is ErrNotFound.
func (t *Table) deleteEntries(name string, gone func(nft.Entry) bool) (ended error) {
	all, err := t.conn.ReadEntries(nft.Netdev, t.name, name)
	if err != nil {
		return err
	}
	var keys [][]byte
	for _, e := range all {
		if gone(e) {
			keys = append(keys, e.Key)
		}
	}
	for chunk := range slices.Chunk(keys, nft.MaxElements) {
		var b nft.Batch
		b.Forget(nft.Netdev, t.name, name, chunk)
		if err := t.conn.Commit(&b); errors.Is(err, nft.ErrNotFound) {
			ended = err
		} else if err != nil {
			return err
		}
	}
	return ended
}

// Traffic counts the TCP segments that were sent to a backend. A client sends others only after it has got the
// backend's answer to its SYN.
type Traffic struct{ SYNs, Others uint64 }

// Traffic returns the counts of all backends that the table has ever had.
func (t *Table) Traffic() (map[netip.Addr]Traffic, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return nil, errClosed
	}
	syns, err := t.conn.MarkCounts(nft.Netdev, t.name, setSYNs)
	others, err2 := t.conn.MarkCounts(nft.Netdev, t.name, setOthers)
	if err := errors.Join(err, err2); err != nil {
		return nil, fmt.Errorf("forwarding: %w", err)
	}
	all := make(map[netip.Addr]Traffic, len(t.ids))
	for addr, id := range t.ids {
		all[addr] = Traffic{syns[id], others[id]}
	}
	return all, nil
}

// Forwarded returns how many packets were sent to backends.
func (t *Table) Forwarded() (packets uint64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return 0, errClosed
	}
	by, err := t.conn.Counters(nft.Netdev, t.name)
	for _, c := range by {
		packets += c.Packets
	}
	return packets, err
}

// Close removes the table. A second call does nothing.
func (t *Table) Close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return nil
	}
	err := errors.Join(t.conn.Remove(nft.Netdev, t.name), t.conn.Close())
	t.conn = nil
	return err
}
