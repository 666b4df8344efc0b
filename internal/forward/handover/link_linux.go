package handover

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
	"unsafe"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Obstacles returns the reasons on this node that keep a table on the device from forwarding to the peers'
// addresses. It looks in the calling thread's network namespace. If a driver does not tell whether LRO is on,
// that is no obstacle.
func Obstacles(device string, peers ...netip.Addr) (why []string) {
	ifi, err := net.InterfaceByName(device)
	if err != nil {
		return []string{fmt.Sprintf("device %s: %v", device, err)}
	}
	why = offLink(ifi, peers)
	links, err := listLinks()
	if err != nil {
		return append(why, fmt.Sprintf("list interfaces: %v", err))
	}
	for _, l := range lowerLinks(links, ifi.Index) {
		if l.kind == kindBond && (l.bondMode == bondTLB || l.bondMode == bondALB) {
			why = append(why, fmt.Sprintf("%s is a bond of mode %d, which changes hardware addresses; "+
				"use active-backup, 802.3ad or balance-xor", l.name, l.bondMode))
		}
	}
	for _, name := range withLRO(links, ifi.Index, ethtool) {
		why = append(why, fmt.Sprintf("LRO is on at %s, and the packets that it merges cannot be forwarded; "+
			"turn it off: ethtool -K %s lro off", name, name))
	}
	return why
}

// offLink gives a reason for each peer that is in no subnet of the interface.
func offLink(ifi *net.Interface, peers []netip.Addr) (why []string) {
	addrs, err := ifi.Addrs()
	if err != nil {
		return []string{fmt.Sprintf("addresses of %s: %v", ifi.Name, err)}
	}
	for _, p := range unmapped(peers) {
		near := func(a net.Addr) bool {
			prefix, err := netip.ParsePrefix(a.String())
			return err == nil && prefix.Contains(p)
		}
		if !slices.ContainsFunc(addrs, near) {
			why = append(why, fmt.Sprintf("%v is in no subnet of %s: the nodes must be on one segment", p, ifi.Name))
		}
	}
	return why
}

// Bond modes that change hardware addresses to balance load, linux/if_bonding.h.
const (
	bondTLB = 5
	bondALB = 6
)

// DisableLRO turns off large receive offload on the network cards beneath a device, as the kernel does when it begins
// to route: packets that a card has merged cannot be forwarded. It returns the cards that it has changed. It does not
// turn LRO on again later, since each change may reset a card. It looks in the calling thread's network namespace, and
// needs CAP_NET_ADMIN.
func DisableLRO(device string) (changed []string, err error) {
	ifi, err := net.InterfaceByName(device)
	if err != nil {
		return nil, fmt.Errorf("handover: device %s: %w", device, err)
	}
	links, err := listLinks()
	if err != nil {
		return nil, fmt.Errorf("handover: list interfaces: %w", err)
	}
	return disableLRO(links, ifi.Index, ethtool)
}

func disableLRO(links []link, index int, call ethtoolFunc) (changed []string, err error) {
	for _, name := range withLRO(links, index, call) {
		flags, failed := call(name, ethtoolGetFlags, 0)
		if failed == nil {
			_, failed = call(name, ethtoolSetFlags, flags&^flagLRO)
		}
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("handover: turn off LRO at %s: %w", name, failed))
			continue
		}
		changed = append(changed, name)
	}
	return changed, err
}

// withLRO returns the network cards beneath an interface that merge TCP segments on arrival. A bond, bridge or VLAN
// merges nothing itself. Its flag only allows LRO on its members, and is set on every new bond.
func withLRO(links []link, index int, call ethtoolFunc) (names []string) {
	for _, l := range lowerLinks(links, index) {
		if l.kind == kindBond || l.kind == "team" || l.kind == "bridge" || l.kind != "" && l.parent != 0 {
			continue
		}
		if flags, err := call(l.name, ethtoolGetFlags, 0); err == nil && flags&flagLRO != 0 {
			names = append(names, l.name)
		}
	}
	return names
}

// From linux/ethtool.h.
const (
	ethtoolGetFlags = unix.ETHTOOL_GFLAGS
	ethtoolSetFlags = unix.ETHTOOL_SFLAGS
	flagLRO         = 1 << 15
)

type ethtoolFunc func(device string, command, data uint32) (uint32, error)

// ethtool sends a command with one number to a device's driver, and returns the number in the answer.
func ethtool(device string, command, data uint32) (uint32, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	value := struct{ command, data uint32 }{command, data} // struct ethtool_value
	request := struct {                                    // struct ifreq
		name [unix.IFNAMSIZ]byte
		data unsafe.Pointer
		_    [16]byte
	}{data: unsafe.Pointer(&value)}
	copy(request.name[:unix.IFNAMSIZ-1], device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request))); errno != 0 {
		return 0, errno
	}
	return value.data, nil
}

