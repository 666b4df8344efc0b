package nat

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sys/unix"
)

// A table looks like this, and has the same for IPv6. SERVICE is the connection's original destination and port.
// Where a rule looks at the packet's own destination, @services4 stands for the set of the packet's protocol.
//
//	chain prerouting { ip daddr . th dport @services4 goto choose4 }
//	chain choose4 { ip daddr VIP th dport PORT goto admitN_4 }
//	chain admitN_4 {
//		FLOW @closed4 accept
//		ip saddr & MASK @DENIED goto denied4;  ip saddr & MASK @ALLOWED goto pickN_4
//	}
//	chain pickN_4 { ct timeout set …;  ct event set …;  dnat to jhash CLIENT mod 997 map @slotsN_4 }
//	chain postrouting { SERVICE @services4 goto source4 }
//	chain source4 {
//		SERVICE with a source of its own: snat to it, or accept
//		ip daddr SUBNET, and the VIP is not in it: snat to that subnet's VIP
//		snat to ct original ip daddr
//	}
//	chain input { SERVICE @services4 goto count4;  STRAYS }
//	chain forward { SERVICE @services4 goto count4;  ct status dnat accept;  STRAYS;  iif @opened4 drop }
//	chain count4 { a backend's first answer is a bare reset: goto misdirected4;  SERVICE . BACKEND @fenced4 drop }
//	chain misdirected4 { FLOW @waiting4 drop;  FLOW @waited4 accept;  add FLOW to both, and drop }
//	chain before_handover { hook ingress priority -5;  packets of services and backends: set a bit of the mark }
//	chain after_handover  { hook ingress priority 5;   clear it }
//
// STRAYS are packets that were not translated:
//
//	FLOW @closed4 reject with tcp reset
//	ct state established,related accept
//	to @services4: SYN reject with tcp reset, others drop        (the client is denied, or there is no backend)
//	from @backends4 to a VIP, and not a SYN: drop                (the connection's copy has not come yet)
//
// Between the last two chains are the tables of package handover, which would send these packets to another balancer.
//
// A peer's probe ([nft.Probe]) gets a backend like a client. It is not counted, and keeps its source.

const (
	// seed is the same on all balancers, so that they find the same slot for a client.
	seed = 0x7a4de4
	// timeWait is how long a closed connection keeps its port: as long as a backend with Linux remembers it.
	timeWait = time.Minute
	// closedTime is how long the packets of a connection that was closed here get a reset.
	closedTime = 2 * time.Minute
	maxClosed  = 1 << 20
	// CopyWait is how long a client does not get the resets of a backend that does not know its connection. Its copy, with
	// the right backend, may be on the way. waitedTime is longer than TCP's longest pause between two attempts.
	CopyWait   = 10 * time.Second
	waitedTime = 3 * time.Minute
	maxWaiting = 1 << 16

	// Tandem's chains come before those of a firewall, which may reject strays or translate other addresses.
	filterPriority, dnatPriority, snatPriority = -150, -101, 99
	markPriority, unmarkPriority               = -5, 5
)

// Names of sets. The name of the address family follows, except for setOwnUDP.
const (
	setServices = "services" // of both protocols
	setBackends = "backends"
	setVIPs     = "vips"
	setClosed   = "closed"
	setFenced   = "fenced"
	setWaiting  = "waiting"
	setWaited   = "waited"
	setOpened   = "opened"
	setOwnUDP   = "own_udp"
)

// The sets that count, by service. They are read in this order, which is that of a first packet's way.
const (
	countDenied = iota
	countStarted
	countUnserved
	countPassed
	countIn
	countOut
)

var counterSets = [...]string{"denied", "started", "unserved", "passed", "bytes_in", "bytes_out"}

var (
	families = []*nft.IP{nft.IP4, nft.IP6}
	tcp, udp = nft.Protocol(unix.IPPROTO_TCP), nft.Protocol(unix.IPPROTO_UDP)

	overTCP    = transport{match: tcp, services: "tcp_services"}
	overUDP    = transport{match: udp, services: "udp_services", udp: true}
	transports = []transport{overTCP, overUDP}
)

