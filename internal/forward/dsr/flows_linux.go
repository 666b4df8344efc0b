package dsr

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Flow is a TCP connection or a flow of datagrams, with its backend.
type Flow struct {
	UDP     bool
	Port    uint16 // of the service
	Client  netip.AddrPort
	VIP     netip.Addr
	Backend netip.Addr
}

// key returns the flow's key in the kernel's maps.
func (x Flow) key() []byte {
	return nft.Key(x.Client.Addr().AsSlice(), nft.Port(x.Client.Port()), x.VIP.AsSlice())
}

// home returns the map that a copy of the flow belongs in.
func (x Flow) home() string {
	if x.UDP {
		return flowsOf("udp", x.Port, nft.IPOf(x.VIP))
	}
	return openOf(x.Port, nft.IPOf(x.VIP))
}

// Connections returns the TCP connections that their clients have not closed.
func (t *Table) Connections() ([]Flow, error) {
	return t.list([]string{"open"}, MaxOpen, everyFlow)
}

func everyFlow(slots.Table, nft.Entry, Flow) bool { return true }

// Exceptions returns the flows whose backend is not the one that the table would give them now.
func (t *Table) Exceptions() ([]Flow, error) {
	return t.list([]string{"open", "tcp", "udp"}, MaxExceptions, func(table slots.Table, e nft.Entry, x Flow) bool {
		client := e.Key[:x.VIP.BitLen()/8+4]
		return len(table) == 0 || table[slots.SlotOf(client, seed)] != x.Backend.String()
	})
}

// list returns the wanted flows of the maps of these kinds, at most limit of each map.
func (t *Table) list(kinds []string, limit int, wanted func(slots.Table, nft.Entry, Flow) bool) (all []Flow, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return nil, errClosed
	}
	backends := make(map[string]netip.Addr, len(t.ids)) // by number, as in the kernel's maps
	for addr, id := range t.ids {
		backends[string(nft.NumberKey(id))] = addr
	}
	for _, s := range t.cfg.Services {
		for _, f := range families {
			table, n := t.slots[slotsOf(s.Port, f)], int(f.Source.Len)
			for _, kind := range kinds {
				entries, err := t.conn.ReadEntries(nft.Netdev, t.name, flowsOf(kind, s.Port, f))
				if err != nil {
					return nil, fmt.Errorf("forwarding: %w", err)
				}
				end := len(all) + limit
				for _, e := range entries {
					x := Flow{UDP: kind == "udp", Port: s.Port, Backend: backends[string(e.Value)]}
					if len(e.Key) < 2*n+4 || !x.Backend.IsValid() || len(all) == end {
						continue
					}
					client, _ := netip.AddrFromSlice(e.Key[:n])
					x.Client = netip.AddrPortFrom(client, uint16(e.Key[n])<<8|uint16(e.Key[n+1]))
					if x.VIP, _ = netip.AddrFromSlice(e.Key[n+4 : 2*n+4]); wanted(table, e, x) {
						all = append(all, x)
					}
				}
			}
		}
	}
	return all, nil
}

// Import remembers flows of another balancer, in place of what the table knows of them. It returns the connections among
// them of which this table has forwarded a packet since they were last imported, if that was within [CopyMargin].
func (t *Table) Import(flows []Flow) (carried []Flow, err error) {
	err = t.change(flows, func(name string, flows []Flow) error {
		known, err := t.entries(name)
		if err != nil {
			return err
		}
		if flows[0].UDP {
			return t.store(name, flows, known, 0)
		}
		timeout := t.service(flows[0].Port).TCP
		for _, x := range flows {
			if e := known[string(x.key())]; t.leadsTo(e, x.Backend) && e.Expires <= timeout {
				carried = append(carried, x)
			}
		}
		return t.store(name, flows, known, timeout+CopyMargin)
	})
	return carried, err
}

// Merge remembers flows of another balancer, except those that the table knows with another backend.
func (t *Table) Merge(flows []Flow) error {
	return t.change(flows, func(name string, flows []Flow) error {
		known, err := t.entries(name)
		if err != nil {
			return err
		}
		return t.store(name, slices.DeleteFunc(slices.Clone(flows), func(x Flow) bool {
			e, ok := known[string(x.key())]
			return ok && !t.leadsTo(e, x.Backend)
		}), known, 0)
	})
}

// entries returns the entries of a map, by their keys.
func (t *Table) entries(name string) (map[string]nft.Entry, error) {
	list, err := t.conn.ReadEntries(nft.Netdev, t.name, name)
	byKey := make(map[string]nft.Entry, len(list))
	for _, e := range list {
		byKey[string(e.Key)] = e
	}
	return byKey, err
}

