package membership

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A socket of both families names IPv4 senders by their IPv4 addresses.
func TestADatagramComesWithItsSender(t *testing.T) {
	for _, c := range []struct{ listen, at, from string }{
		{"127.0.0.1:0", "127.0.0.1", "127.0.0.1:0"},
		{"[::1]:0", "::1", "[::1]:0"},
		{"[::]:0", "127.0.0.1", "127.0.0.1:0"},
		{"[::]:0", "::1", "[::]:0"},
		{"0.0.0.0:0", "127.0.0.1", "[::]:0"},
	} {
		t.Run(c.from+" to "+c.at+" at "+c.listen, func(t *testing.T) {
			if c.at == "::1" {
				testenv.NeedIPv6(t)
			}
			to, toPort := opened(t, c.listen)
			from, fromPort := opened(t, c.from)
			at := netip.MustParseAddr(c.at)
			if err := from.write([]byte("hello"), netip.AddrPortFrom(at, toPort)); err != nil {
				t.Fatal(err)
			}
			buf := make([]byte, 100)
			n, sender, err := to.read(buf)
			if want := netip.AddrPortFrom(at, fromPort); err != nil || string(buf[:n]) != "hello" || sender != want {
				t.Errorf("%q came from %v, %v; want hello from %v", buf[:max(n, 0)], sender, err, want)
			}
		})
	}
}

func TestADatagramThatCannotBeSentIsAnError(t *testing.T) {
	d, port := opened(t, "127.0.0.1:0")
	if err := d.write([]byte("hello"), netip.AddrPortFrom(netip.IPv6Loopback(), port)); err == nil {
		t.Error("a socket of IPv4 has sent to an IPv6 address")
	}
	if err := d.write(make([]byte, 1<<17), netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port)); err == nil {
		t.Error("a datagram of 128 KiB was sent")
	}
}

func opened(t *testing.T, at string) (d datagrams, port uint16) {
	t.Helper()
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort(at)))
	if err != nil {
		testenv.Missing(t, "a socket at %s (%v); sysctl -w net.ipv6.conf.lo.disable_ipv6=0", at, err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(testenv.Patience)); err != nil {
		t.Fatal(err)
	}
	if d, err = newDatagrams(conn); err != nil {
		t.Fatal(err)
	}
	return d, conn.LocalAddr().(*net.UDPAddr).AddrPort().Port()
}
