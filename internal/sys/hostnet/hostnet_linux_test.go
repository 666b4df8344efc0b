package hostnet_test

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"os"
	"reflect"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/vishvananda/netlink"
)

var routes = flag.Int("routes", 5000, "how many routes the large host has")

func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// inHost runs a test in a host whose eth0 has 10.77.0.1/24 and fd77::1/64.
func inHost(t *testing.T, test func(eth0 *hostnet.Link) error) {
	labtest.Need(t)
	l, err := lab.New(lab.Config{})
	must(t, err)
	defer l.Close()
	h, err := l.Host("h", netip.MustParsePrefix("10.77.0.1/24"), netip.MustParsePrefix("fd77::1/64"))
	must(t, err)
	must(t, h.Do(func() error {
		eth0, err := hostnet.LinkByName("eth0")
		if err != nil {
			return err
		}
		return test(eth0)
	}))
}

func TestALinkIsWhatPackageNetSays(t *testing.T) {
	inHost(t, func(eth0 *hostnet.Link) error {
		want, err := net.InterfaceByIndex(eth0.Index)
		if want.Flags |= eth0.Flags & net.FlagRunning; !reflect.DeepEqual(eth0.Interface, *want) { // the carrier may just be coming
			t.Errorf("%+v, want %+v", eth0.Interface, want)
		}
		if eth0.Kind != "veth" || eth0.Parent != 0 {
			t.Errorf("%+v; want a veth whose other end is elsewhere", eth0)
		}
		if addrs, _ := eth0.Addrs(); !slices.Contains(addrs, netip.MustParsePrefix("10.77.0.1/24")) || !slices.Contains(addrs, netip.MustParsePrefix("fd77::1/64")) {
			t.Errorf("its addresses are %v", addrs)
		}
		_, byName := hostnet.LinkByName("none0")
		_, byIndex := hostnet.LinkByIndex(99999)
		if !errors.Is(byName, hostnet.ErrNoInterface) || !errors.Is(byIndex, hostnet.ErrNoInterface) {
			t.Errorf("a missing interface gives %v and %v", byName, byIndex)
		}
		return err
	})
}

func TestOnlyTheMastersPortsAreListed(t *testing.T) {
	inHost(t, func(eth0 *hostnet.Link) error {
		bridge := &netlink.Bridge{Name: "br0"}
		err := netlink.LinkAdd(bridge)
		err = errors.Join(err, netlink.LinkAdd(&netlink.Veth{Name: "in", MasterIndex: bridge.Index, PeerName: "out"}))
		ports, err2 := hostnet.Ports(bridge.Index)
		none, err3 := hostnet.Ports(eth0.Index)
		if len(ports) != 1 || ports[0].Name != "in" || ports[0].Master != bridge.Index || ports[0].Parent == 0 || len(none) > 0 {
			t.Errorf("the bridge has the ports %v, and eth0 %v", ports, none)
		}
		return errors.Join(err, err2, err3)
	})
}

func TestEachNextHopOfTheInterfaceIsFound(t *testing.T) {
	inHost(t, func(eth0 *hostnet.Link) (err error) {
		for _, bogon := range []string{"198.18.0.0/15", "192.0.2.0/24", "2001:2::/48", "2001:db8::/32"} {
			_, network, _ := net.ParseCIDR(bogon)
			err = errors.Join(err, netlink.RouteAdd(&netlink.Route{Dst: network, Type: syscall.RTN_BLACKHOLE}))
		}
		for distant, gateways := range map[netip.Addr][]string{hostnet.Distant4: {"10.77.0.2", "10.77.0.3"}, hostnet.Distant6: {"fd77::2", "fd77::3"}} {
			if got := hostnet.NextHops(distant, 0); got != nil {
				t.Errorf("without a route: %v", got)
			}
			route := &netlink.Route{Dst: &net.IPNet{IP: make(net.IP, distant.BitLen()/8), Mask: net.CIDRMask(0, distant.BitLen())}}
			var want []hostnet.NextHop
			for _, g := range gateways {
				route.MultiPath = append(route.MultiPath, &netlink.NexthopInfo{LinkIndex: eth0.Index, Gw: net.ParseIP(g)})
				want = append(want, hostnet.NextHop{Index: eth0.Index, Gateway: netip.MustParseAddr(g)})
			}
			err = errors.Join(err, netlink.RouteAdd(route))
			for _, index := range []int{0, eth0.Index} {
				got := hostnet.NextHops(distant, index)
				if slices.SortFunc(got, func(a, b hostnet.NextHop) int { return a.Gateway.Compare(b.Gateway) }); !slices.Equal(got, want) {
					t.Errorf("by interface %d: %v, want %v", index, got, want)
				}
			}
		}
		return err
	})
}

// Whatever the kernel sends is allocated, so the bytes show a dump at any speed of the machine.
func TestTheCostDoesNotGrowWithTheHost(t *testing.T) {
	inHost(t, func(eth0 *hostnet.Link) (err error) {
		cost := func() uint64 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			began := time.Now()
			hops := hostnet.NextHops(hostnet.Distant4, eth0.Index)
			_, err1 := hostnet.LinkByName("eth0")
			_, err2 := hostnet.Ports(eth0.Index)
			_, err3 := hostnet.Neighbours(eth0.Index)
			took := time.Since(began)
			runtime.ReadMemStats(&after)
			if err = errors.Join(err, err1, err2, err3); len(hops) != 1 {
				t.Errorf("the default route leads to %v", hops)
			}
			t.Logf("%d bytes in %v", after.TotalAlloc-before.TotalAlloc, took)
			return after.TotalAlloc - before.TotalAlloc
		}
		gateway := net.ParseIP("10.77.0.2")
		err = netlink.RouteAdd(&netlink.Route{Gw: gateway})
		small := cost()

		other := &netlink.Bridge{Name: "other", Flags: net.FlagUp}
		err = errors.Join(err, netlink.LinkAdd(other))
		for i := range *routes {
			host := net.IPv4(11, byte(i>>16), byte(i>>8), byte(i))
			err = errors.Join(err, netlink.RouteAdd(&netlink.Route{Dst: netlink.NewIPNet(host), Gw: gateway}))
			if i < 500 {
				entry := &netlink.Neigh{LinkIndex: other.Index, IP: host, HardwareAddr: eth0.HardwareAddr, State: netlink.NUD_PERMANENT}
				err = errors.Join(err, netlink.NeighAdd(entry))
			}
			if i < 50 {
				err = errors.Join(err, netlink.LinkAdd(&netlink.Veth{Name: fmt.Sprint("a", i), PeerName: fmt.Sprint("b", i)}))
			}
		}
		if large := cost(); large > small+32<<10 {
			t.Errorf("%d bytes on a small host, and %d on a large one", small, large)
		}
		return err
	})
}

func TestSourcesWithRoutesOfTheirOwnAreFound(t *testing.T) {
	inHost(t, func(*hostnet.Link) error {
		rule := netlink.NewRule()
		rule.Table, rule.Src = 42, &net.IPNet{IP: net.IPv4(192, 168, 42, 0), Mask: net.CIDRMask(24, 32)}
		err := netlink.RuleAdd(rule)
		if got, want := hostnet.RuleSources(), []netip.Prefix{netip.MustParsePrefix("192.168.42.0/24")}; !slices.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
		return err
	})
}
