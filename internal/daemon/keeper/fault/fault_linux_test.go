package fault_test

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/keeper/fault"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) {
	lab.Init()
	if len(os.Args) > 1 && os.Args[1] == "freeze" {
		began := time.Now()
		if err := fault.Freeze(300 * time.Millisecond); err != nil {
			os.Stdout.WriteString(err.Error())
		}
		os.Stdout.WriteString("continued after " + time.Since(began).Truncate(100*time.Millisecond).String())
		os.Exit(0)
	}
	os.Exit(lab.TestMain(m))
}

// The stopped process cannot continue itself; only the kernel can.
func TestAFrozenProcessIsContinued(t *testing.T) {
	out, err := exec.Command("/proc/self/exe", "freeze").CombinedOutput()
	if err != nil || !strings.HasPrefix(string(out), "continued after ") || strings.HasSuffix(string(out), " 0s") {
		t.Errorf("%s, %v", out, err)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// knock sends the SYN of a connection, and returns a function that says whether it is established.
func knock(t *testing.T, from *lab.Host, to netip.AddrPort) (established func() bool) {
	t.Helper()
	var fd int
	check(t, from.Do(func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		return err
	}))
	t.Cleanup(func() { unix.Close(fd) })
	if err := unix.Connect(fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}); err != unix.EINPROGRESS {
		check(t, err)
	}
	return func() bool {
		_, err := unix.Getpeername(fd)
		return err == nil
	}
}

func TestLinksAndBackendsComeBack(t *testing.T) {
	labtest.Need(t)
	l, err := lab.New(lab.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var hosts []*lab.Host
	for i, name := range []string{"a", "b"} {
		h, err := l.Host(name, netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 168, 42, byte(i + 1)}), 24))
		if err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, h)
	}
	a, b := hosts[0], hosts[1]
	for _, at := range []string{"192.168.42.2:80", "192.168.42.2:81"} {
		if err := b.Do(func() error {
			ln, err := net.Listen("tcp", at)
			if err == nil {
				t.Cleanup(func() { ln.Close() })
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	var d fault.Injector
	web, other := netip.MustParseAddrPort("192.168.42.2:80"), netip.MustParseAddrPort("192.168.42.2:81")
	testenv.Until(t, "b is reached", knock(t, a, web))

	in, err := b.ListenPacket("udp", web)
	check(t, err)
	defer in.Close()
	out, err := a.Dial(t.Context(), "udp", web)
	check(t, err)
	defer out.Close()
	check(t, a.Do(func() error { return d.CutLinks(fault.Longest) }))
	if err := a.Do(func() error { return d.CutLinks(time.Second) }); err != fault.ErrBusy {
		t.Errorf("a second harm: %v", err)
	}
	out.Write([]byte("during")) // a drop on the way out is an error
	check(t, d.End())
	var first string
	testenv.Until(t, "the links are back", func() bool {
		out.Write([]byte("after"))
		in.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
		buf := make([]byte, 16)
		n, _, err := in.ReadFrom(buf)
		first = string(buf[:n])
		return err == nil
	})
	if first != "after" {
		t.Error("b is reached over cut links")
	}

	check(t, a.Do(func() error { return d.CutLinks(50 * time.Millisecond) }))
	testenv.Until(t, "the cut has ended by itself", func() bool { return a.Do(func() error { return d.Block(web, fault.Longest) }) == nil })
	blocked := knock(t, a, web)
	testenv.Until(t, "the other port is reached", knock(t, a, other))
	if blocked() {
		t.Error("the blocked port is reached")
	}
	check(t, d.End())
	testenv.Until(t, "the backend is back", knock(t, a, web))
	if err := a.Do(func() error { return d.CutLinks(time.Hour) }); err == nil {
		t.Error("an hour was accepted")
	}
}