func (t *Table) leadsTo(e nft.Entry, backend netip.Addr) bool {
	return bytes.Equal(e.Value, nft.NumberKey(t.ids[backend]))
}

// service returns the service of a port, or nil.
func (t *Table) service(port uint16) *Service {
	if i := slices.IndexFunc(t.cfg.Services, func(s Service) bool { return s.Port == port }); i >= 0 {
		return &t.cfg.Services[i]
	}
	return nil
}

// Forget forgets copies of flows that have ended.
func (t *Table) Forget(flows []Flow) error {
	return t.change(flows, func(name string, flows []Flow) error {
		ended := make(map[[2]string]bool, len(flows))
		for _, x := range flows {
			ended[[2]string{string(x.key()), string(nft.NumberKey(t.ids[x.Backend]))}] = true
		}
		return t.deleteEntries(name, func(e nft.Entry) bool { return ended[[2]string{string(e.Key), string(e.Value)}] })
	})
}

// change calls do with the flows of each map. It ignores flows of services that this table does not have.
func (t *Table) change(flows []Flow, do func(name string, flows []Flow) error) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == nil {
		return errClosed
	}
	by := make(map[string][]Flow)
	for _, x := range flows {
		if x.VIP.Is6() == x.Client.Addr().Is6() && x.Backend.Is6() == x.VIP.Is6() && t.service(x.Port) != nil {
			by[x.home()] = append(by[x.home()], x)
		}
	}
	for name, flows := range by {
		if failed := retryOnNotFound(func() error { return do(name, flows) }); failed != nil {
			err = errors.Join(err, fmt.Errorf("forwarding: flows of another balancer: %w", failed))
		}
	}
	return err
}

// store puts flows into a map that has the known entries, for the time given, or with 0 for the map's timeout. If a flow comes
// twice, the last one counts. Connections for which the list has no room go among the other flows.
func (t *Table) store(name string, flows []Flow, known map[string]nft.Entry, expires time.Duration) error {
	isKnown := func(key []byte) bool { return known[string(key)].Key != nil }
	var fresh, beyond []nft.Entry
	room := MaxOpen - len(known)
	done := make(map[string]bool, len(flows))
	for _, x := range slices.Backward(flows) {
		key := x.key()
		if done[string(key)] {
			continue
		}
		if t.ids[x.Backend] == 0 {
			if err := t.register(nft.IPOf(x.Backend), x.Backend); err != nil {
				return err
			}
		}
		done[string(key)] = true
		switch e := (nft.Entry{Key: key, Value: nft.NumberKey(t.ids[x.Backend]), Expires: expires}); {
		case x.UDP || isKnown(key):
			fresh = append(fresh, e)
		case room > 0:
			fresh, room = append(fresh, e), room-1
		default:
			beyond = append(beyond, e)
		}
	}
	// That map may be too large to read. The kernel refuses a batch with a flow that it knows with another backend.
	var refused error
	for chunk := range slices.Chunk(beyond, nft.MaxElements/2) {
		var b nft.Batch
		b.Entries(nft.Netdev, t.name, flowsOf("tcp", flows[0].Port, nft.IPOf(flows[0].VIP)), chunk)
		refused = cmp.Or(refused, t.conn.Commit(&b))
	}
	for chunk := range slices.Chunk(fresh, nft.MaxElements/2) {
		var present [][]byte
		for _, e := range chunk {
			if isKnown(e.Key) {
				present = append(present, e.Key)
			}
		}
		var b nft.Batch
		b.Forget(nft.Netdev, t.name, name, present)
		b.Entries(nft.Netdev, t.name, name, chunk)
		if err := t.conn.Commit(&b); err != nil {
			return err
		}
	}
	return refused
}

// inherit takes the flows of the tables with this prefix that a killed process has left. It reads what it can: such a
// table may be of another version or configuration, and without its flows the hash still finds most backends.
func (t *Table) inherit(prefix string) {
	names, _ := t.conn.Unowned(nft.Netdev, prefix)
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return name == t.name }) {
		old := &Table{name: name, conn: t.conn, ids: make(map[netip.Addr]uint32)}
		for _, f := range families {
			backends, _ := t.conn.ReadEntries(nft.Netdev, name, backendsOf(f))
			for _, e := range backends {
				if addr, ok := netip.AddrFromSlice(e.Value); ok && len(e.Key) == 4 {
					old.ids[addr] = binary.NativeEndian.Uint32(e.Key)
				}
			}
		}
		for _, s := range t.cfg.Services {
			old.cfg.Services = []Service{s}
			flows, _ := old.list([]string{"open", "udp"}, MaxOpen, everyFlow)
			_ = t.Merge(flows)
		}
	}
}
