package listen

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// maxForeign is how many listeners are reported.
const maxForeign = 16

// Scanner finds other programs that listen on the ports of frontends. The proxy's loops share each port (SO_REUSEPORT), so
// the kernel lets any program of the same user share it, too, as HAProxy does. Its zero value is ready.
type Scanner struct {
	owners map[uint32]owner // of the sockets of the last scan, by inode
}

// Scan returns the listeners that get clients of the frontends at these addresses.
func (s *Scanner) Scan(frontends []status.Port, vips []netip.Addr) (all []status.ForeignListener, _ error) {
	byPort, udp := make(map[status.Port][]netip.Addr), false
	for _, f := range frontends {
		byPort[anyAddr(f)], udp = append(byPort[anyAddr(f)], f.Addr.Addr()), udp || f.UDP
	}
	if len(byPort) == 0 {
		return nil, nil
	}
	sockets, err := listeningSockets(udp)
	if err != nil {
		return nil, err
	}
	sockets = slices.DeleteFunc(sockets, func(k socket) bool { return byPort[anyAddr(k.Port)] == nil })
	s.owners = ownersOf(sockets, s.owners)
	for _, k := range sockets {
		o := s.owners[k.inode]
		if o.self || !slices.ContainsFunc(byPort[anyAddr(k.Port)], k.takesClientsOf) {
			continue
		}
		found := status.ForeignListener{Port: k.Port, Program: o.program, Unit: o.unit, Inode: k.inode, OnVIP: slices.ContainsFunc(vips, k.covers)}
		if len(all) < maxForeign && !slices.ContainsFunc(all, func(l status.ForeignListener) bool { return l.Port == k.Port && l.Program == o.program }) {
			all = append(all, found)
		}
	}
	slices.SortFunc(all, func(a, b status.ForeignListener) int {
		return cmp.Or(a.Port.Addr.Compare(b.Port.Addr), cmp.Compare(a.Program, b.Program))
	})
	return all, nil
}

func anyAddr(p status.Port) status.Port {
	return status.Port{Addr: netip.AddrPortFrom(netip.Addr{}, p.Addr.Port()), UDP: p.UDP}
}

// covers reports whether the socket listens at an address.
func (k socket) covers(a netip.Addr) bool {
	at := k.Addr.Addr()
	return at == a || at.IsUnspecified() && (at.Is4() == a.Is4() || k.dualStack)
}

// takesClientsOf reports whether the socket competes with a frontend at this address. The kernel prefers the socket with the
// more exact address.
func (k socket) takesClientsOf(frontend netip.Addr) bool {
	at := k.Addr.Addr()
	return !frontend.IsValid() || at == frontend || frontend.IsUnspecified() && at.Is4() == frontend.Is4()
}
