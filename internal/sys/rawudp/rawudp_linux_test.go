package rawudp_test

import (
	"net"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/rawudp"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func TestADatagramArrivesWithItsSender(t *testing.T) {
	for _, tc := range []struct{ network, from, to string }{
		{"udp4", "127.0.0.1:0", "127.0.0.1"},
		{"udp", "[::]:0", "127.0.0.1"}, // an IPv4 address on a dual-stack socket
		{"udp", "[::]:0", "::1"},
	} {
		t.Run(tc.network+" "+tc.to, func(t *testing.T) {
			if tc.to == "::1" {
				testenv.NeedIPv6(t)
			}
			a, b := listen(t, tc.network, tc.from), listen(t, tc.network, tc.from)
			to := netip.AddrPortFrom(netip.MustParseAddr(tc.to), b.port)
			if errno := rawudp.Send(a.fd, tc.network == "udp4", []byte("hello"), to, 0); errno != 0 {
				t.Fatal(errno)
			}
			var (
				buf   [16]byte
				from  rawudp.Sender
				n     int
				errno = unix.EAGAIN
			)
			testenv.Until(t, "the datagram arrives", func() bool {
				n, errno = rawudp.Receive(b.fd, buf[:], &from)
				return errno != unix.EAGAIN
			})
			if want := netip.AddrPortFrom(to.Addr(), a.port); errno != 0 || string(buf[:n]) != "hello" || netip.AddrPortFrom(from.AddrPort().Addr().Unmap(), from.AddrPort().Port()) != want {
				t.Errorf("%q from %v, %v; want it from %v", buf[:max(n, 0)], from.AddrPort(), errno, want)
			}
			if _, errno := rawudp.Receive(b.fd, buf[:], &from); errno != unix.EAGAIN {
				t.Errorf("without a datagram: %v", errno)
			}
		})
	}
	a := listen(t, "udp4", "127.0.0.1:0")
	if errno := rawudp.Send(a.fd, true, nil, netip.MustParseAddrPort("[::1]:9"), 0); errno != unix.EAFNOSUPPORT {
		t.Errorf("an IPv6 address by a socket of IPv4: %v", errno)
	}
}

type socket struct {
	fd   uintptr
	port uint16
}

func listen(t *testing.T, network, addr string) socket {
	conn, err := net.ListenUDP(network, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addr)))
	if err != nil {
		testenv.Missing(t, "a socket at %s: %v", addr, err)
	}
	t.Cleanup(func() { conn.Close() })
	raw, err := conn.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	s := socket{port: conn.LocalAddr().(*net.UDPAddr).AddrPort().Port()}
	if err := raw.Control(func(fd uintptr) { s.fd = fd }); err != nil {
		t.Fatal(err)
	}
	return s
}
