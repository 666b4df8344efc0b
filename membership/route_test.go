package membership

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
)

func TestTheNetworkIsUpWhenASeedHasARoute(t *testing.T) {
	routed, unrouted := netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("192.0.2.1")
	cfg := Config{Resolve: func(_ context.Context, name string) ([]netip.Addr, error) {
		if addr, ok := map[string]netip.Addr{"routed": routed, "unrouted": unrouted}[name]; ok {
			return []netip.Addr{addr}, nil
		}
		return nil, errors.New("no such host")
	}}
	host := hostNetwork{resolve: cfg.lookUp, source: func(to netip.AddrPort) (netip.Addr, bool) { return routed.Next(), to.Addr() == routed }}
	for _, tc := range []struct {
		seeds        string
		uplink, want bool
	}{
		{"192.0.2.1", false, false},
		{"192.0.2.1", true, false},
		{"192.0.2.1 2001:db8::1", false, true},
		{"routed", false, true},
		{"unrouted", false, false},
		{"unknown", false, false},
		{"unknown", true, true},
	} {
		if got := host.reaches(strings.Fields(tc.seeds), tc.uplink); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}

func TestALinkLocalAddressReachesOnlyLinkLocalSeeds(t *testing.T) {
	host := hostNetwork{resolve: Config{}.lookUp, source: func(netip.AddrPort) (netip.Addr, bool) { return netip.MustParseAddr("169.254.7.7"), true }}
	for seed, want := range map[string]bool{"192.0.2.1": false, "169.254.7.8": true} {
		if got := host.reaches([]string{seed}, false); got != want {
			t.Errorf("%s: got %v, want %v", seed, got, want)
		}
	}
}
