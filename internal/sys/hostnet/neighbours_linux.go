package hostnet

import (
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Neighbour is an entry of the kernel's ARP or NDP table.
type Neighbour struct {
	Addr  netip.Addr
	MAC   net.HardwareAddr
	State int // the flags NUD_…
}

// NeighbourTable reads the neighbours of one network namespace, from any thread. It is safe for concurrent use.
type NeighbourTable struct{ handle nl.SocketHandle }

// OpenNeighbourTable opens the table of the calling thread's namespace. Each request is limited to timeout.
func OpenNeighbourTable(timeout time.Duration) (*NeighbourTable, error) {
	socket, err := nl.Subscribe(unix.NETLINK_ROUTE) // to no group
	if err != nil {
		return nil, err
	}
	if err := socket.SetReceiveTimeout(new(unix.NsecToTimeval(timeout.Nanoseconds()))); err != nil {
		socket.Close()
		return nil, err
	}
	return &NeighbourTable{nl.SocketHandle{Socket: socket}}, nil
}

// Close closes the socket.
func (t *NeighbourTable) Close() { t.handle.Close() }

// Of is [Neighbours] for the table's namespace.
func (t *NeighbourTable) Of(index int) ([]Neighbour, error) {
	return neighbours(map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: &t.handle}, index)
}

// Neighbours returns those of one interface. If the table changes while it is read, some may be missing.
func Neighbours(index int) ([]Neighbour, error) { return neighbours(nil, index) }

// ARPTable returns the MAC addresses of the IPv4 neighbours on all interfaces, or none if they cannot be read.
func ARPTable() map[netip.Addr]string {
	const anyInterface = 0
	entries, _ := neighbours(nil, anyInterface)
	all := map[netip.Addr]string{}
	for _, n := range entries {
		// On an interface without ARP, the kernel gives each neighbour the interface's own MAC address.
		if n.Addr.Is4() && len(n.MAC) > 0 && n.State != unix.NUD_NOARP {
			all[n.Addr] = n.MAC.String()
		}
	}
	return all
}

func neighbours(sockets map[int]*nl.SocketHandle, index int) (all []Neighbour, _ error) {
	request := nl.NewNetlinkRequest(unix.RTM_GETNEIGH, unix.NLM_F_DUMP)
	request.Sockets = sockets
	request.AddData(&netlink.Ndmsg{})
	request.AddData(nl.NewRtAttr(unix.NDA_IFINDEX, nl.Uint32Attr(uint32(index))))
	err := request.ExecuteIter(unix.NETLINK_ROUTE, unix.RTM_NEWNEIGH, func(m []byte) bool {
		if n, err := netlink.NeighDeserialize(m); err == nil && addrOf(n.IP).IsValid() {
			all = append(all, Neighbour{addrOf(n.IP), n.HardwareAddr, n.State})
		}
		return true
	})
	if err != nil && !errors.Is(err, nl.ErrDumpInterrupted) {
		return nil, err
	}
	return all, nil
}
