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
		return []hostLink{{"eth0", true, []netip.Addr{front}, false}, {"eth1", backUp, []netip.Addr{back}, false}, {name: "docker0"}}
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
		{"it is renamed", 0, addrs("10.1.0.21"), []hostLink{{name: "apps", up: true, addrs: []netip.Addr{back}}}, back, nil},
		{"it gets its old name", 0, addrs("10.1.0.21"), links(true), back, nil},
		{"it is deleted, and the default route applies", time.Hour, addrs("10.1.0.21"), links(true)[:1], front, []string{"eth1"}},
		{"the checks succeed by that route", linkMemory, addrs("10.1.0.21"), links(true)[:1], front, nil},
	} {
		now = now.Add(step.after)
		if got := routes.lost(now, step.backends, step.links, func(netip.Addr) netip.Addr { return step.source }); !slices.Equal(got, step.want) {
			t.Errorf("%s: %v, want %v", step.what, got, step.want)
		}
	}
}

func TestABridgeOfGuestsIsMissedOnlyWithTheLastBackend(t *testing.T) {
	front := hostLink{name: "eth0", up: true, addrs: addrs("192.0.2.11")}
	bridge := func(name string, up, guests bool) hostLink { return hostLink{name, up, addrs("172.17.0.1"), guests} }
	running, stopped := bridge("br0", true, true), bridge("br0", false, true)
	guest, both := addrs("172.17.0.2"), addrs("172.17.0.2", "192.0.2.21")
	for what, c := range map[string]struct {
		backends      []netip.Addr
		before, after hostLink
		want          []string
	}{
		"its last guest stops":      {both, running, stopped, nil},
		"it is removed":             {both, running, hostLink{}, nil},
		"no other backend is left":  {guest, running, stopped, []string{"br0"}},
		"it is back by a new name":  {guest, running, bridge("br1", true, true), nil},
		"its uplink loses the link": {both, bridge("br0", true, false), bridge("br0", false, false), []string{"br0"}},
		"its uplink is removed":     {both, bridge("br0", true, false), stopped, []string{"br0"}},
	} {
		var routes backendRoutes
		var got []string
		for _, link := range []hostLink{c.before, c.after, c.after} {
			got = routes.lost(time.Unix(1000, 0), c.backends, []hostLink{front, link}, func(to netip.Addr) netip.Addr {
				if to == guest[0] && link.addrs != nil {
					return link.addrs[0]
				}
				return front.addrs[0]
			})
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", what, got, c.want)
		}
	}
}

func TestTheLoopbackInterfaceLeadsToLocalBackends(t *testing.T) {
	source := sourceFor(netip.MustParseAddr("127.0.0.2"))
	links, err := hostLinks([]netip.Addr{source}, []string{"lo", "deleted0"})
	if i := slices.IndexFunc(links, func(l hostLink) bool { return slices.Contains(l.addrs, source) }); err != nil || i < 0 || links[i].name != "lo" || !links[i].up {
		t.Errorf("from %v, with %v, %v", source, links, err)
	}
}
