package hostnet

import (
	"errors"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// Addrs returns the addresses of all interfaces, by the interface's index. It reads them once, whereas net.Interface.Addrs
// reads all of them for each interface.
func Addrs() (map[int][]netip.Prefix, error) {
	list, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, err
	}
	all := make(map[int][]netip.Prefix)
	for _, a := range list {
		mask := a.Mask
		if a.Peer != nil { // the library gives the prefix of a point-to-point address to its other end
			mask = a.Peer.Mask
		}
		bits, _ := mask.Size()
		all[a.LinkIndex] = append(all[a.LinkIndex], netip.PrefixFrom(addrOf(a.IP), bits))
	}
	return all, nil
}

// addrOf returns the zero Addr for an empty slice.
func addrOf(ip []byte) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}
