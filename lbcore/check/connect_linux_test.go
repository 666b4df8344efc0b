package check

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestATouchTellsWhetherSomebodyListens(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "::ffff:127.0.0.1", "::1"} {
		if host == "::1" {
			testenv.NeedIPv6(t)
		}
		l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
		if err != nil {
			t.Fatal(err)
		}
		addr := netip.AddrPortFrom(netip.MustParseAddr(host), l.Addr().(*net.TCPAddr).AddrPort().Port())
		if err := connectOnly(t.Context(), addr); err != nil {
			t.Errorf("%v, where somebody listens: %v", addr, err)
		}
		l.Close()
		if err := connectOnly(t.Context(), addr); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%v, where nobody listens any more: %v, want %v", addr, err, unix.ECONNREFUSED)
		}
	}
}

// The kernel drops the first packets to a listener whose queue is full.
func TestATouchEndsWithItsContext(t *testing.T) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if err := errors.Join(unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), unix.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	own, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(own.(*unix.SockaddrInet4).Port))
	c, err := net.Dial("tcp", addr.String()) // the queue holds one
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := connectOnly(ctx, addr); err == nil || ctx.Err() == nil {
		t.Errorf("it ended with %v, and its context with %v", err, ctx.Err())
	}
}

func TestASocketThatHasConnectedToItselfIsNoServer(t *testing.T) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	own, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Connect(fd, own); err != nil {
		t.Fatal(err)
	}
	port := uint16(own.(*unix.SockaddrInet4).Port)
	if !selfConnected(fd, netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port)) || selfConnected(fd, netip.AddrPortFrom(netip.MustParseAddr("127.0.0.2"), port)) {
		t.Error("it is taken for a server, or a server for it")
	}
}