// transport is TCP or UDP.
type transport struct {
	match    nft.Part
	services string // names the sets of the addresses and ports at which it is translated
	udp      bool
}

// toService matches the packets for a service that carries the protocol. The rule must also match the protocol itself.
func (p transport) toService(f *nft.IP, t nft.Tuple) nft.Part {
	return nft.In(p.services+f.Name, t.Server, t.ServerPort)
}

func slotsOf(service int, f *nft.IP) string { return fmt.Sprintf("slots%d_%s", service, f.Name) }

func addrPortKey(a netip.AddrPort) []byte { return nft.Key(a.Addr().AsSlice(), nft.Port(a.Port())) }

// flowKey is the key of setClosed.
func flowKey(from, to netip.AddrPort) []byte { return append(addrPortKey(from), addrPortKey(to)...) }

// builder adds commands for one table to a batch.
type builder struct {
	*nft.Batch
	table string
	cfg   *Config
}

func (b builder) set(s nft.KeySet)                     { b.KeySet(nft.Inet, b.table, s) }
func (b builder) chain(name string)                    { b.SubChain(nft.Inet, b.table, name) }
func (b builder) hook(c nft.Chain)                     { b.Chain(nft.Inet, b.table, c) }
func (b builder) rule(chain string, parts ...nft.Part) { b.Rule(nft.Inet, b.table, chain, parts...) }

func (b builder) add(set string, keys [][]byte) {
	for part := range slices.Chunk(keys, nft.MaxElements) {
		b.Elements(nft.Inet, b.table, set, part)
	}
}

// body makes the table with all sets, and the chains without a hook. No packet meets them yet. With extras, the rules
// set the timeouts and the events of a new connection.
func (b builder) body(extras bool) {
	b.Keep(nft.Inet, b.table, func(chain string) bool { return chain == "published_in" })
	b.set(nft.KeySet{Name: setOwnUDP, Key: []nft.Field{nft.Service}})
	for _, port := range b.cfg.OwnUDP {
		b.add(setOwnUDP, [][]byte{nft.Key(nft.Port(port))})
	}
	for _, f := range families {
		b.sets(f)
		b.chain("denied" + f.Name)
		b.rule("denied"+f.Name, nft.Probe, nft.Accept)
		b.rule("denied"+f.Name, f.Packets(), count(countDenied, f))
		b.chain("choose" + f.Name)
		for i := range b.cfg.Services {
			b.serviceRules(f, i, extras)
		}
		b.sourceRules(f)
		b.misdirectedRules(f)
		b.chain("count" + f.Name)
		b.rule("count"+f.Name, nft.Reply, nft.Dying, f.Packets(), tcp, nft.BareReset, nft.Goto("misdirected"+f.Name))
		b.rule("count"+f.Name, nft.Reply, f.Packets(), count(countOut, f), nft.Accept)
		b.rule("count"+f.Name, fenced(f), nft.Drop)
		b.rule("count"+f.Name, nft.Probe, nft.Accept)
		b.rule("count"+f.Name, f.Packets(), count(countIn, f))
	}
}

func (b builder) sets(f *nft.IP) {
	addrPort := []nft.Field{f.Addr, nft.Service}
	b.set(nft.KeySet{Name: setServices + f.Name, Key: addrPort})
	for _, p := range transports {
		b.set(nft.KeySet{Name: p.services + f.Name, Key: addrPort})
	}
	b.set(nft.KeySet{Name: setBackends + f.Name, Key: addrPort})
	b.set(nft.KeySet{Name: setVIPs + f.Name, Key: []nft.Field{f.Addr}})
	b.set(nft.KeySet{Name: setClosed + f.Name, Key: slices.Concat(addrPort, addrPort), Timeout: closedTime, Size: maxClosed})
	b.set(nft.KeySet{Name: setFenced + f.Name, Key: slices.Concat(addrPort, addrPort)})
	b.set(nft.KeySet{Name: setWaiting + f.Name, Key: slices.Concat(addrPort, addrPort), Timeout: CopyWait, Size: maxWaiting})
	b.set(nft.KeySet{Name: setWaited + f.Name, Key: slices.Concat(addrPort, addrPort), Timeout: waitedTime, Size: maxWaiting})
	b.set(nft.KeySet{Name: setOpened + f.Name, Key: []nft.Field{nft.InterfaceIndex}})
	for _, name := range counterSets {
		b.set(nft.KeySet{Name: name + f.Name, Key: addrPort})
	}
	for _, n := range b.cfg.Networks {
		if nft.IPOf(n.VIP) == f {
			b.add(setVIPs+f.Name, [][]byte{n.VIP.AsSlice()})
		}
	}
}

