package nat

import (
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
)

// A backend at an address of this host may be a published port: a DNAT rule of the host, such as Docker's, passes it on to a
// container. The container's answers are tracked in the default zone, so the active's packets must stay out of hostZone.
// They do not collide with a copy there, since the answers have the container's address.
//
// Only the first packet of a connection shows such a rule, after its zone was chosen. So the table remembers these backends,
// usually from a health check. A packet that has got the wrong zone is dropped, and its sender tries again.

// setPublished has the backends whose address another table translates. The name of the address family follows.
const setPublished = "published"

// publishedRules keep setPublished up to date.
func (b builder) publishedRules() {
	b.hook(nft.Chain{Name: "published_in", Hook: nft.HookPrerouting, Priority: outputPriority})
	b.hook(nft.Chain{Name: "published_out", Hook: nft.HookOut, Priority: outputPriority})
	for _, f := range families {
		set, t := setPublished+f.Name, f.Tuple()
		b.set(nft.KeySet{Name: set, Key: []nft.Field{f.Addr, nft.Service}, Size: maxKnownBackends})
		addr, port := f.Original()
		passedOn := slices.Concat(nft.New, nft.Translated, f.Packets(), nft.In(setBackends+f.Name, addr, port), nft.AddTo(set, addr, port))
		b.rule("published_out", passedOn)
		b.rule("published_in", passedOn, nft.OutsideZone(hostZone), nft.Accept)
		b.rule("published_in", passedOn, nft.Drop)
		for _, protocol := range []nft.Part{tcp, udp} { // the host's rule has gone
			b.rule("published_in", nft.New, f.Packets(), protocol, toPublished(f), nft.NotFromLocal, nft.In(setVIPs+f.Name, f.Source),
				nft.ToLocal, nft.DeleteFrom(set, t.Server, t.ServerPort), nft.Drop)
		}
	}
}

func toPublished(f *nft.IP) nft.Part {
	t := f.Tuple()
	return nft.In(setPublished+f.Name, t.Server, t.ServerPort)
}

// published returns the backends in setPublished, in order.
func (t *table) published() (all []netip.AddrPort, _ error) {
	if t.hostErr != nil {
		return nil, nil
	}
	for _, f := range families {
		keys, err := t.conn.KeyCounts(nft.Inet, t.name, setPublished+f.Name)
		if err != nil {
			return nil, err
		}
		for a := range t.known {
			if _, found := keys[string(addrPortKey(a))]; found {
				all = append(all, a)
			}
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return all, nil
}

// withoutListener returns those of the backends at which no program of this host listens.
func withoutListener(backends []netip.AddrPort) []netip.AddrPort {
	if len(backends) == 0 {
		return nil
	}
	listeners, err := sockdiag.Listeners(false)
	if err != nil { // nothing is known against them
		return nil
	}
	return slices.DeleteFunc(backends, func(b netip.AddrPort) bool {
		return slices.ContainsFunc(listeners, func(l sockdiag.Listener) bool {
			return l.Addr.Port() == b.Port() && l.Covers(b.Addr())
		})
	})
}
