package slots

import (
	"net/netip"
	"slices"
	"testing"
)

// onHosts makes counts[i] servers on host i, at the ports from first on.
func onHosts(first int, counts ...int) (all []Server) {
	for host, n := range counts {
		for i := range n {
			all = append(all, Server{Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(host + 1)}), uint16(first+i)), Weight: 100})
		}
	}
	return all
}

func TestTablesOfTheSameHostsAgree(t *testing.T) {
	for _, counts := range [][2][]int{{{1, 1, 1}, {1, 1, 1}}, {{2, 1, 3}, {2, 1, 3}}, {{1, 1, 1}, {4, 4, 4}}} {
		data := onHosts(50000, counts[1]...)
		slices.Reverse(data)
		a, b := ByHost(onHosts(21, counts[0]...)), ByHost(data)
		for slot := range Slots {
			if netip.MustParseAddrPort(a[slot]).Addr() != netip.MustParseAddrPort(b[slot]).Addr() {
				t.Fatalf("%v: slot %d belongs to %s and to %s", counts, slot, a[slot], b[slot])
			}
		}
	}
}

func TestServersOfOneHostShareItsSlotsAndKeepThemWhileOneIsOut(t *testing.T) {
	for _, counts := range [][]int{{5}, {4, 4}, {3, 1, 2}} {
		servers := onHosts(8000, counts...)
		servers[1].Weight = 200
		before := ByHost(servers)
		for _, out := range []bool{false, true} {
			servers[0].Out = out
			table, sum := ByHost(servers), 100*(len(servers)+1)
			if out {
				sum -= 100
			}
			for i, s := range servers {
				got, want := table.Of(s.Addr.String()), Slots*s.Weight/sum
				if out && i == 0 {
					want = 0
				} else if slices.ContainsFunc(before.Of(s.Addr.String()), func(slot uint32) bool { return !slices.Contains(got, slot) }) {
					t.Errorf("%v: %v has lost slots", counts, s.Addr)
				}
				if len(got) < want-4 || len(got) > want+4 || want == 0 && len(got) > 0 {
					t.Errorf("%v, out %v: %v has %d slots, want %d", counts, out, s.Addr, len(got), want)
				}
			}
		}
	}
}

func TestAHostWhoseServersAreAllOutCountsAsGone(t *testing.T) {
	servers := onHosts(80, 1, 2, 1)
	servers[3].Out = true
	if !slices.Equal(ByHost(servers), ByHost(servers[:3])) {
		t.Error("the table changes again when the host leaves")
	}
	if table := ByHost(servers[3:]); table != nil {
		t.Errorf("without a server, the table has %d slots", len(table))
	}
}
