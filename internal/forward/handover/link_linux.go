package handover

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"unsafe"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"golang.org/x/sys/unix"
)

// Obstacles returns the reasons on this node that keep a table on the device from forwarding to the peers'
// addresses. It looks in the calling thread's network namespace. If a driver does not tell whether LRO is on,
// that is no obstacle.
func Obstacles(device string, peers ...netip.Addr) (why []string) {
	ifi, err := hostnet.LinkByName(device)
	if err != nil {
		return []string{fmt.Sprintf("device %s: %v", device, err)}
	}
	why = offLink(ifi, peers)
	links, err := lowerLinks(ifi)
	if err != nil {
		return append(why, fmt.Sprintf("list interfaces: %v", err))
	}
	for _, l := range links {
		if l.Kind == kindBond && (l.BondMode == bondTLB || l.BondMode == bondALB) {
			why = append(why, fmt.Sprintf("%s is a bond of mode %d, which changes hardware addresses; "+
				"use active-backup, 802.3ad or balance-xor", l.Name, l.BondMode))
		}
	}
	for _, name := range withLRO(links, ethtool) {
		why = append(why, fmt.Sprintf("LRO is on at %s, and the packets that it merges cannot be forwarded; "+
			"turn it off: ethtool -K %s lro off", name, name))
	}
	return why
}

// offLink gives a reason for each peer that is in no subnet of the interface.
func offLink(ifi *hostnet.Link, peers []netip.Addr) (why []string) {
	addrs, err := ifi.Addrs()
	if err != nil {
		return []string{fmt.Sprintf("addresses of %s: %v", ifi.Name, err)}
	}
	for _, p := range unmapped(peers) {
		if !slices.ContainsFunc(addrs, func(subnet netip.Prefix) bool { return subnet.Contains(p) }) {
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
	ifi, err := hostnet.LinkByName(device)
	if err != nil {
		return nil, fmt.Errorf("handover: device %s: %w", device, err)
	}
	links, err := lowerLinks(ifi)
	if err != nil {
		return nil, fmt.Errorf("handover: list interfaces: %w", err)
	}
	return disableLRO(links, ethtool)
}

func disableLRO(links []*hostnet.Link, call ethtoolFunc) (changed []string, err error) {
	for _, name := range withLRO(links, call) {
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

// withLRO returns the network cards among links that merge TCP segments on arrival. A bond, bridge or VLAN
// merges nothing itself. Its flag only allows LRO on its members, and is set on every new bond.
func withLRO(links []*hostnet.Link, call ethtoolFunc) (names []string) {
	for _, l := range links {
		if l.Kind == kindBond || l.Kind == "team" || l.Kind == "bridge" || l.Kind != "device" && l.Parent != 0 {
			continue
		}
		if flags, err := call(l.Name, ethtoolGetFlags, 0); err == nil && flags&flagLRO != 0 {
			names = append(names, l.Name)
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

// MACs returns the hardware addresses that this node may send from on the device: its own, and those of
// interfaces beneath it, such as a bond's ports. A bridge's ports do not count, since a bridge sends its own
// packets from its own address. A peer needs the result for Config.PeerMACs. MACs looks in the calling thread's
// network namespace.
func MACs(device string) (macs []net.HardwareAddr, err error) {
	ifi, err := hostnet.LinkByName(device)
	if err != nil {
		return nil, fmt.Errorf("handover: device %s: %w", device, err)
	}
	links, err := lowerLinks(ifi)
	if err != nil {
		return nil, fmt.Errorf("handover: list interfaces: %w", err)
	}
	macs = macsOf(links, ifi.Index)
	if len(macs) == 0 || len(macs) > maxMACs {
		return nil, fmt.Errorf("handover: %d hardware addresses on %s; 1 to %d are supported", len(macs), device, maxMACs)
	}
	return macs, nil
}

func macsOf(links []*hostnet.Link, index int) (macs []net.HardwareAddr) {
	for _, l := range links {
		onBridge := l.Index != index && l.Master != 0 &&
			!slices.ContainsFunc(links, func(m *hostnet.Link) bool { return m.Index == l.Master && m.Kind == kindBond })
		known := slices.ContainsFunc(macs, func(m net.HardwareAddr) bool { return bytes.Equal(m, l.HardwareAddr) })
		if len(l.HardwareAddr) == 6 && !known && !onBridge {
			macs = append(macs, l.HardwareAddr)
		}
	}
	return macs
}

// lowerLinks returns an interface, and all interfaces by which its frames come in.
func lowerLinks(top *hostnet.Link) ([]*hostnet.Link, error) {
	found := []*hostnet.Link{top}
	for i := 0; i < len(found); i++ {
		below, err := hostnet.Ports(found[i].Index)
		if err != nil {
			return nil, err
		}
		if parent, err := hostnet.LinkByIndex(found[i].Parent); err == nil {
			below = append(below, parent)
		} else if !errors.Is(err, hostnet.ErrNoInterface) {
			return nil, err
		}
		for _, l := range below {
			if !slices.ContainsFunc(found, func(known *hostnet.Link) bool { return known.Index == l.Index }) {
				found = append(found, l)
			}
		}
	}
	return found, nil
}
