package keeper

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

func TestTheLinkToBackendsIsMissed(t *testing.T) {
	front, back := netip.MustParseAddr("192.0.2.11"), netip.MustParseAddr("10.1.0.11")
	links := func(backUp bool) []hostLink {
		return []hostLink{{"eth0", true, []netip.Addr{front}}, {"eth1", backUp, []netip.Addr{back}}, {"docker0", false, nil}}
	}
	var routes backendRoutes
	now := time.Unix(1000, 0)
	for _, step := range []struct {
		what     string
		after    time.Duration
		backends []netip.Addr
		links    []hostLink
		source   netip.Addr
		want     []string
	}{
		{"all is well", 0, addrs("10.1.0.21"), links(true), back, nil},
		{"it loses its carrier", time.Hour, addrs("10.1.0.21"), links(false), back, []string{"eth1"}},
		{"the kernel keeps the route", time.Hour, addrs("10.1.0.21"), links(false), back, []string{"eth1"}},
		{"the checks know, and the peers check again", 0, nil, links(false), back, []string{"eth1"}},
		{"the peers have answered", linkMemory, nil, links(false), back, nil},
		{"it is back", 0, addrs("10.1.0.21"), links(true), back, nil},
		{"it is deleted, and the default route applies", time.Hour, addrs("10.1.0.21"), links(true)[:1], front, []string{"eth1"}},
		{"the checks succeed by that route", linkMemory, addrs("10.1.0.21"), links(true)[:1], front, nil},
	} {
		now = now.Add(step.after)
		if got := routes.lost(now, step.backends, step.links, func(netip.Addr) netip.Addr { return step.source }); !slices.Equal(got, step.want) {
			t.Errorf("%s: %v, want %v", step.what, got, step.want)
		}
	}
}

func TestTheLoopbackInterfaceLeadsToLocalBackends(t *testing.T) {
	links, err := hostLinks()
	source := sourceFor(netip.MustParseAddr("127.0.0.2"))
	if i := slices.IndexFunc(links, func(l hostLink) bool { return slices.Contains(l.addrs, source) }); err != nil || i < 0 || links[i].name != "lo" || !links[i].up {
		t.Errorf("from %v, with %v, %v", source, links, err)
	}
}
