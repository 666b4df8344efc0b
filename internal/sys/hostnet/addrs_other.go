//go:build !linux

package hostnet

import (
	"net"
	"net/netip"
)

// Addrs returns the addresses of all interfaces, by the interface's index.
func Addrs() (map[int][]netip.Prefix, error) {
	interfaces, err := net.Interfaces()
	all := make(map[int][]netip.Prefix)
	for _, ifi := range interfaces {
		addrs, _ := ifi.Addrs() // it may have gone meanwhile
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				all[ifi.Index] = append(all[ifi.Index], p)
			}
		}
	}
	return all, err
}
