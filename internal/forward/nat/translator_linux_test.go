package nat_test

import (
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) }

var (
	service = netip.MustParseAddrPort("192.168.42.42:5432")
	primary = netip.MustParseAddrPort("192.168.42.21:5432")
	standby = netip.MustParseAddrPort("192.168.42.22:5432")
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testbed is a client, a balancer and two servers. Its translator makes no surveys, so only the table acts.
type testbed struct {
	t          *testing.T
	client, lb *lab.Host
	servers    map[netip.AddrPort]net.Listener
	translator *nat.Translator
}

func newTestbed(t *testing.T) *testbed {
	labtest.Need(t)
	l, err := lab.New(lab.Config{})
	check(t, err)
	t.Cleanup(func() { l.Close() })
	host := func(name string, addr netip.Addr) *lab.Host {
		h, err := l.Host(name, netip.PrefixFrom(addr, 24))
		check(t, err)
		return h
	}
	b := &testbed{
		t: t, client: host("client", netip.MustParseAddr("192.168.42.100")), lb: host("lb", service.Addr()),
		servers: map[netip.AddrPort]net.Listener{}, translator: nat.New("db", nil, slog.New(slog.DiscardHandler)),
	}
	t.Cleanup(func() { check(t, b.lb.Do(b.translator.Close)) })
	for name, addr := range map[string]netip.AddrPort{"primary": primary, "standby": standby} {
		listener, err := host(name, addr.Addr()).Listen("tcp", addr)
		check(t, err)
		t.Cleanup(func() { listener.Close() })
		b.servers[addr] = listener
	}
	return b
}

// apply gives the active balancer these backends.
func (b *testbed) apply(backends ...nat.Backend) {
	b.t.Helper()
	check(b.t, b.lb.Do(func() error {
		ifi, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		return b.translator.Apply(&nat.Plan{
			Interfaces: []nat.Interface{{Name: ifi.Name, Index: ifi.Index}},
			Networks:   []nat.Network{{VIP: service.Addr(), Subnet: netip.PrefixFrom(service.Addr(), 24).Masked()}},
			Services: []nat.Service{{
				Name: "db", VIPs: []netip.Addr{service.Addr()}, Port: service.Port(),
				TCP: time.Hour, UDP: time.Minute, CloseOnDown: true,
			}},
			Backends: map[string][]nat.Backend{"db": backends}, Complete: true,
		}, true)
	}))
}

// session has both ends of a connection.
type session struct{ client, server *net.TCPConn }

// open connects to the service, which must lead to this server.
func (b *testbed) open(server netip.AddrPort) session {
	b.t.Helper()
	client, err := b.client.Dial(b.t.Context(), "tcp", service)
	check(b.t, err)
	b.t.Cleanup(func() { client.Close() })
	listener := b.servers[server].(*net.TCPListener)
	check(b.t, listener.SetDeadline(time.Now().Add(testenv.Patience)))
	accepted, err := listener.AcceptTCP()
	check(b.t, err)
	b.t.Cleanup(func() { accepted.Close() })
	return session{client.(*net.TCPConn), accepted}
}

func (s session) write(t *testing.T) {
	t.Helper()
	_, err := s.client.Write([]byte("w"))
	check(t, err)
}

// hasArrived reports whether the server has got a write. It does not wait.
func (s session) hasArrived(t *testing.T) bool {
	t.Helper()
	raw, err := s.server.SyscallConn()
	check(t, err)
	var n int
	var ioctlErr error
	err = raw.Control(func(fd uintptr) { n, ioctlErr = unix.IoctlGetInt(int(fd), unix.SIOCINQ) })
	check(t, errors.Join(err, ioctlErr))
	return n > 0
}

// A survey ends the sessions of a lost backend, but only some time after the new ones have moved.
func TestALostBackendGetsNoWriteOnceAnotherOneDoes(t *testing.T) {
	successor := nat.Backend{Addr: standby, Weight: 100}
	for name, c := range map[string]struct {
		backends []nat.Backend
		lost     bool
	}{
		"replaced": {[]nat.Backend{{Addr: primary, Replaced: true}, successor}, true},
		"failed":   {[]nat.Backend{{Addr: primary, Failed: true}, successor}, true},
		"removed":  {[]nat.Backend{successor}, true},
		"spared":   {[]nat.Backend{{Addr: primary, Failed: true, Spared: true}, successor}, false},
		"drained":  {[]nat.Backend{{Addr: primary}, successor}, false},
	} {
		t.Run(name, func(t *testing.T) {
			b := newTestbed(t)
			b.apply(nat.Backend{Addr: primary, Weight: 100})
			old := b.open(primary)

			b.apply(c.backends...)
			old.write(t)
			next := b.open(standby)
			next.write(t)
			testenv.Until(t, "the standby gets a write", func() bool { return next.hasArrived(t) })
			if !c.lost {
				testenv.Until(t, "the primary gets its write", func() bool { return old.hasArrived(t) })
			} else if old.hasArrived(t) {
				t.Error("both servers have got a write")
			}
		})
	}
}
