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

func reaches(from *lab.Host, to string) bool {
	return from.Do(func() error {
		c, err := net.DialTimeout("tcp", to, 200*time.Millisecond)
		if err == nil {
			c.Close()
		}
		return err
	}) == nil
}

func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("in vain until %s", what)
		}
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
	do := func(f func() error) error { return a.Do(f) }
	until(t, "b is reached", func() bool { return reaches(a, "192.168.42.2:80") })

	if err := do(func() error { return d.CutLinks(time.Second) }); err != nil {
		t.Fatal(err)
	}
	if err := do(func() error { return d.CutLinks(time.Second) }); err != fault.ErrBusy {
		t.Errorf("a second harm: %v", err)
	}
	if reaches(a, "192.168.42.2:80") {
		t.Error("b is reached over cut links")
	}
	until(t, "the links are back by themselves", func() bool { return reaches(a, "192.168.42.2:80") })

	to := netip.MustParseAddrPort("192.168.42.2:80")
	until(t, "the desk is free", func() bool { return do(func() error { return d.Block(to, fault.Longest) }) == nil })
	if reaches(a, "192.168.42.2:80") || !reaches(a, "192.168.42.2:81") {
		t.Error("want port 80 blocked, and port 81 not")
	}
	if err := d.End(); err != nil {
		t.Fatal(err)
	}
	until(t, "the backend is back", func() bool { return reaches(a, "192.168.42.2:80") })
	if err := do(func() error { return d.CutLinks(time.Hour) }); err == nil {
		t.Error("an hour was accepted")
	}
}
