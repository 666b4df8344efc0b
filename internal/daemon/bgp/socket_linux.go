package bgp

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// prepare sets what the neighbour may require of a connection. One is the password (RFC 2385). The other is a
// TTL of 255, which shows that packets have passed no router (RFC 5082); it does no harm with other neighbours.
func prepare(fd int, n settings.Neighbour) error {
	addr := n.Addr.Addr()
	var err error
	if addr.Is4() {
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_TTL, 255)
	} else {
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS, 255)
	}
	if err != nil || n.Password == "" {
		return err
	}
	sig := unix.TCPMD5Sig{Keylen: uint16(len(n.Password))}
	copy(sig.Key[:], n.Password)
	if addr.Is4() {
		a := addr.As4()
		sig.Addr.Family = unix.AF_INET
		copy(sig.Addr.Data[2:], a[:]) // after the port
	} else {
		a := addr.As16()
		sig.Addr.Family = unix.AF_INET6
		copy(sig.Addr.Data[6:], a[:]) // after port and flow label
	}
	if err := unix.SetsockoptTCPMD5Sig(fd, unix.IPPROTO_TCP, unix.TCP_MD5SIG, &sig); err != nil {
		return fmt.Errorf("this kernel does not take a password for TCP (CONFIG_TCP_MD5SIG): %w", err)
	}
	return nil
}
