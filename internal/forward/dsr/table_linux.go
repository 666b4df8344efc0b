package dsr

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sys/unix"
)

// Bounds.
const (
	maxServices = 64
	maxVIPs     = 64
	maxBackends = 64 << 10 // all that a table has ever had
	maxFlows    = 1 << 20  // that a service remembers, for each protocol and address family
	// MaxExceptions is how many flows the other balancers can be told of, for each service, protocol and
	// address family.
	MaxExceptions = 16 << 10

	prefix = "tandem_l4_"
	// hookPriority is a priority ahead of the forward tables of package handover. Those would send packets of
	// connections that this host does not know to the other balancer.
	hookPriority = -10
	// seed is the same on all balancers, so that they find the same slot for a client.
	seed = 0x7a4de4
)

// Config says what a Table forwards.
type Config struct {
	Group    string // names the table; any text
	Device   string // the interface by which packets for the VIPs come in and leave
	VIPs     []netip.Addr
	Services []Service
}

// Service is one port of the VIPs, for TCP and UDP.
type Service struct {
	Port uint16
	VIPs []netip.Addr  // nil: all VIPs of the table
	TCP  time.Duration // how long a silent connection is remembered
	UDP  time.Duration // the same for flows of datagrams
}

// Backend is a server that packets are sent to.
type Backend struct {
	Addr   netip.Addr
	Weight int // 0: it keeps its flows but gets no new ones
}

// Table is in force until it is closed, or its process ends. Its methods may be called from any goroutine.
type Table struct {
	name string
	cfg  Config

	mu    sync.Mutex // protects what follows; held across system calls
	conn  *nft.Conn  // nil: closed
	slots map[string]slots.Table
	ids   map[netip.Addr]uint32 // the number of each backend in the kernel's maps, from 1
}

// Open puts a table without backends in force, in the calling thread's network namespace. Until Set adds
// backends, packets for its services stay on this host, or an older table handles them. Open needs
// CAP_NET_ADMIN.
func Open(cfg Config) (*Table, error) {
	if len(cfg.VIPs) == 0 || len(cfg.VIPs) > maxVIPs || len(cfg.Services) == 0 || len(cfg.Services) > maxServices {
		return nil, fmt.Errorf("forwarding: %d VIPs and %d services; 1 to %d are allowed", len(cfg.VIPs), len(cfg.Services), maxServices)
	}
	ifi, err := net.InterfaceByName(cfg.Device)
	if err != nil {
		return nil, fmt.Errorf("forwarding: device %s: %w", cfg.Device, err)
	}
	conn, err := nft.Open()
	if err != nil {
		return nil, fmt.Errorf("forwarding: %w", err)
	}
	h := fnv.New32a()
	h.Write([]byte(cfg.Group))
	ofGroup := fmt.Sprintf("%s%08x_", prefix, h.Sum32())
	t := &Table{name: fmt.Sprintf("%s%08x", ofGroup, rand.Uint32()), cfg: cfg, conn: conn, slots: make(map[string]slots.Table), ids: make(map[netip.Addr]uint32)}
	for _, flags := range []nft.TableFlags{nft.Owned, 0} { // before Linux 5.12, tables have no owner
		var b nft.Batch
		t.rules(&b, ifi.Index, flags)
		if err = conn.CommitInParts(&b); err == nil {
			return t, nil
		}
		_ = conn.Remove(nft.Netdev, t.name) // the parts before the error; if this fails, err has the cause
	}
	return nil, fmt.Errorf("forwarding: table on %s: %w", cfg.Device, errors.Join(err, conn.Close()))
}

// Clean removes the tables of killed processes where the kernel does not do so. Call it at start.
func Clean() error {
	conn, err := nft.Open()
	if err != nil {
		return fmt.Errorf("forwarding: %w", err)
	}
	defer conn.Close()
	tables, err := conn.Tables()
	for _, t := range tables {
		if t.Family == nft.Netdev && t.Owner == 0 && strings.HasPrefix(t.Name, prefix) {
			err = errors.Join(err, conn.Remove(t.Family, t.Name))
		}
	}
	return err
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

// backendByID returns the backend that has a number, or an invalid address if there is none.
func (t *Table) backendByID(number []byte) netip.Addr {
	for a, id := range t.ids {
		if bytes.Equal(nft.NumberKey(id), number) {
			return a
		}
	}
	return netip.Addr{}
}

// Set replaces the backends of a service. Existing flows stay with their backends, as long as these are in the
// new list; the other flows move. After an error, new flows may already follow the new list while some of the other
// flows have not moved. Then call Set again.
func (t *Table) Set(port uint16, backends []Backend) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return errors.New("forwarding: closed")
	}
	if err := t.setSlots(port, backends); err != nil {
		return fmt.Errorf("forwarding: backends of port %d: %w", port, err)
	}
	present := make(map[string]bool) // by number, as in the kernel's maps
	for _, be := range backends {
		present[string(nft.NumberKey(t.ids[be.Addr.Unmap()]))] = true
	}
	if err := retryOnNotFound(func() error { return t.deleteFlows(port, present) }); err != nil {
		return fmt.Errorf("forwarding: flows of port %d: %w", port, err)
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
		var entries []nft.Entry
		for slot, owner := range table {
			entries = append(entries, nft.Entry{Key: nft.NumberKey(uint32(slot)), Value: nft.NumberKey(t.ids[netip.MustParseAddr(owner)])})
		}
		b.Entries(nft.Netdev, t.name, name, entries)
	}
	if err := t.conn.Commit(&b); err != nil {
		return err
	}
	maps.Copy(t.slots, next)
	return nil
}