const kindBond = "bond"

// link is an interface as the kernel describes it.
type link struct {
	index, parent, master int // parent: below a VLAN; master: the bridge or bond it is a port of
	name                  string
	kind                  string // of a virtual interface, as in "ip link add type"
	bondMode              byte
	mac                   net.HardwareAddr // nil: it has no Ethernet address
}

// MACs returns the hardware addresses that this node may send from on the device: its own, and those of
// interfaces beneath it, such as a bond's ports. A bridge's ports do not count, since a bridge sends its own
// packets from its own address. A peer needs the result for Config.PeerMACs. MACs looks in the calling thread's
// network namespace.
func MACs(device string) (macs []net.HardwareAddr, err error) {
	ifi, err := net.InterfaceByName(device)
	if err != nil {
		return nil, fmt.Errorf("handover: device %s: %w", device, err)
	}
	links, err := listLinks()
	if err != nil {
		return nil, fmt.Errorf("handover: list interfaces: %w", err)
	}
	macs = macsOf(links, ifi.Index)
	if len(macs) == 0 || len(macs) > maxMACs {
		return nil, fmt.Errorf("handover: %d hardware addresses on %s; 1 to %d are supported", len(macs), device, maxMACs)
	}
	return macs, nil
}

func macsOf(links []link, index int) (macs []net.HardwareAddr) {
	for _, l := range lowerLinks(links, index) {
		onBridge := l.index != index && l.master != 0 &&
			!slices.ContainsFunc(links, func(m link) bool { return m.index == l.master && m.kind == kindBond })
		known := slices.ContainsFunc(macs, func(m net.HardwareAddr) bool { return bytes.Equal(m, l.mac) })
		if l.mac != nil && !known && !onBridge {
			macs = append(macs, l.mac)
		}
	}
	return macs
}

// lowerLinks returns the interface with this index, and all interfaces by which its frames come in.
func lowerLinks(links []link, index int) (found []link) {
	want := []int{index}
	for i := 0; i < len(want); i++ {
		for _, l := range links {
			if l.index == want[i] {
				found = append(found, l)
				if l.parent != 0 && !slices.Contains(want, l.parent) {
					want = append(want, l.parent)
				}
			}
			if l.master == want[i] && !slices.Contains(want, l.index) {
				want = append(want, l.index)
			}
		}
	}
	return found
}

func listLinks() ([]link, error) {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	const readTimeout = 2 * time.Second
	if err := conn.SetDeadline(time.Now().Add(readTimeout)); err != nil {
		return nil, err
	}
	msgs, err := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.RTM_GETLINK, Flags: netlink.Request | netlink.Dump},
		Data:   make([]byte, unix.SizeofIfInfomsg),
	})
	if err != nil {
		return nil, err
	}
	var links []link
	for _, m := range msgs {
		l, err := decodeLink(m.Data)
		if err != nil {
			return nil, err
		}
		links = append(links, l)
	}
	return links, nil
}

// decodeLink reads struct ifinfomsg and its attributes.
func decodeLink(data []byte) (l link, err error) {
	if len(data) < unix.SizeofIfInfomsg {
		return l, errors.New("truncated description of an interface")
	}
	ad, err := netlink.NewAttributeDecoder(data[unix.SizeofIfInfomsg:])
	if err != nil {
		return l, err
	}
	l.index = int(int32(binary.NativeEndian.Uint32(data[4:])))
	elsewhere := false
	for ad.Next() {
		switch ad.Type() {
		case unix.IFLA_IFNAME:
			l.name = ad.String()
		case unix.IFLA_ADDRESS:
			if mac := ad.Bytes(); len(mac) == 6 {
				l.mac = mac
			}
		case unix.IFLA_LINK:
			l.parent = int(ad.Uint32())
		case unix.IFLA_LINK_NETNSID: // the parent is in another namespace: a veth's other end
			elsewhere = true
		case unix.IFLA_MASTER:
			l.master = int(ad.Uint32())
		case unix.IFLA_LINKINFO:
			ad.Nested(l.decodeKind)
		}
	}
	if elsewhere {
		l.parent = 0
	}
	return l, ad.Err()
}

// decodeKind reads the kind of the interface, and the mode of a bond.
func (l *link) decodeKind(ad *netlink.AttributeDecoder) error {
	for ad.Next() {
		switch ad.Type() {
		case unix.IFLA_INFO_KIND:
			l.kind = ad.String()
		case unix.IFLA_INFO_DATA:
			if l.kind != kindBond {
				continue
			}
			ad.Nested(func(data *netlink.AttributeDecoder) error {
				for data.Next() {
					if data.Type() == unix.IFLA_BOND_MODE {
						l.bondMode = data.Uint8()
					}
				}
				return nil
			})
		}
	}
	return nil
}