func count(counter int, f *nft.IP) nft.Part {
	addr, port := f.Original()
	return nft.CountIn(counterSets[counter]+f.Name, addr, port)
}

// vipsOf returns a service's VIPs of one family.
func vipsOf(s *Service, f *nft.IP) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(s.VIPs), func(a netip.Addr) bool { return nft.IPOf(a) != f })
}

// serviceRules admit the clients of a service, and choose their backends.
func (b builder) serviceRules(f *nft.IP, i int, extras bool) {
	s, t := &b.cfg.Services[i], f.Tuple()
	if len(vipsOf(s, f)) == 0 {
		return
	}
	admit, pick, denied := fmt.Sprintf("admit%d_%s", i, f.Name), fmt.Sprintf("pick%d_%s", i, f.Name), "denied"+f.Name
	b.set(nft.KeySet{Name: slotsOf(i, f), Key: []nft.Field{nft.Number}, Value: f.AddrPort(), Size: 2 * slots.Slots})
	b.chain(pick)
	if extras {
		b.rule(pick, nft.ReportEvents)
		for _, t := range []nft.Timeouts{{Protocol: unix.IPPROTO_TCP, Idle: s.TCP + IdleMargin, TimeWait: timeWait}, {Protocol: unix.IPPROTO_UDP, Idle: s.UDP}} {
			t.Name = fmt.Sprintf("idle%d_%d", t.Protocol, t.Idle.Milliseconds())
			b.Timeouts(nft.Inet, b.table, t)
			b.rule(pick, nft.UseTimeouts(t.Name))
		}
	}
	client := []nft.Load{t.Client, t.ClientPort}
	if s.ByAddress {
		client = client[:1]
	}
	translate := func(only nft.Part) {
		for _, protocol := range []nft.Part{tcp, udp} {
			b.rule(pick, only, f.Packets(), protocol, f.DNATBySlot(slotsOf(i, f), slots.Slots, seed, client...))
		}
	}
	translate(nft.Probe)
	b.rule(pick, nft.Probe, nft.Accept)
	b.rule(pick, f.Packets(), count(countStarted, f))
	translate(nil)
	b.rule(pick, f.Packets(), count(countUnserved, f))

	b.chain(admit)
	b.rule(admit, closed(f), nft.Accept)
	b.clientRules(f, admit, s.Deny, denied)
	b.clientRules(f, admit, s.Allow, pick)
	if len(s.Allow) > 0 {
		b.rule(admit, nft.Goto(denied))
	} else {
		b.rule(admit, nft.Goto(pick))
	}
	for _, vip := range vipsOf(s, f) {
		key := [][]byte{addrPortKey(netip.AddrPortFrom(vip, s.Port))}
		b.add(setServices+f.Name, key)
		for _, p := range transports {
			if s.Carries(p.udp) {
				b.add(p.services+f.Name, key)
			}
		}
		b.rule("choose"+f.Name, f.Packets(), t.Server.Is(vip.AsSlice()), t.ToPort(s.Port), nft.Goto(admit))
	}
}

// clientRules send some clients from one chain to another. Each prefix length has a hash set, so the number of lookups does
// not grow with the list.
func (b builder) clientRules(f *nft.IP, chain string, clients Clients, to string) {
	byLength := map[int][][]byte{}
	for p := range clients.All() {
		if nft.IPOf(p.Addr()) == f {
			byLength[p.Bits()] = append(byLength[p.Bits()], p.Addr().AsSlice())
		}
	}
	for _, bits := range slices.Sorted(maps.Keys(byLength)) {
		set := fmt.Sprintf("%s_%s_%d", chain, to, bits)
		b.set(nft.KeySet{Name: set, Key: []nft.Field{f.Addr}})
		b.add(set, byLength[bits])
		b.rule(chain, f.Packets(), f.Source.PrefixIn(set, bits), nft.Goto(to))
	}
}

