package iproute

import (
	"net/netip"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"golang.org/x/sys/unix"
)

// HasDefault reports whether the kernel has a route from an address, which this host need not have, to distant hosts. It
// follows the rules of policy routing, sends nothing, and never waits. It needs CAP_NET_ADMIN.
func HasDefault(from netip.Addr) (bool, error) {
	const discard = 9 // any port
	family, level, transparent := unix.AF_INET6, unix.SOL_IPV6, unix.IPV6_TRANSPARENT
	var source, distant unix.Sockaddr = &unix.SockaddrInet6{Addr: from.As16()}, &unix.SockaddrInet6{Addr: hostnet.Distant6.As16(), Port: discard}
	if from.Is4() {
		family, level, transparent = unix.AF_INET, unix.SOL_IP, unix.IP_TRANSPARENT
		source, distant = &unix.SockaddrInet4{Addr: from.As4()}, &unix.SockaddrInet4{Addr: hostnet.Distant4.As4(), Port: discard}
	}
	fd, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false, err
	}
	defer unix.Close(fd)
	if err := unix.SetsockoptInt(fd, level, transparent, 1); err != nil {
		return false, err
	}
	if err := unix.Bind(fd, source); err != nil {
		return false, err
	}
	if err = unix.Connect(fd, distant); err == unix.ENETUNREACH {
		return false, nil
	}
	return err == nil, err
}
