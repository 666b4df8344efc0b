package listen

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestAFrontendListensOnTheFamiliesItNames(t *testing.T) {
	six := func() bool {
		l, err := net.Listen("tcp6", "[::1]:0")
		if err == nil {
			l.Close()
		}
		return err == nil
	}()
	for _, tc := range []struct {
		listen     string // address without port
		four, sixs bool
	}{
		{"", true, six},
		{"0.0.0.0", true, false},
		{"::", false, six},
		{"127.0.0.1", true, false},
	} {
		var addr netip.Addr
		if tc.listen != "" {
			addr = netip.MustParseAddr(tc.listen)
		}
		if addr.Is6() && !six {
			continue
		}
		files, err := connections(netip.AddrPortFrom(addr, testenv.FreePort(t)), 3)
		if err != nil {
			t.Fatalf("listen on %q: %v", tc.listen, err)
		}
		if len(files) != 3 {
			t.Errorf("listen on %q made %d sockets, want one a loop, 3", tc.listen, len(files))
		}
		port := portOf(t, int(files[0].Fd()))
		for network, want := range map[string]bool{"tcp4": tc.four, "tcp6": tc.sixs} {
			host := map[string]string{"tcp4": "127.0.0.1", "tcp6": "::1"}[network]
			c, err := net.Dial(network, net.JoinHostPort(host, port))
			if err == nil {
				c.Close()
			}
			if got := err == nil; got != want {
				t.Errorf("listen on %q: %s connects: %v, want %v", tc.listen, network, got, want)
			}
		}
		Close(files)
	}
	testenv.NeedIPv6(t) // without it, only half of the cases have run
}

func TestAnAddressThatIsNotHereCanBeListenedOn(t *testing.T) {
	files, err := connections(netip.AddrPortFrom(netip.MustParseAddr("192.0.2.42"), testenv.FreePort(t)), 1) // TEST-NET-1
	if err != nil {
		t.Fatalf("a backup cannot listen on the VIP: %v", err)
	}
	Close(files)
}

// Accepted connections inherit these options from the listening socket. No code sets them for each connection.
func TestAClientMayBeOfflineForAnHour(t *testing.T) {
	if idle, _ := os.ReadFile("/proc/sys/net/ipv4/tcp_keepalive_time"); string(idle) != "7200\n" {
		testenv.Missing(t, "the default keepalive: sysctl net.ipv4.tcp_keepalive_time=7200")
	}
	files, err := connections(netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), testenv.FreePort(t)), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer Close(files)
	client, err := net.Dial("tcp4", "127.0.0.1:"+portOf(t, int(files[0].Fd())))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Write([]byte("x")); err != nil { // because of TCP_DEFER_ACCEPT
		t.Fatal(err)
	}
	var fd int
	testenv.Until(t, "the connection is accepted", func() (bool, string) {
		fd, _, err = unix.Accept(int(files[0].Fd()))
		return err == nil, fmt.Sprint(err)
	})
	defer unix.Close(fd)
	for option, want := range map[[2]int]int{
		{unix.SOL_SOCKET, unix.SO_KEEPALIVE}:   1,
		{unix.IPPROTO_TCP, unix.TCP_KEEPIDLE}:  180,
		{unix.IPPROTO_TCP, unix.TCP_KEEPINTVL}: 180,
		{unix.IPPROTO_TCP, unix.TCP_KEEPCNT}:   21,
	} {
		if got, err := unix.GetsockoptInt(fd, option[0], option[1]); err != nil || got != want {
			t.Errorf("option %v of an accepted connection is %d, %v; want %d", option, got, err, want)
		}
	}
}

func TestATakenPortIsExplained(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = connections(netip.MustParseAddrPort(l.Addr().String()), 1)
	if err == nil || !strings.Contains(err.Error(), "ss -ltnp") || !strings.Contains(err.Error(), l.Addr().String()) {
		t.Errorf("listen on a taken port: %v; want the address and how to find who has it", err)
	}
}

func portOf(t *testing.T, fd int) string {
	t.Helper()
	sa, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	switch sa := sa.(type) {
	case *unix.SockaddrInet4:
		return strconv.Itoa(sa.Port)
	case *unix.SockaddrInet6:
		return strconv.Itoa(sa.Port)
	}
	t.Fatalf("socket name of type %T", sa)
	return ""
}

func TestTheStatusPageWaitsForALateProcessAndNamesAPortThatIsTaken(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := netip.MustParseAddrPort(l.Addr().String())
	synctest.Test(t, func(t *testing.T) {
		if _, err := Status(addr); err == nil || !strings.Contains(err.Error(), addr.String()) || !strings.Contains(err.Error(), `"off"`) {
			t.Errorf("a port that is taken for good: %v; want its name and the remedy", err)
		}
		time.AfterFunc(statusWait/2, func() { l.Close() })
		f, err := Status(addr)
		if err != nil {
			t.Fatalf("a port that is free soon: %v", err)
		}
		f.Close()
	})
}

func TestAServiceThatMayTakeAnyGroupGivesItTheSocket(t *testing.T) {
	if os.Geteuid() != 0 {
		testenv.Missing(t, "root, to have the rights of the service")
	}
	socket := filepath.Join(t.TempDir(), "haproxy.sock")
	failed := make(chan error)
	go func() { // on a thread of its own, which ends together with its rights
		runtime.LockOSThread()
		header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
		const setgid = 1 << unix.CAP_SETGID
		rights := [2]unix.CapUserData{{Effective: setgid, Permitted: setgid}}
		if err := unix.Capset(&header, &rights[0]); err != nil {
			failed <- err
			return
		}
		s, err := Stats(socket, "daemon", StatsSocket{})
		if err == nil {
			s.File.Close()
		}
		failed <- err
	}()
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
	var there unix.Stat_t
	if err := unix.Stat(socket, &there); err != nil || there.Gid == 0 || there.Mode&0o777 != 0o660 {
		t.Errorf("group %d, mode %o, %v", there.Gid, there.Mode, err)
	}
}