// closed matches the segments of a connection that was closed here.
func closed(f *nft.IP) nft.Part {
	t := f.Tuple()
	return slices.Concat(f.Packets(), tcp, nft.NotSYN, nft.In(setClosed+f.Name, t.Client, t.ClientPort, t.Server, t.ServerPort))
}

// fenced matches the segments that go to a backend whose connections are about to be ended.
func fenced(f *nft.IP) nft.Part {
	t := f.Tuple()
	addr, port := f.Original()
	return slices.Concat(f.Packets(), tcp, nft.In(setFenced+f.Name, addr, port, t.Server, t.ServerPort))
}

// fence puts a service's backends into setFenced, or takes them out.
func (b builder) fence(s *Service, was, now []netip.AddrPort) {
	change := func(do func(nft.Family, string, string, [][]byte), these, except []netip.AddrPort) {
		for _, backend := range these {
			f := nft.IPOf(backend.Addr())
			for _, vip := range vipsOf(s, f) {
				if !slices.Contains(except, backend) {
					do(nft.Inet, b.table, setFenced+f.Name, [][]byte{flowKey(netip.AddrPortFrom(vip, s.Port), backend)})
				}
			}
		}
	}
	change(b.Forget, was, now)
	change(b.Elements, now, was)
}

// misdirectedRules hold back the resets of a backend that was given a segment from the middle of another backend's
// connection. The kernel has removed the wrong entry already, so the client's next attempt finds the copy if it has come.
func (b builder) misdirectedRules(f *nft.IP) {
	chain, t := "misdirected"+f.Name, f.Tuple()
	flow := []nft.Load{t.Client, t.ClientPort, t.Server, t.ServerPort}
	b.chain(chain)
	b.rule(chain, nft.MarkedToStay, nft.Accept) // it has waited in an earlier table
	b.rule(chain, f.Packets(), tcp, nft.In(setWaiting+f.Name, flow...), nft.Drop)
	b.rule(chain, f.Packets(), tcp, nft.In(setWaited+f.Name, flow...), nft.MarkToStay, nft.Accept)
	b.rule(chain, f.Packets(), tcp, nft.AddTo(setWaited+f.Name, flow...), nft.AddTo(setWaiting+f.Name, flow...), nft.Drop)
}

// sourceRules choose the source that a backend sees.
func (b builder) sourceRules(f *nft.IP) {
	chain := "source" + f.Name
	addr, port := f.Original()
	b.chain(chain)
	b.rule(chain, nft.Probe, nft.Accept)
	b.rule(chain, f.Packets(), count(countPassed, f))
	for i := range b.cfg.Services {
		s, verdict := &b.cfg.Services[i], nft.Accept
		switch {
		case s.KeepClient:
		case s.Source.IsValid() && nft.IPOf(s.Source) == f:
			verdict = f.SNAT(s.Source)
		default:
			continue
		}
		for _, vip := range vipsOf(s, f) {
			b.rule(chain, f.Packets(), addr.Is(vip.AsSlice()), port.Is(nft.Port(s.Port)), verdict)
		}
	}
	for _, n := range b.cfg.Networks {
		if n.Subnet.IsValid() && nft.IPOf(n.VIP) == f {
			b.rule(chain, f.Packets(), f.Dest.Within(n.Subnet), addr.Outside(n.Subnet), f.SNAT(n.VIP))
		}
	}
	b.rule(chain, f.Packets(), f.SNATToOriginal())
}

