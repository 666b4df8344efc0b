package hostnet

import (
	"errors"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// ErrNoInterface says that no interface has that name or index.
var ErrNoInterface = errors.New("no such network interface")

// Link is an interface, and how it is tied to others.
type Link struct {
	net.Interface
	Kind     string // as in "ip link add type"; "device" for a network card, and "tuntap" for both of those
	Parent   int    // the index of the interface below it, as that of a VLAN; 0: none in this namespace
	Master   int    // the index of the bridge or bond whose port it is; 0: none
	BondMode int    // as in linux/if_bonding.h
}

// LinkByName returns one interface.
func LinkByName(name string) (*Link, error) { return linkOf(netlink.LinkByName(name)) }

// LinkByIndex returns one interface.
func LinkByIndex(index int) (*Link, error) {
	if index <= 0 {
		return nil, ErrNoInterface
	}
	return linkOf(netlink.LinkByIndex(index))
}

// Addrs returns the addresses of this interface.
func (l *Link) Addrs() ([]netip.Prefix, error) {
	all, err := Addrs()
	return all[l.Index], err
}

// Ports returns the ports of a bridge or bond, and nothing for any other interface.
func Ports(master int) (ports []*Link, _ error) {
	request := nl.NewNetlinkRequest(unix.RTM_GETLINK, unix.NLM_F_DUMP)
	request.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	request.AddData(nl.NewRtAttr(unix.IFLA_MASTER, nl.Uint32Attr(uint32(master))))
	messages, err := request.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK)
	if err != nil && !errors.Is(err, nl.ErrDumpInterrupted) {
		return nil, err
	}
	for _, m := range messages {
		port, err := linkOf(netlink.LinkDeserialize(nil, m))
		if err != nil {
			return nil, err
		}
		ports = append(ports, port)
	}
	return ports, nil
}

func linkOf(from netlink.Link, err error) (*Link, error) {
	if _, gone := errors.AsType[netlink.LinkNotFoundError](err); gone {
		return nil, ErrNoInterface
	} else if err != nil {
		return nil, err
	}
	a := from.Attrs()
	l := &Link{
		Index: a.Index, MTU: a.MTU, Name: a.Name, HardwareAddr: a.HardwareAddr, Flags: a.Flags,
		Kind: from.Type(), Master: a.MasterIndex,
	}
	if a.RawFlags&unix.IFF_RUNNING != 0 {
		l.Flags |= net.FlagRunning
	}
	if a.NetNsID < 0 { // otherwise the index is one of another namespace, as for the other end of a veth
		l.Parent = a.ParentIndex
	}
	if bond, ok := from.(*netlink.Bond); ok {
		l.BondMode = int(bond.Mode)
	}
	return l, nil
}
