package handover

import (
	"errors"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"golang.org/x/sys/unix"
)

func TestAVLANOnABondSendsFromTheAddressesOfItsPorts(t *testing.T) {
	links := []*hostnet.Link{
		{Index: 5, Name: "bond0.7", Kind: "vlan", Parent: 4},
		{Index: 4, Name: "bond0", Kind: kindBond},
		{Index: 2, Name: "eth0", HardwareAddr: []byte{2, 0, 0, 0, 0, 1}, Master: 4},
		{Index: 3, Name: "eth1", HardwareAddr: []byte{2, 0, 0, 0, 0, 2}, Master: 4},
	}
	if macs := macsOf(links, 5); len(macs) != 2 || macs[0].String() != "02:00:00:00:00:01" || macs[1].String() != "02:00:00:00:00:02" {
		t.Errorf("the VLAN's frames leave with %v, want the ports' addresses", macs)
	}
}

// A VLAN is on a bridge, whose port is a bond of two cards. The flag of LRO is set on all virtual interfaces.
func TestLROCountsOnlyAtNetworkCardsAndIsTurnedOff(t *testing.T) {
	links := []*hostnet.Link{
		{Index: 5, Name: "br0.7", Kind: "vlan", Parent: 4},
		{Index: 4, Name: "br0", Kind: "bridge"},
		{Index: 3, Name: "bond0", Kind: kindBond, Master: 4},
		{Index: 1, Name: "eth0", Kind: "device", Master: 3},
		{Index: 2, Name: "eth1", Kind: "device", Master: 3},
	}
	const otherFlag = 1 << 8
	flags := map[string]uint32{"bond0": flagLRO, "br0": flagLRO, "br0.7": flagLRO}
	driver := func(device string, command, data uint32) (uint32, error) {
		if command == ethtoolSetFlags {
			if device == "eth1" {
				return 0, unix.EOPNOTSUPP
			}
			flags[device] = data
		}
		return flags[device], nil
	}
	if got := withLRO(links, driver); len(got) > 0 {
		t.Errorf("LRO is on at %v; no card has it", got)
	}
	flags["eth0"], flags["eth1"] = flagLRO|otherFlag, flagLRO
	changed, err := disableLRO(links, driver)
	if !slices.Equal(changed, []string{"eth0"}) || !errors.Is(err, unix.EOPNOTSUPP) || flags["eth0"] != otherFlag {
		t.Errorf("changed %v, %v; the flags are %v", changed, err, flags)
	}
	if got := withLRO(links, driver); !slices.Equal(got, []string{"eth1"}) {
		t.Errorf("LRO is on at %v, want the card that refused", got)
	}
}
