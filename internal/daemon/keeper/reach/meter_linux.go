package reach

import (
	"errors"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// The meter counts the SYNs and datagrams of real clients before the host's firewall and after it, in all and by port. It
// also keeps the address of one client of each port. These are the names of its chains, and of their sets.
const (
	offered    = "offered"
	admitted   = "admitted"
	setPorts   = "ports"
	setSampled = "sampled" // the ports that have a recent entry in setClients
	setClients = "clients"
)

// meter is the layout of that table.
type meter struct {
	devices          []device
	ports, forwarded []status.Port
	nat              bool // a rule that asks for a connection turns tracking on, so only then is there one
}

func (m meter) build(b builder) {
	for _, chain := range []string{offered, admitted, setForwarded} {
		b.chain(chain)
		b.rule(chain, nft.Probe, nft.Accept)
		b.rule(chain, nft.FromLoopback, nft.Accept)
		b.rule(chain, nft.NotForUs(), nft.Accept)
		b.rule(chain, nft.Count)
		b.chain("if_" + chain)
		b.rule("if_"+chain, tcp, nft.SYN, nft.Goto(chain))
		b.rule("if_"+chain, protocols[1].packets, nft.Goto(chain))
	}
	for _, f := range flavoursOf(m.ports) {
		key := []nft.Field{f.Addr, nft.Service}
		b.portSet(f, setPorts, m.ports)
		b.portSet(f, setForwarded, m.forwarded)
		b.set(nft.KeySet{Name: f.set(offered), Key: key, Size: maxPorts})
		b.set(nft.KeySet{Name: f.set(admitted), Key: key, Size: maxPorts})
		b.set(nft.KeySet{Name: f.set(setSampled), Key: key, Timeout: Interval, Size: 2 * maxPorts})
		b.set(nft.KeySet{Name: f.set(setClients), Key: append(key, f.Addr), Timeout: Interval + retryInterval, Size: 3 * maxPorts})
		b.rule(offered, f.to(setPorts), nft.CountIn(f.set(offered), f.Dest, f.Tuple().ServerPort))
		direct := admit(b, f, "direct", f.Dest, f.Tuple().ServerPort)
		b.rule(admitted, f.to(setPorts), direct)
		b.rule(setForwarded, f.to(setForwarded), direct)
		if addr, port := f.Original(); m.nat {
			b.rule(admitted, f.match(), nft.New, nft.Translated, nft.In(f.set(setPorts), addr, port), admit(b, f, "translated", addr, port))
		}
	}
	b.hook(nft.Chain{Name: "input", Hook: nft.HookIn, Priority: last}, nft.Goto("if_"+admitted))
	b.hook(nft.Chain{Name: "forward", Hook: nft.HookForward, Priority: last}, nft.Goto("if_"+admitted))
	b.hook(nft.Chain{Name: "prerouting", Hook: nft.HookPrerouting, Priority: afterDefragmenting}, nft.Goto("if_"+offered))
	if len(m.forwarded) > 0 {
		b.ingress("before_forward", m.devices, beforeForward, nft.Goto("if_"+setForwarded))
	}
}

// admit adds a chain that counts a packet under this address and port, and returns the verdict that leads there.
func admit(b builder, f flavour, name string, addr, port nft.Load) nft.Part {
	chain := f.set(name)
	b.chain(chain)
	b.rule(chain, f.match(), nft.CountIn(f.set(admitted), addr, port))
	b.rule(chain, f.match(), nft.In(f.set(setSampled), addr, port), nft.Accept)
	b.rule(chain, f.match(), nft.AddTo(f.set(setSampled), addr, port), nft.AddTo(f.set(setClients), addr, port, f.Source))
	return nft.Goto(chain)
}

// afterDefragmenting is a priority before the raw table, from which on a datagram in fragments counts once.
const afterDefragmenting = -399

// read returns all that a table has counted.
func (m meter) read(conn *nft.Conn, table string) (Traffic, error) {
	total, err := conn.Counters(nft.Inet, table)
	all := Traffic{Dropped: int(total[offered].Packets - total[admitted].Packets), Ports: make(map[status.Port]PortTraffic)}
	for _, f := range flavoursOf(m.ports) {
		before, err1 := conn.KeyCounts(nft.Inet, table, f.set(offered))
		after, err2 := conn.KeyCounts(nft.Inet, table, f.set(admitted))
		clients, err3 := conn.KeyCounts(nft.Inet, table, f.set(setClients))
		err = errors.Join(err, err1, err2, err3)
		add := func(key string, client netip.Addr) {
			all.Ports[status.Port{Addr: parseKey(key), UDP: f.udp}] = PortTraffic{int(after[key].Packets), int(before[key].Packets - after[key].Packets), client}
		}
		for _, counts := range []map[string]nft.Counter{before, after} {
			for key := range counts {
				add(key, netip.Addr{})
			}
		}
		for key := range clients {
			at := len(key) - int(f.Source.Len)
			client, _ := netip.AddrFromSlice([]byte(key[at:]))
			add(key[:at], client)
		}
	}
	return all, err
}

// since returns what has been counted after an earlier reading.
func (t Traffic) since(earlier Traffic) *Traffic {
	d := &Traffic{Dropped: t.Dropped - earlier.Dropped, Ports: make(map[status.Port]PortTraffic, len(t.Ports))}
	for p, n := range t.Ports {
		d.Ports[p] = PortTraffic{n.Passed - earlier.Ports[p].Passed, n.Dropped - earlier.Ports[p].Dropped, n.Client}
	}
	return d
}
