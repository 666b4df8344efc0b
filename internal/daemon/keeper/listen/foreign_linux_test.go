package listen

import (
	"net/netip"
	"os/exec"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestOnlyTheSocketsOfOtherProcessesAreForeign(t *testing.T) {
	for _, udp := range []bool{false, true} {
		port, open := status.Port{Addr: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), testenv.FreePort(t)), UDP: udp}, connections
		if udp {
			open = datagrams
		}
		files, err := open(port.Addr, 3)
		if err != nil {
			t.Fatal(err)
		}
		defer Close(files)
		scan := func(want int) {
			t.Helper()
			found, err := new(Scanner).Scan([]status.Port{port}, []netip.Addr{port.Addr.Addr()})
			if err != nil || len(found) != want || want > 0 && (found[0].Port != port || !found[0].OnVIP) {
				t.Errorf("%v: %+v, %v; want %d", port, found, err, want)
			}
		}
		scan(0)
		other := exec.Command("sleep", "600")
		other.ExtraFiles = files[1:]
		if err := other.Start(); err != nil {
			t.Fatal(err)
		}
		Close(other.ExtraFiles)
		scan(1)
		other.Process.Kill()
		other.Wait()
	}
}

func TestWhichListenersCompeteWithAFrontend(t *testing.T) {
	for _, tc := range []struct {
		frontend, other string
		competes        bool
	}{
		{"", "0.0.0.0", true},
		{"", "127.0.0.1", true},
		{"0.0.0.0", "10.0.0.42", true},
		{"10.0.0.42", "10.0.0.42", true},
		{"10.0.0.42", "0.0.0.0", false},
		{"10.0.0.42", "10.0.0.1", false},
		{"0.0.0.0", "::", false},
	} {
		frontend, _ := netip.ParseAddr(tc.frontend)
		k := sockdiag.Listener{Addr: netip.AddrPortFrom(netip.MustParseAddr(tc.other), 80)}
		if takesClientsOf(k, frontend) != tc.competes {
			t.Errorf("%+v is wrong", tc)
		}
	}
}