// deleteFlows removes the remembered flows whose backend is not present, so that their next packets go to another one. There
// can be a million, too many for one batch. A batch with a flow that has just ended fails as a whole; the others still
// count, and forget returns ErrNotFound in the end.
func (t *Table) deleteFlows(port uint16, present map[string]bool) (ended error) {
	for _, f := range families {
		for _, p := range protocols {
			flows := flowsOf(p.name, port, f)
			all, err := t.conn.ReadEntries(nft.Netdev, t.name, flows)
			if err != nil {
				return err
			}
			var gone [][]byte
			for _, e := range all {
				if !present[string(e.Value)] {
					gone = append(gone, e.Key)
				}
			}
			for chunk := range slices.Chunk(gone, nft.MaxElements) {
				var b nft.Batch
				b.Forget(nft.Netdev, t.name, flows, chunk)
				if err := t.conn.Commit(&b); errors.Is(err, nft.ErrNotFound) {
					ended = err
				} else if err != nil {
					return err
				}
			}
		}
	}
	return ended
}

// Exception is a flow whose backend is not the one that the table would give it now.
type Exception struct {
	UDP     bool
	Port    uint16 // of the service
	Client  netip.AddrPort
	VIP     netip.Addr
	Backend netip.Addr
}

// Exceptions returns at most MaxExceptions flows for each service, protocol and address family.
func (t *Table) Exceptions() (all []Exception, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return nil, errors.New("forwarding: closed")
	}
	for _, s := range t.cfg.Services {
		for _, f := range families {
			table := t.slots[slotsOf(s.Port, f)]
			for _, p := range protocols {
				entries, err := t.conn.ReadEntries(nft.Netdev, t.name, flowsOf(p.name, s.Port, f))
				if err != nil {
					return nil, fmt.Errorf("forwarding: %w", err)
				}
				n := 0
				for _, e := range entries {
					x, ok := t.exception(f, e)
					if !ok || n == MaxExceptions || len(table) > 0 && table[slots.SlotOf(e.Key[:f.Source.Len+4], seed)] == x.Backend.String() {
						continue
					}
					x.Port, x.UDP = s.Port, p.number == unix.IPPROTO_UDP
					all, n = append(all, x), n+1
				}
			}
		}
	}
	return all, nil
}

// exception reads an entry of a map of flows.
func (t *Table) exception(f *nft.IP, e nft.Entry) (x Exception, ok bool) {
	n := int(f.Source.Len)
	if x.Backend = t.backendByID(e.Value); len(e.Key) < 2*n+4 || !x.Backend.IsValid() {
		return x, false
	}
	client, _ := netip.AddrFromSlice(e.Key[:n])
	x.Client = netip.AddrPortFrom(client, uint16(e.Key[n])<<8|uint16(e.Key[n+1]))
	x.VIP, _ = netip.AddrFromSlice(e.Key[n+4 : 2*n+4])
	return x, true
}

// Import remembers flows of another balancer. It ignores flows of services that this table does not have.
func (t *Table) Import(flows []Exception) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return errors.New("forwarding: closed")
	}
	by := make(map[string][]nft.Entry)
	for _, x := range flows {
		i := 0
		if x.Client.Addr().Is6() {
			i = 1
		}
		if x.VIP.Is6() != x.Client.Addr().Is6() || x.Backend.Is6() != x.VIP.Is6() ||
			!slices.ContainsFunc(t.cfg.Services, func(s Service) bool { return s.Port == x.Port }) {
			continue
		}
		if t.ids[x.Backend] == 0 {
			if err := t.register(families[i], x.Backend); err != nil {
				return fmt.Errorf("forwarding: backends of another balancer: %w", err)
			}
		}
		proto := protocols[0].name
		if x.UDP {
			proto = protocols[1].name
		}
		name := flowsOf(proto, x.Port, families[i])
		by[name] = append(by[name], nft.Entry{
			Key:   nft.Key(x.Client.Addr().AsSlice(), nft.Port(x.Client.Port()), x.VIP.AsSlice()),
			Value: nft.NumberKey(t.ids[x.Backend]),
		})
	}
	var errs []error
	for name, entries := range by {
		errs = append(errs, retryOnNotFound(func() error { return t.importEntries(name, entries) }))
	}
	return errors.Join(errs...)
}

// importEntries puts entries into a map of flows.
func (t *Table) importEntries(name string, entries []nft.Entry) error {
	known, err := t.conn.ReadEntries(nft.Netdev, t.name, name)
	if err != nil {
		return fmt.Errorf("forwarding: %w", err)
	}
	old := make(map[string]bool, len(known))
	for _, e := range known {
		old[string(e.Key)] = true
	}
	for chunk := range slices.Chunk(entries, nft.MaxElements/2) {
		var present [][]byte // remove known flows first: adding them again restarts their timeout
		for _, e := range chunk {
			if old[string(e.Key)] {
				present = append(present, e.Key)
			}
		}
		var b nft.Batch
		b.Forget(nft.Netdev, t.name, name, present)
		b.Entries(nft.Netdev, t.name, name, chunk)
		if err := t.conn.Commit(&b); err != nil {
			return fmt.Errorf("forwarding: flows of another balancer: %w", err)
		}
	}
	return nil
}

// Traffic counts the TCP segments that were sent to a backend. A client sends others only after it has got the
// backend's answer to its SYN.
type Traffic struct{ SYNs, Others uint64 }

// Traffic returns the counts of all backends that the table has ever had.
func (t *Table) Traffic() (map[netip.Addr]Traffic, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return nil, errors.New("forwarding: closed")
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
		return 0, errors.New("forwarding: closed")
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
