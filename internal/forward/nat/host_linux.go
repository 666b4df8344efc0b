package nat

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Clients and backends may run on a balancer's own host. Where the VIP is, their packets are translated at the hooks output
// and input. Any other balancer tracks such a connection twice: as the copy of the active's entry, and as its host's own
// traffic with the VIP. Both have the same addresses, so the second one is kept in a zone of its own. When the VIP comes,
// the packets leave that zone and find the copy.
//
//	chain zone_out { hook output;      to or from the VIP of a service, which is not local: ct zone set ZONE }
//	chain zone_in  { hook prerouting;  the same, or drop if the VIP is local and the packet comes from another host }
//	chain dnat_out { hook output;      the VIP is local: as prerouting }
//	chain snat_in  { hook input;       as postrouting }
//	chain output   { the VIP is local: as forward }

const (
	// hostZone is the zone of connection tracking for this host's traffic with a VIP that another balancer has.
	hostZone = 7947
	// zonePriority comes after defragmentation and before connection tracking.
	zonePriority = -300
	// outputPriority comes after the translation of destinations, and before a firewall.
	outputPriority = -50
)

// hostHooks adds the chains for clients and backends on this host.
func (b builder) hostHooks() {
	b.hook(nft.Chain{Name: "zone_out", Hook: nft.HookOut, Priority: zonePriority})
	b.hook(nft.Chain{Name: "zone_in", Hook: nft.HookPrerouting, Priority: zonePriority})
	b.hook(nft.Chain{Name: "dnat_out", Hook: nft.HookOut, Priority: dnatPriority, NAT: true})
	b.hook(nft.Chain{Name: "snat_in", Hook: nft.HookIn, Priority: snatPriority, NAT: true})
	b.hook(nft.Chain{Name: "output", Hook: nft.HookOut, Priority: outputPriority})
	b.publishedRules()
	b.chain(chainOwnStrays)
	b.strayRules(chainOwnStrays, false)
	b.set(nft.KeySet{Name: setAcceptLocal, Key: []nft.Field{nft.InterfaceIndex}})
	b.hook(nft.Chain{Name: "forged", Hook: nft.HookPrerouting, Priority: filterPriority})
	b.rule("forged", nft.NotForUs(), nft.Accept)
	b.rule("forged", nft.FromInterfaceIn(setAcceptLocal), nft.IP4.Packets(), nft.FromLocal, nft.OutsideZone(hostZone), nft.Drop)
	for _, f := range families {
		b.set(nft.KeySet{Name: setRelayed + f.Name, Key: []nft.Field{f.Addr}})
		toRelayed := slices.Concat(f.Packets(), nft.In(setRelayed+f.Name, f.Dest), nft.MarkedToStay)
		b.rule("zone_in", nft.FromLoopback, toRelayed, nft.Drop) // the relay has gone with a killed keeper
		b.rule("dnat_out", toRelayed, nft.Accept)
		b.rule("output", toRelayed, tcp, nft.In(setVIPs+f.Name, f.Source), nft.Reset) // its source is about to go
		b.rule("output", toRelayed, nft.Accept)
	}
	b.rule("zone_in", nft.FromLoopback, nft.Accept)
	for _, f := range families {
		t := f.Tuple()
		toVIP, fromVIP := nft.In(setVIPs+f.Name, f.Dest), nft.In(setVIPs+f.Name, f.Source)
		back := t.Reversed()
		for _, p := range transports {
			protocol := p.match
			b.rule("zone_in", f.Packets(), protocol, fromVIP, toPublished(f), nft.NotFromLocal, nft.Accept)
			for _, ours := range []func(*nft.IP, nft.Tuple) nft.Part{p.toService, fromBackend} {
				b.rule("zone_out", f.Packets(), protocol, toVIP, ours(f, t), nft.NotToLocal, nft.SetZone(hostZone))
				b.rule("zone_out", f.Packets(), protocol, nft.In(setRelayed+f.Name, f.Dest), ours(f, t), nft.SetZone(hostZone), nft.MarkToStay)
				b.rule("zone_in", f.Packets(), protocol, nft.In(setRelayed+f.Name, f.Source), ours(f, back), nft.ToLocal, nft.SetZone(hostZone), nft.Accept)
				// The VIP is here, and there is no relay. A packet would meet no socket, and get a reset.
				b.rule("zone_in", f.Packets(), protocol, fromVIP, ours(f, back), nft.FromLocal, nft.Drop)
				b.rule("zone_in", f.Packets(), protocol, fromVIP, ours(f, back), nft.ToLocal, nft.SetZone(hostZone))
			}
			b.rule("dnat_out", f.Packets(), protocol, p.toService(f, t), nft.ToLocal, nft.Goto("choose"+f.Name))
		}
		b.rule("snat_in", translated(f), nft.Goto("source"+f.Name))
		b.rule("output", translated(f), nft.Goto("count"+f.Name))
		b.rule("output", f.Packets(), toVIP, nft.ToLocal, nft.Goto(chainOwnStrays))
	}
}

// chainOwnStrays has the rules for strays that this host sends to a VIP that it has.
const chainOwnStrays = "own_strays"

// translated matches the packets, both ways, of the services' connections.
func translated(f *nft.IP) nft.Part {
	addr, port := f.Original()
	return slices.Concat(f.Packets(), nft.Translated, nft.In(setServices+f.Name, addr, port))
}
