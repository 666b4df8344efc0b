package reach

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// tablePrefix begins the names of this package's tables. They have no owner on any kernel: one that a killed keeper leaves
// harms no client, and one that is flushed is made again before the next probe.
const tablePrefix = "tandem_probe_"

// Priorities of chains.
const (
	first         = math.MinInt32 + 1
	last          = math.MaxInt32 - 1 // connection tracking keeps an entry only after this
	beforeForward = -11               // package dsr sends packets on at -10
	beforeSNAT    = 98
)

var (
	families  = []*nft.IP{nft.IP4, nft.IP6}
	protocols = []protocol{{"tcp", false, nft.Protocol(unix.IPPROTO_TCP)}, {"udp", true, nft.Protocol(unix.IPPROTO_UDP)}}
	tcp       = protocols[0].packets
)

type protocol struct {
	name    string
	udp     bool
	packets nft.Part
}

// layout is all that the rules of a table are made of.
type layout interface{ build(builder) }

// table is one table of the inet family.
type table struct {
	name   string // "": there is none
	layout layout
	rules  int
}

// ensure makes a new table unless this one is whole and has that layout. The old one is left to removeTables.
func (t *table) ensure(conn *nft.Conn, want layout) (renewed bool, err error) {
	if t.name != "" && reflect.DeepEqual(t.layout, want) {
		if rules, err := conn.Rules(nft.Inet, t.name); err != nil || rules == t.rules {
			return false, err
		}
	}
	*t = table{}
	// With a new name each time, a copy from a saved ruleset is not taken for the present table.
	b := builder{new(nft.Batch), fmt.Sprintf("%s%08x", tablePrefix, rand.Uint32())}
	b.Table(nft.Inet, b.table, 0)
	want.build(b)
	if err := conn.CommitInParts(b.Batch); err != nil {
		return true, err
	}
	rules, err := conn.Rules(nft.Inet, b.table)
	if err == nil && rules == 0 {
		err = errors.New("another program has removed the table")
	}
	if err == nil {
		*t = table{b.table, want, rules}
	}
	return true, err
}

// removeTables removes this package's tables, except the named ones.
func removeTables(conn *nft.Conn, except ...string) (removed []string, err error) {
	all, err := conn.Unowned(nft.Inet, tablePrefix)
	for _, name := range all {
		if slices.Contains(except, name) {
			continue
		}
		if err := conn.Remove(nft.Inet, name); err != nil {
			return removed, err
		}
		removed = append(removed, name)
	}
	return removed, err
}

// Clean removes the tables that a killed keeper has left, and returns their names.
func Clean() ([]string, error) {
	conn, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return removeTables(conn)
}

// builder adds commands for one table to a batch.
type builder struct {
	*nft.Batch
	table string
}

func (b builder) set(s nft.KeySet)                     { b.KeySet(nft.Inet, b.table, s) }
func (b builder) chain(name string)                    { b.SubChain(nft.Inet, b.table, name) }
func (b builder) rule(chain string, parts ...nft.Part) { b.Rule(nft.Inet, b.table, chain, parts...) }

// hook adds a chain at a hook, with one rule.
func (b builder) hook(c nft.Chain, rule ...nft.Part) {
	b.Chain(nft.Inet, b.table, c)
	b.rule(c.Name, rule...)
}

// ingress is hook for the ingress of each device.
func (b builder) ingress(name string, devices []device, priority int32, rule ...nft.Part) {
	for _, d := range devices {
		b.hook(nft.Chain{Name: fmt.Sprint(name, d.index), Hook: nft.HookInetIngress, Priority: priority, Device: d.name}, rule...)
	}
}

type device struct {
	name  string
	index int // an interface that is created again needs a new chain
}

// flavour is a version of IP with a transport protocol.
type flavour struct {
	*nft.IP
	protocol
}

// flavoursOf returns those that occur among some ports.
func flavoursOf(ports []status.Port) (all []flavour) {
	for _, ip := range families {
		for _, p := range protocols {
			if f := (flavour{ip, p}); slices.ContainsFunc(ports, f.has) {
				all = append(all, f)
			}
		}
	}
	return all
}

func (f flavour) has(p status.Port) bool { return nft.IPOf(p.Addr.Addr()) == f.IP && p.UDP == f.udp }
func (f flavour) set(name string) string { return name + "_" + f.name + f.Name }
func (f flavour) match() nft.Part        { return slices.Concat(f.Packets(), f.packets) }

// to matches the packets for one of the ports of portSet.
func (f flavour) to(name string) nft.Part {
	return slices.Concat(f.match(), nft.In(f.set(name), f.Dest, f.Tuple().ServerPort))
}

// portSet adds a set with those of the ports that have a flavour.
func (b builder) portSet(f flavour, name string, ports []status.Port) {
	b.set(nft.KeySet{Name: f.set(name), Key: []nft.Field{f.Addr, nft.Service}})
	var keys [][]byte
	for _, p := range ports {
		if f.has(p) {
			keys = append(keys, nft.Key(p.Addr.Addr().AsSlice(), nft.Port(p.Addr.Port())))
		}
	}
	for part := range slices.Chunk(keys, nft.MaxElements) {
		b.Elements(nft.Inet, b.table, f.set(name), part)
	}
}

// parseKey reads an address and a port from a key of the kernel.
func parseKey(key string) netip.AddrPort {
	const portLen = 4 // with its padding
	addr, _ := netip.AddrFromSlice([]byte(key[:len(key)-portLen]))
	return netip.AddrPortFrom(addr, binary.BigEndian.Uint16([]byte(key[len(key)-portLen:])))
}
