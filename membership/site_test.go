package membership_test

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/membership"
)

func serving(vip, snapshot string) func(*membership.Config) {
	return func(cfg *membership.Config) {
		cfg.VIPs, cfg.Snapshot = []netip.Addr{netip.MustParseAddr(vip)}, snapshot
	}
}

func TestACopyStaysApartDespiteTheSnapshotAndTheAddressOfADeadMember(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		pair, snapshot := []string{"10.0.0.1", "10.0.0.2"}, filepath.Join(t.TempDir(), "members")
		lb1, lb2 := w.start("lb1", 1, pair, serving("10.0.0.42", snapshot)), w.start("lb2", 2, pair, serving("10.0.0.42", ""))
		s1, s2 := w.start("s1", 21, pair, nil), w.start("s2", 22, pair, nil)
		w.agree(15*time.Second, "lb1:alive lb2:alive s1:alive s2:alive", lb1, lb2, s1)
		s2.crash()
		time.Sleep(time.Minute)

		own := []string{"10.0.0.22"}
		clone, app := w.start("lb1", 22, own, serving("10.0.0.43", snapshot)), w.start("s9", 29, own, nil)
		time.Sleep(5 * time.Minute)
		w.agree(time.Second, "lb1:alive lb2:alive s1:alive s2:failed", lb1, lb2, s1)
		w.agree(time.Second, "lb1:alive s9:alive", clone, app)
	})
}

func TestTheLargestSiteFitsIntoABalancersAnnouncement(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb := w.start("lb1", 1, nil, func(cfg *membership.Config) {
			for i := range byte(64) {
				cfg.VIPs = append(cfg.VIPs, netip.AddrFrom4([4]byte{10, 0, 1, i}))
				cfg.Seeds = append(cfg.Seeds, netip.AddrFrom4([4]byte{10, 0, 2, i}).String())
			}
		})
		long := netip.MustParseAddrPort("[2001:db8::1]:7946")
		if err := lb.SetMeta(t.Context(), membership.Meta{
			Role: membership.RoleBalancer, Version: strings.Repeat("v", 64), Config: strings.Repeat("c", 64),
			AdvertAddr: long, VIPs: slices.Repeat([]netip.AddrPort{long}, membership.MaxVIPs),
		}); err != nil {
			t.Error(err)
		}
	})
}

func TestBalancersWithoutSeedsChangeTheirVIP(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1, lb2 := w.start("lb1", 1, nil, serving("10.0.0.42", "")), w.start("lb2", 2, nil, serving("10.0.0.42", ""))
		if err := lb2.Join(t.Context(), "10.0.0.1"); err != nil {
			t.Fatal(err)
		}
		w.agree(time.Second, "lb1:alive lb2:alive", lb1, lb2)
		if err := lb2.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		lb2.stop()
		if err := w.start("lb3", 3, nil, serving("10.0.0.43", "")).Join(t.Context(), "10.0.0.1"); err == nil {
			t.Error("a balancer that was never a member has joined with another VIP")
		}
		if err := w.start("lb2", 2, nil, serving("10.0.0.43", "")).Join(t.Context(), "10.0.0.1"); err != nil {
			t.Error(err)
		}
	})
}
