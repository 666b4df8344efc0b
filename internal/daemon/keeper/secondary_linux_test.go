package keeper

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/vip"
)

func TestOnlyAVIPInTheSubnetOfAnotherInterfaceIsHeldThere(t *testing.T) {
	on := func(index int, subnets ...string) vip.Interface {
		ifi := vip.Interface{Name: fmt.Sprint("eth", index), Index: index}
		for _, s := range subnets {
			ifi.Own = append(ifi.Own, netip.MustParsePrefix(s))
		}
		return ifi
	}
	front, back := on(1, "192.0.2.11/24", "10.2.0.11/16"), on(2, "10.1.0.11/24", "10.2.0.12/24")
	find := func(a netip.Addr, _ string) (vip.Interface, error) {
		for _, ifi := range []vip.Interface{back, front} {
			if subnetOf(ifi, a).IsValid() {
				return ifi, nil
			}
		}
		return vip.Interface{}, errors.New("in no subnet")
	}
	var vips []netip.Addr
	for _, a := range []string{"10.1.0.3", "192.0.2.1", "10.1.0.1", "203.0.113.7", "10.2.0.1", "10.1.0.2"} {
		vips = append(vips, netip.MustParseAddr(a))
	}
	here, secondaries := splitByInterface(front, vips, find)
	if got, want := fmt.Sprint(here), "[10.1.0.3 192.0.2.1 203.0.113.7 10.2.0.1]"; got != want {
		t.Errorf("on the group's interface: %s, want %s", got, want)
	}
	if len(secondaries) != 1 || fmt.Sprint(secondaries[0].found.Name, secondaries[0].vips) != "eth2[10.1.0.1 10.1.0.2]" {
		t.Errorf("secondaries: %+v", secondaries)
	}
}
