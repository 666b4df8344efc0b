package keeper

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/vip"
)

// Linux lists the newest IPv6 address first. That may be a VIP of another group, which moves away.
func TestPeersReachANodeByNoVIPOfAnyGroup(t *testing.T) {
	g := someGroup()
	g.host.listMACs = func(string) ([]net.HardwareAddr, error) { return []net.HardwareAddr{{2, 0, 0, 0, 0, 1}}, nil }
	g.iface.vips = addrs("2001:db8::80", "2001:db8::81")
	g.iface.set(vip.Interface{Name: "eth0", Own: []netip.Prefix{netip.MustParsePrefix("2001:db8::81/128"), netip.MustParsePrefix("2001:db8::1/64")}})
	if got, want := newSelfTester(g, g.iface.vips[:1]).own(), addrs("2001:db8::1"); !slices.Equal(got, want) {
		t.Errorf("it has itself tested at %v, want %v", got, want)
	}
	if got, want := g.iface.near(addrs("2001:db8::81", "2001:db8::2")), addrs("2001:db8::2"); !slices.Equal(got, want) {
		t.Errorf("it forwards to %v, want %v", got, want)
	}
	if talk, err := g.peerAddrsMessage(); err != nil || !slices.Equal(talk.Addrs.Addrs, addrs("2001:db8::1")) {
		t.Errorf("it tells its peers %+v, %v; want its own address alone", talk.Addrs, err)
	}
}
