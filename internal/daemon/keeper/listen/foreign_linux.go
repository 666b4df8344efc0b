package listen

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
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
	sockets, err := sockdiag.Listeners(udp)
	if err != nil {
		return nil, err
	}
	sockets = slices.DeleteFunc(sockets, func(k sockdiag.Listener) bool { return byPort[anyAddr(listenerPort(k))] == nil })
	s.owners = ownersOf(sockets, s.owners)
	for _, k := range sockets {
		o := s.owners[k.Inode]
		if o.self || !slices.ContainsFunc(byPort[anyAddr(listenerPort(k))], func(f netip.Addr) bool { return takesClientsOf(k, f) }) {
			continue
		}
		found := status.ForeignListener{Port: listenerPort(k), Program: o.program, Unit: o.unit, Inode: k.Inode, OnVIP: slices.ContainsFunc(vips, k.Covers)}
		if len(all) < maxForeign && !slices.ContainsFunc(all, func(l status.ForeignListener) bool { return l.Port == listenerPort(k) && l.Program == o.program }) {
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

func listenerPort(k sockdiag.Listener) status.Port { return status.Port{Addr: k.Addr, UDP: k.UDP} }

// takesClientsOf reports whether a socket competes with a frontend at this address. The kernel prefers the socket with the
// more exact address.
func takesClientsOf(k sockdiag.Listener, frontend netip.Addr) bool {
	return settings.Covers(frontend, k.Addr.Addr())
}