// hooks put the table in force. Commit them as one transaction.
func (b builder) hooks() {
	device := b.cfg.Interfaces[0].Name
	b.hook(nft.Chain{Name: "prerouting", Hook: nft.HookPrerouting, Priority: dnatPriority, NAT: true})
	b.hook(nft.Chain{Name: "postrouting", Hook: nft.HookPostrouting, Priority: snatPriority, NAT: true})
	b.hook(nft.Chain{Name: "input", Hook: nft.HookIn, Priority: filterPriority})
	b.hook(nft.Chain{Name: "forward", Hook: nft.HookForward, Priority: filterPriority})
	b.hook(nft.Chain{Name: "before_handover", Hook: nft.HookInetIngress, Priority: markPriority, Device: device})
	b.hook(nft.Chain{Name: "after_handover", Hook: nft.HookInetIngress, Priority: unmarkPriority, Device: device})
	for _, f := range families {
		t := f.Tuple()
		ours := translated(f)
		for _, p := range transports {
			b.rule("prerouting", f.Packets(), p.match, p.toService(f, t), nft.Goto("choose"+f.Name))
		}
		b.rule("postrouting", ours, nft.Goto("source"+f.Name))
		b.rule("forward", ours, nft.Goto("count"+f.Name))
		b.rule("input", ours, nft.FromLoopback, nft.Accept) // it was counted on its way out
		b.rule("input", ours, nft.Goto("count"+f.Name))
		b.rule("before_handover", f.Packets(), tcp, overTCP.toService(f, t), nft.MarkToStay, nft.Accept)
		b.rule("before_handover", f.Packets(), tcp, fromBackend(f, t), nft.MarkToStay, nft.Accept)
		b.rule("before_handover", f.Packets(), f.TooBig(unix.IPPROTO_TCP), overTCP.toService(f, f.QuotedTuple()), nft.MarkToStay)
		b.rule("before_handover", f.Packets(), f.TooBig(unix.IPPROTO_TCP), fromBackend(f, f.QuotedTuple()), nft.MarkToStay)
	}
	b.rule("after_handover", nft.UnmarkToStay)
	b.rule("forward", nft.Translated, nft.Accept)
	b.strayRules("input", false)
	b.strayRules("forward", slices.ContainsFunc(b.cfg.Services, func(s Service) bool { return s.KeepClient }))
	for _, f := range families {
		b.rule("forward", f.Packets(), nft.FromInterfaceIn(setOpened+f.Name), nft.Drop)
	}
}

func fromBackend(f *nft.IP, t nft.Tuple) nft.Part {
	return nft.In(setBackends+f.Name, t.Client, t.ClientPort)
}

// strayRules deal with the packets of clients and backends that were not translated. With toClients, the backends'
// packets are addressed to their clients, and not to a VIP.
func (b builder) strayRules(chain string, toClients bool) {
	for _, f := range families {
		b.rule(chain, closed(f), nft.Reset)
	}
	b.rule(chain, nft.Established, nft.Accept)
	for _, f := range families {
		t := f.Tuple()
		b.rule(chain, f.Packets(), tcp, overTCP.toService(f, t), nft.SYN, nft.Reset)
		b.rule(chain, f.Packets(), tcp, overTCP.toService(f, t), nft.Drop)
		b.rule(chain, f.Packets(), udp, overUDP.toService(f, t), nft.Drop)
		answer := fromBackend(f, t)
		if !toClients {
			answer = append(answer, nft.In(setVIPs+f.Name, f.Dest)...)
		}
		b.rule(chain, f.Packets(), tcp, nft.NotSYN, answer, nft.Drop)
		if chain != "forward" {
			b.rule(chain, f.Packets(), udp, nft.In(setOwnUDP, t.ServerPort), nft.Accept)
		}
		b.rule(chain, f.Packets(), udp, answer, nft.Drop)
	}
}

// fillSlots makes a service's new connections go to these backends.
func (b builder) fillSlots(i int, backends []Backend) {
	for _, f := range families {
		if len(vipsOf(&b.cfg.Services[i], f)) == 0 {
			continue
		}
		own := slices.DeleteFunc(slices.Clone(backends), func(be Backend) bool { return nft.IPOf(be.Addr.Addr()) != f })
		keys := make(map[string][]byte)
		for _, be := range own {
			keys[be.Addr.String()] = addrPortKey(be.Addr)
		}
		var entries []nft.Entry
		for slot, owner := range b.cfg.Services[i].slotsFor(own) {
			entries = append(entries, nft.Entry{Key: nft.NumberKey(uint32(slot)), Value: keys[owner]})
		}
		b.Empty(nft.Inet, b.table, slotsOf(i, f))
		b.Entries(nft.Inet, b.table, slotsOf(i, f), entries)
	}
}
