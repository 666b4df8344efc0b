package nat

import (
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// prefix begins the name of every table of this package.
const prefix = "tandem_nat_"

// groupPrefix begins the names of a group's tables. It has a hash in place of the group, which may be any text.
func groupPrefix(group string) string {
	h := fnv.New32a()
	h.Write([]byte(group))
	return fmt.Sprintf("%s%08x_", prefix, h.Sum32())
}

// ErrNoTable is part of the error of a [Translator] that translates nothing, since it has no table.
var ErrNoTable = errors.New("the table is missing")

// table is one table in the kernel.
type table struct {
	conn  *nft.Conn
	name  string
	cfg   Config
	relay []netip.Addr // as in force

	backends map[string][]Backend        // as in the maps of slots
	fenced   map[string][]netip.AddrPort // as in setFenced
	known    map[netip.AddrPort]bool     // as in setBackends
	routed   bool                        // setOpened is filled
	hostErr  error                       // why the kernel has refused the chains for clients and backends on this host
}

// openTable puts a table in force, with its backends. known are those that have connections.
func openTable(conn *nft.Conn, group string, p *Plan, known map[netip.AddrPort]bool) (t *table, err error) {
	for _, extras := range []bool{true, false} { // a kernel may be built without timeouts or events for single connections
		t = &table{conn: conn, name: fmt.Sprintf("%s%08x", groupPrefix(group), rand.Uint32()), cfg: p.Config}
		t.backends, t.fenced = make(map[string][]Backend), make(map[string][]netip.AddrPort)
		body, hooks := t.builder(), t.builder()
		body.body(extras)
		hooks.hooks()
		if err = conn.CommitInParts(body.Batch); err == nil {
			err = t.setBackends(p, known, false)
		}
		if err == nil {
			err = conn.Commit(hooks.Batch)
		}
		if err == nil {
			host := t.builder()
			host.hostHooks()
			t.hostErr = conn.Commit(host.Batch)
			return t, nil
		}
		_ = conn.Remove(nft.Inet, t.name) // the parts before the error; if this fails, err has the cause
	}
	return nil, fmt.Errorf("the table for address translation, which needs Linux 5.10 with nftables' NAT: %w", err)
}

func (t *table) builder() builder { return builder{new(nft.Batch), t.name, &t.cfg} }

// inForce reports whether packets still meet the table, or its twin.
func (t *table) inForce() bool {
	chains, err := t.conn.Counters(nft.Inet, t.name)
	return err != nil || len(chains) > 0
}

// setBackends makes new connections go to the plan's backends. The table also recognises the packets of those in others.
// On the active balancer, lost backends are fenced in the same transaction, so two servers never get writes at once.
func (t *table) setBackends(p *Plan, others map[netip.AddrPort]bool, active bool) error {
	backends := p.Backends
	known := make(map[netip.AddrPort]bool, len(t.known))
	maps.Copy(known, others)
	for _, all := range backends {
		for _, b := range all {
			known[b.Addr] = true
		}
	}
	if err := t.setKnown(known); err != nil {
		return fmt.Errorf("the addresses of the backends: %w", err)
	}
	var errs []error
	for i, s := range t.cfg.Services {
		var fenced []netip.AddrPort
		if active {
			former := slices.DeleteFunc(slices.Clone(t.fenced[s.Name]), func(a netip.AddrPort) bool { return !known[a] })
			for _, b := range t.backends[s.Name] {
				former = append(former, b.Addr)
			}
			fenced = p.lost(&s, former)
		}
		if slices.Equal(t.backends[s.Name], backends[s.Name]) && slices.Equal(t.fenced[s.Name], fenced) {
			continue
		}
		b := t.builder()
		b.fence(&s, t.fenced[s.Name], fenced)
		b.fillSlots(i, backends[s.Name])
		if err := t.conn.Commit(b.Batch); err != nil {
			errs = append(errs, fmt.Errorf("the backends of %s: %w", s.Name, err))
			continue
		}
		t.backends[s.Name], t.fenced[s.Name] = backends[s.Name], fenced
	}
	return errors.Join(errs...)
}

// setKnown changes setBackends. It never empties the set, so no backend is unknown for a moment.
func (t *table) setKnown(known map[netip.AddrPort]bool) error {
	if t.known == nil {
		t.known = make(map[netip.AddrPort]bool)
	}
	missingIn := func(all, other map[netip.AddrPort]bool) []netip.AddrPort {
		return slices.DeleteFunc(slices.Collect(maps.Keys(all)), func(a netip.AddrPort) bool { return other[a] })
	}
	for part := range slices.Chunk(slices.Concat(missingIn(known, t.known), missingIn(t.known, known)), nft.MaxElements/2) {
		b := t.builder()
		for _, a := range part {
			change := b.Forget
			if known[a] {
				change = b.Elements
			}
			change(nft.Inet, t.name, setBackends+nft.IPOf(a.Addr()).Name, [][]byte{addrPortKey(a)})
		}
		if err := t.conn.Commit(b.Batch); err != nil {
			return err
		}
		for _, a := range part {
			if t.known[a] = true; !known[a] {
				delete(t.known, a)
			}
		}
	}
	return nil
}

// counters are what the counting sets have for one service: packets, but bytes for countIn and countOut.
type counters [len(counterSets)]uint64

// addCounters adds the table's counts to those in all, by the service's name.
func (t *table) addCounters(all map[string]counters) error {
	for i, set := range counterSets {
		for _, f := range families {
			counts, err := t.conn.KeyCounts(nft.Inet, t.name, set+f.Name)
			if err != nil {
				return err
			}
			for _, s := range t.cfg.Services {
				sum := all[s.Name]
				for _, vip := range vipsOf(&s, f) {
					if n := counts[string(addrPortKey(netip.AddrPortFrom(vip, s.Port)))]; i >= countIn {
						sum[i] += n.Bytes
					} else {
						sum[i] += n.Packets
					}
				}
				all[s.Name] = sum
			}
		}
	}
	return nil
}

// tablesOf returns the names of this package's tables, whichever process has made them.
func tablesOf(conn *nft.Conn) (names []string, err error) {
	tables, err := conn.Tables()
	for _, t := range tables {
		if t.Family == nft.Inet && strings.HasPrefix(t.Name, prefix) {
			names = append(names, t.Name)
		}
	}
	return names, err
}

// Clean removes the tables that a killed process has left, except those of these groups, and turns off the forwarding that
// was turned on for them. It returns the names of the removed tables. Call it only while no [Translator] has a table.
func Clean(keep ...string) (removed []string, err error) {
	conn, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return removeTables(conn, func(name string) bool {
		return !slices.ContainsFunc(keep, func(group string) bool { return strings.HasPrefix(name, groupPrefix(group)) })
	})
}
