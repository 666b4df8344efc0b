package membership_test

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tandem-lb/tandem/membership"
)

// siteMember gives a member the key, and a snapshot unless path is empty.
func siteMember(path string) func(*membership.Config) {
	return func(cfg *membership.Config) { cfg.Keys, cfg.Snapshot = [][]byte{oldKey}, path }
}

// activate gives a balancer a VIP, and announces that.
func (n *node) activate(vip string) *node {
	n.w.net.MoveVIP(vip, n.addr)
	meta := n.Self().Meta
	meta.VIPs = []netip.AddrPort{netip.MustParseAddrPort(vip + ":7946")}
	if err := n.SetMeta(n.w.t.Context(), meta); err != nil {
		n.w.t.Fatal(err)
	}
	return n
}

func (w *world) meets(limit time.Duration, n *node, name string) {
	w.t.Helper()
	w.within(limit, n.addr+" meets "+name, func() bool { return n.member(name).State == membership.StateAlive })
}

func TestARunningAgentFindsNewBalancersAtTheVIP(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, nil, nil).activate("10.0.0.42")
		w.meets(time.Second, w.start("s1", 21, bothSeeds, nil), "lb1")
		lb1.crash()
		time.Sleep(10 * time.Minute)
		w.meets(2*time.Second, w.start("lb3", 13, nil, nil).activate("10.0.0.42"), "s1")
	})
}

func TestAnAgentThatWasOffForAMonthFindsTheChangedVIP(t *testing.T) {
	path := filepath.Join(t.TempDir(), "members")
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, nil, siteMember("")).activate("10.0.0.42")
		s1 := w.start("s1", 21, bothSeeds, siteMember(path))
		w.start("s2", 22, bothSeeds, siteMember(""))
		w.meets(time.Second, s1, "lb1")
		lb1.activate("10.0.0.43")
		time.Sleep(time.Minute)
		for _, n := range w.nodes {
			n.crash()
		}
		time.Sleep(30 * 24 * time.Hour)

		// A run that meets only another agent must not lose the way.
		s2 := w.start("s2", 22, nil, siteMember(""))
		s1 = w.start("s1", 21, bothSeeds, siteMember(path))
		w.meets(2*time.Second, s1, "s2")
		s1.crash()
		s2.crash()

		w.start("lb3", 13, nil, siteMember("")).activate("10.0.0.43")
		w.meets(time.Second, w.start("s1", 21, bothSeeds, siteMember(path)), "lb3")
	})
}

func TestAnAgentWhoseSeedsAnswerLeavesItsFormerClusterAlone(t *testing.T) {
	path := filepath.Join(t.TempDir(), "members")
	inWorld(t, func(t *testing.T, w *world) {
		w.start("lb1", 11, nil, nil).activate("10.0.0.42")
		s1 := w.start("s1", 21, bothSeeds, keeping(path))
		w.meets(time.Second, s1, "lb1")
		s1.crash()
		lb9 := w.start("lb9", 91, nil, nil)
		clone := w.start("s9", 92, []string{lb9.addr}, keeping(path))
		time.Sleep(time.Minute)
		w.agree(0, "lb9:alive s9:alive", lb9, clone)
	})
}

// dialCounter counts the connections to 10.0.1.0/24.
type dialCounter struct {
	memberlist.NodeAwareTransport
	dials *atomic.Int64
}

func (d dialCounter) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if strings.HasPrefix(a.Addr, "10.0.1.") {
		d.dials.Add(1)
	}
	return d.NodeAwareTransport.DialAddressTimeout(a, timeout)
}

func TestAttemptsToReachTheDepartedDieDown(t *testing.T) {
	for name, most := range map[string]int64{"s9": 4, "lb9": 42} { // of all three together, in 20 minutes
		inWorld(t, func(t *testing.T, w *world) {
			var dials atomic.Int64
			counted := func(cfg *membership.Config) { cfg.Transport = dialCounter{cfg.Transport, &dials} }
			stay := []*node{w.start("lb1", 11, bothSeeds, counted), w.start("lb2", 12, bothSeeds, counted), w.start("s1", 21, bothSeeds, counted)}
			gone := w.startAt(name, "10.0.1.9", bothSeeds, nil)
			for _, n := range stay {
				w.meets(15*time.Second, n, name)
			}
			gone.crash()
			time.Sleep(20 * time.Minute)
			dials.Store(0)
			time.Sleep(20 * time.Minute)
			if n := dials.Load(); n == 0 || n > most {
				t.Errorf("%d attempts to reach %s, want 1 to %d", n, name, most)
			}
			for _, n := range stay {
				n.Forget(name)
				n.Forget("s1")
			}
			w.agree(0, "lb1:alive lb2:alive s1:alive", stay...)
			dials.Store(0)
			if time.Sleep(3 * time.Minute); dials.Load() > 0 {
				t.Errorf("%d attempts to reach the forgotten %s", dials.Load(), name)
			}
			w.startAt(name, "10.0.1.9", bothSeeds, nil)
			w.meets(time.Second, stay[0], name)
		})
	}
}

func TestAnOldPartitionHealsQuicklyWithoutSeeds(t *testing.T) {
	for cut, limit := range map[string]time.Duration{"s1": 2 * time.Second, "lb3": 2 * time.Second, "lb3 lb4": 65 * time.Second} {
		inWorld(t, func(t *testing.T, w *world) {
			lb1 := w.start("lb1", 11, bothSeeds, nil)
			w.start("lb2", 12, bothSeeds, nil)
			var side []string
			for i, name := range strings.Fields(cut) {
				n := w.startAt(name, fmt.Sprint("10.0.1.", i+1), nil, nil)
				if err := n.Join(t.Context(), lb1.addr); err != nil {
					t.Fatal(err)
				}
				side = append(side, n.addr)
			}
			time.Sleep(time.Minute)
			whole := lb1.sees()
			w.net.Partition(bothSeeds, side)
			time.Sleep(30 * time.Minute)
			w.net.Heal()
			t.Logf("%s: back after %v", cut, w.agree(limit, whole, lb1))
		})
	}
}
