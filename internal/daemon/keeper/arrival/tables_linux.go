package arrival

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Priorities at the ingress. Package dsr sends packets on at -10, and package handover at 0.
const meterPriority, detourPriority = -12, -1

// maxKeys bounds each set. Further clients are served as usual, but give no evidence against the successor.
const maxKeys = nft.MaxElements

// Names of chains and sets. If there is one for each address family, the family's name follows.
const (
	chainIngress, chainOutput, chainPeer, chainSent = "arriving", "output", "from_peer", "sent"
	proxied, unproxied                              = "proxied", "unproxied" // a chain, and a set of ports
	setTried, setPassed, setServed, setRescued      = "tried", "passed", "served", "rescued"
	chainInput, setAnswered                         = "input", "answered"
)

const etherSource = 6 // its offset in a frame

var (
	families = []*nft.IP{nft.IP4, nft.IP6}
	tcp, udp = nft.Protocol(unix.IPPROTO_TCP), nft.Protocol(unix.IPPROTO_UDP)
	// dataOrEnd matches a segment with PSH or FIN, which a host sends only after a whole handshake.
	dataOrEnd = nft.NotMasked(nft.TransportHeader, 13, []byte{0x09}, []byte{0})
)

func attemptKey(t nft.Tuple) []nft.Load { return []nft.Load{t.Server, t.ServerPort, t.Client} }
func flowKey(t nft.Tuple) []nft.Load    { return append(attemptKey(t), t.ClientPort) }

// meterRules count, and let every packet pass. A port has served a client if that has replied to its SYN-ACK, be it with the
// reset of a port check. A flood of SYNs may fill the set for that, so it also counts if the port has sent data.
func (c *Config) meterRules(b builder) {
	for name, ports := range map[string][]uint16{proxied: c.Proxied, unproxied: c.Others} {
		b.KeySet(b.family, b.table, nft.KeySet{Name: name, Key: []nft.Field{nft.Service}})
		for _, p := range ports {
			b.Elements(b.family, b.table, name, [][]byte{nft.Key(nft.Port(p))})
		}
	}
	for _, name := range []string{proxied, unproxied, chainPeer, chainSent} {
		b.SubChain(b.family, b.table, name)
	}
	b.Chain(b.family, b.table, nft.Chain{Name: chainInput, Hook: nft.HookIn}) // a reply on a detour does not get here
	b.Chain(b.family, b.table, nft.Chain{Name: chainOutput, Hook: nft.HookOut})
	b.rule(proxied, nft.Count)
	b.rule(unproxied, nft.Count)
	for _, f := range families {
		in := f.Tuple()
		out := in.Reversed()
		b.clientSets(f)
		b.set(setAnswered+f.Name, f.Addr, nft.Service, f.Addr, nft.Service)
		b.set(setServed+f.Name, f.Addr, nft.Service)
		b.set(setRescued+f.Name, f.Addr, nft.Service)
		b.rule(proxied, f.Packets(), tcp, nft.SYN, nft.CountIn(setTried+f.Name, attemptKey(in)...))
		b.rule(chainOutput, f.Packets(), tcp, nft.SYNACK, nft.In(setTried+f.Name, attemptKey(out)...),
			nft.AddTo(setAnswered+f.Name, flowKey(out)...))
		b.rule(chainInput, f.Packets(), tcp, nft.NotSYN, nft.In(setAnswered+f.Name, flowKey(in)...),
			nft.AddTo(setServed+f.Name, in.Server, in.ServerPort))
		b.rule(chainPeer, f.Packets(), tcp, nft.SYN, nft.In(proxied, in.ServerPort), nft.AddTo(setPassed+f.Name, flowKey(in)...))
		b.rule(chainSent, f.Packets(), nft.AddTo(setServed+f.Name, out.Server, out.ServerPort))
		b.rule(chainSent, f.Packets(), nft.In(setPassed+f.Name, flowKey(out)...), nft.AddTo(setRescued+f.Name, out.Server, out.ServerPort))
	}
	c.ingress(b, nft.HookInetIngress, meterPriority, nft.Goto(chainPeer))
	for _, vip := range c.VIPs {
		f := nft.IPOf(vip)
		source, dest := f.Tuple().ClientPort, f.Tuple().ServerPort
		b.rule(chainIngress, f.To(vip), tcp, nft.In(proxied, dest), nft.Goto(proxied))
		b.rule(chainIngress, f.To(vip), tcp, nft.In(unproxied, dest), nft.Goto(unproxied))
		b.rule(chainIngress, f.To(vip), udp, nft.In(unproxied, dest), nft.Goto(unproxied))
		b.rule(chainOutput, f.Packets(), f.Source.Is(vip.AsSlice()), tcp, dataOrEnd, nft.In(proxied, source), nft.Goto(chainSent))
	}
}

