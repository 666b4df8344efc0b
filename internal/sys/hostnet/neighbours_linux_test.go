package hostnet_test

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/vishvananda/netlink"
)

func TestTheARPTableHasOnlyTheIPv4NeighboursWithAMAC(t *testing.T) {
	inHost(t, func(eth0 *hostnet.Link) (err error) {
		mac := net.HardwareAddr{2, 0, 0, 0, 0, 7}
		for _, n := range []netlink.Neigh{
			{IP: net.ParseIP("10.77.0.2"), State: netlink.NUD_PERMANENT, HardwareAddr: mac},
			{IP: net.ParseIP("10.77.0.3"), State: netlink.NUD_NOARP, HardwareAddr: mac},
			{IP: net.ParseIP("10.77.0.4"), State: netlink.NUD_INCOMPLETE},
			{IP: net.ParseIP("fd77::2"), State: netlink.NUD_PERMANENT, HardwareAddr: mac},
		} {
			n.LinkIndex = eth0.Index
			err = errors.Join(err, netlink.NeighSet(&n))
		}
		want := map[netip.Addr]string{netip.MustParseAddr("10.77.0.2"): mac.String()}
		if got := hostnet.ARPTable(); !maps.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
		return err
	})
}
