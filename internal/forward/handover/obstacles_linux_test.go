package handover

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// message is a description of an interface as the kernel makes it.
func message(index int32, name string, fill func(*netlink.AttributeEncoder)) []byte {
	data := make([]byte, unix.SizeofIfInfomsg)
	binary.NativeEndian.PutUint32(data[4:], uint32(index))
	ae := netlink.NewAttributeEncoder()
	ae.String(unix.IFLA_IFNAME, name)
	if fill != nil {
		fill(ae)
	}
	attrs, err := ae.Encode()
	if err != nil {
		panic(err)
	}
	return append(data, attrs...)
}

func bond(mode byte) func(ae *netlink.AttributeEncoder) {
	return func(ae *netlink.AttributeEncoder) {
		ae.Nested(unix.IFLA_LINKINFO, func(ae *netlink.AttributeEncoder) error {
			ae.String(unix.IFLA_INFO_KIND, "bond")
			ae.Nested(unix.IFLA_INFO_DATA, func(ae *netlink.AttributeEncoder) error {
				ae.Uint8(unix.IFLA_BOND_MODE, mode)
				return nil
			})
			return nil
		})
	}
}

// A VLAN is on a bond of two ports. There is also a veth whose other end is in another namespace. The number of
// that end names a different interface here.
func TestABondIsFoundBeneathAVLAN(t *testing.T) {
	port := func(mac byte) func(ae *netlink.AttributeEncoder) {
		return func(ae *netlink.AttributeEncoder) {
			ae.Uint32(unix.IFLA_MASTER, 4)
			ae.Bytes(unix.IFLA_ADDRESS, []byte{2, 0, 0, 0, 0, mac})
		}
	}
	var links []link
	for _, m := range [][]byte{
		message(1, "lo", nil),
		message(2, "eth0", port(1)),
		message(3, "eth1", port(2)),
		message(4, "bond0", bond(bondALB)),
		message(5, "bond0.7", func(ae *netlink.AttributeEncoder) { ae.Uint32(unix.IFLA_LINK, 4) }),
		message(6, "veth", func(ae *netlink.AttributeEncoder) {
			ae.Uint32(unix.IFLA_LINK, 4)
			ae.Int32(unix.IFLA_LINK_NETNSID, 0)
		}),
	} {
		l, err := decodeLink(m)
		if err != nil {
			t.Fatal(err)
		}
		links = append(links, l)
	}
	names := func(index int) (names []string) {
		for _, l := range lowerLinks(links, index) {
			names = append(names, l.name)
		}
		slices.Sort(names)
		return names
	}
	for index, want := range map[int][]string{
		1: {"lo"},
		4: {"bond0", "eth0", "eth1"},
		5: {"bond0", "bond0.7", "eth0", "eth1"},
		6: {"veth"},
		9: nil,
	} {
		if got := names(index); !slices.Equal(got, want) {
			t.Errorf("beneath %d are %v, want %v", index, got, want)
		}
	}
	if macs := macsOf(links, 5); len(macs) != 2 || macs[0].String() != "02:00:00:00:00:01" || macs[1].String() != "02:00:00:00:00:02" {
		t.Errorf("the VLAN's frames leave with %v, want the ports' addresses", macs)
	}
	if l := links[3]; l.kind != kindBond || l.bondMode != bondALB {
		t.Errorf("%+v; want a bond of mode 6", l)
	}
	if _, err := decodeLink([]byte{1, 2}); err == nil {
		t.Error("two bytes are an interface")
	}
}

// A VLAN is on a bridge, whose port is a bond of two cards. The flag of LRO is set on all virtual interfaces.
func TestLROCountsOnlyAtNetworkCardsAndIsTurnedOff(t *testing.T) {
	links := []link{
		{index: 1, name: "eth0", master: 3},
		{index: 2, name: "eth1", master: 3},
		{index: 3, name: "bond0", kind: kindBond, master: 4},
		{index: 4, name: "br0", kind: "bridge"},
		{index: 5, name: "br0.7", kind: "vlan", parent: 4},
		{index: 6, name: "unrelated"},
	}
	const otherFlag = 1 << 8
	flags := map[string]uint32{"bond0": flagLRO, "br0": flagLRO, "br0.7": flagLRO, "unrelated": flagLRO}
	driver := func(device string, command, data uint32) (uint32, error) {
		if command == ethtoolSetFlags {
			if device == "eth1" {
				return 0, unix.EOPNOTSUPP
			}
			flags[device] = data
		}
		return flags[device], nil
	}
	for _, index := range []int{3, 4, 5} {
		if got := withLRO(links, index, driver); len(got) > 0 {
			t.Errorf("beneath %d, LRO is on at %v; no card has it", index, got)
		}
	}
	flags["eth0"], flags["eth1"] = flagLRO|otherFlag, flagLRO
	changed, err := disableLRO(links, 5, driver)
	if !slices.Equal(changed, []string{"eth0"}) || !errors.Is(err, unix.EOPNOTSUPP) || flags["eth0"] != otherFlag || flags["unrelated"] != flagLRO {
		t.Errorf("changed %v, %v; the flags are %v", changed, err, flags)
	}
	if got := withLRO(links, 5, driver); !slices.Equal(got, []string{"eth1"}) {
		t.Errorf("LRO is on at %v, want the card that refused", got)
	}
}

func FuzzKernelsAnswer(f *testing.F) {
	f.Add(message(4, "bond0", bond(5)))
	f.Fuzz(func(t *testing.T, data []byte) {
		decodeLink(data)
	})
}