// detourRules send the new connections of the clients in setTried to the predecessor.
func (c *Config) detourRules(b builder) {
	c.ingress(b, nft.HookIngress, detourPriority, nft.Accept)
	for _, f := range families {
		b.clientSets(f)
	}
	for _, vip := range c.VIPs {
		f := nft.IPOf(vip)
		peer := slices.IndexFunc(c.Predecessor, func(a netip.Addr) bool { return nft.IPOf(a) == f })
		if peer < 0 {
			continue
		}
		flow := flowKey(f.Tuple())
		b.rule(chainIngress, f.To(vip), tcp, nft.SYN, nft.In(setTried+f.Name, attemptKey(f.Tuple())...), nft.AddTo(setPassed+f.Name, flow...))
		b.rule(chainIngress, f.To(vip), tcp, nft.In(setPassed+f.Name, flow...), nft.ForwardTo(c.Index, c.Predecessor[peer]))
	}
}

// ingress begins a chain whose further rules see only what clients have sent to this host.
func (c *Config) ingress(b builder, hook uint32, priority int32, fromPeer nft.Part) {
	b.Chain(b.family, b.table, nft.Chain{Name: chainIngress, Hook: hook, Priority: priority, Device: c.Device})
	b.rule(chainIngress, nft.NotForUs(), nft.Accept)
	b.rule(chainIngress, nft.Probe, nft.Accept)
	for _, mac := range c.PeerMACs {
		b.rule(chainIngress, nft.Equal(nft.LinkHeader, etherSource, mac), fromPeer)
	}
}

func fillDetours(b builder, all []Attempt) {
	for _, f := range families {
		var keys [][]byte
		for _, a := range all {
			if nft.IPOf(a.Client) == f {
				keys = append(keys, nft.Key(a.Port.Addr().AsSlice(), nft.Port(a.Port.Port()), a.Client.AsSlice()))
			}
		}
		b.Empty(b.family, b.table, setTried+f.Name)
		b.Elements(b.family, b.table, setTried+f.Name, keys[:min(len(keys), maxKeys/2)]) // the old keys still take room
	}
}

// read returns what meterRules have counted.
func (c *Config) read(t *table) (Counts, error) {
	packets, failed := t.conn.Counters(t.family, t.name)
	counts := Counts{
		At: time.Now(), Proxied: packets[proxied].Packets, Unproxied: packets[unproxied].Packets,
		Tried: make(map[Attempt]uint64), Served: make(map[netip.AddrPort]bool),
	}
	for _, f := range families {
		keys := func(set string) map[string]nft.Counter {
			all, err := t.conn.KeyCounts(t.family, t.name, set+f.Name)
			failed = errors.Join(failed, err)
			return all
		}
		for key, n := range keys(setTried) {
			counts.Tried[parseKey(f, key)] = n.Packets
		}
		for key := range keys(setServed) {
			counts.Served[parseKey(f, key).Port] = true
		}
		for key := range keys(setRescued) {
			counts.Rescued = parseKey(f, key).Port
		}
	}
	return counts, failed
}

// parseKey reads a VIP, its port, and a client if the key has one.
func parseKey(f *nft.IP, key string) Attempt {
	const portLen = 4 // with its padding
	b, n := []byte(key), f.Dest.Len
	vip, _ := netip.AddrFromSlice(b[:n])
	client, _ := netip.AddrFromSlice(b[n+portLen:])
	return Attempt{client, netip.AddrPortFrom(vip, binary.BigEndian.Uint16(b[n:]))}
}

// table goes with its process.
type table struct {
	conn   *nft.Conn
	family nft.Family
	name   string
	exists bool
}

func (t *table) create(rules func(builder)) error {
	protection, err := t.conn.Protection()
	if err != nil {
		return err
	}
	t.exists = true
	return t.change(func(b builder) {
		b.Table(t.family, t.name, protection.Transient())
		rules(b)
	})
}

func (t *table) change(commands func(builder)) error {
	b := builder{new(nft.Batch), t.family, t.name}
	commands(b)
	return t.conn.CommitInParts(b.Batch)
}

func (t *table) remove() {
	if t.exists {
		_ = t.conn.Remove(t.family, t.name) // from Linux 5.12, closing the socket does the same
	}
}

// builder adds commands for one table to a batch.
type builder struct {
	*nft.Batch
	family nft.Family
	table  string
}

func (b builder) rule(chain string, parts ...nft.Part) { b.Rule(b.family, b.table, chain, parts...) }

func (b builder) set(name string, key ...nft.Field) {
	b.KeySet(b.family, b.table, nft.KeySet{Name: name, Key: key, Size: maxKeys})
}

func (b builder) clientSets(f *nft.IP) {
	b.set(setTried+f.Name, f.Addr, nft.Service, f.Addr)
	b.set(setPassed+f.Name, f.Addr, nft.Service, f.Addr, nft.Service)
}
