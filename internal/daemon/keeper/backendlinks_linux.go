package keeper

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Health checks take seconds to find that the way to the backends is gone. If an interface has lost its link, the
// kernel knows at once. So the keeper remembers by which interfaces the backends that are up are reached.
//
// A bridge for this host's containers or virtual machines, such as docker0, is different: it loses its carrier, or is
// removed, when its last guest stops. That is the end of a backend, and no fault of the host. So it is left to the checks,
// unless no other backend remains.

const (
	// linkPause is the shortest time between two searches. A host with containers changes its links all the time.
	linkPause = 50 * time.Millisecond
	// linkMemory is how long an interface that is down counts as the way to a backend, although the kernel has chosen
	// another route or the backend is no longer up. By then the checks know whether that route works, and the peers have said
	// whether they still reach the backend.
	linkMemory = 15 * time.Second
)

// linksLost is an event: the interfaces that lead to backends and are down.
type linksLost []string

// backendLinks watches these interfaces. Any goroutine may call its methods.
type backendLinks struct {
	backends atomic.Pointer[[]netip.Addr]
	wake     chan struct{}
}

func newBackendLinks() *backendLinks { return &backendLinks{wake: make(chan struct{}, 1)} }

// set takes one backend of each network, as the proxy reports them.
func (b *backendLinks) set(backends []netip.Addr) {
	if old := b.backends.Swap(&backends); old == nil || !slices.Equal(*old, backends) {
		b.changed()
	}
}

// changed says that a link of this host has changed.
func (b *backendLinks) changed() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// run reports each change of the lost links until ctx ends.
func (b *backendLinks) run(ctx context.Context, emit func(event)) {
	var (
		routes  backendRoutes
		lost    []string
		expires <-chan time.Time
	)
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.wake:
		case <-expires:
		}
		backends := b.backends.Load()
		links, err := hostLinks()
		if backends == nil || err != nil {
			continue
		}
		if now := routes.lost(time.Now(), *backends, links, sourceFor); !slices.Equal(now, lost) {
			lost = now
			emit(linksLost(lost))
		}
		if expires = nil; len(lost) > 0 {
			expires = time.After(time.Second)
		}
		time.Sleep(linkPause)
	}
}

// hostLink is an interface of this host.
type hostLink struct {
	name  string
	up    bool // it has a carrier
	addrs []netip.Addr

	guestBridge bool // it is a bridge whose ports all lead to guests of this host
}

// backendRoutes has the interface of each backend.
type backendRoutes map[netip.Addr]backendRoute

type backendRoute struct {
	link   string
	source netip.Addr // this host's address there, which outlasts a new name of the interface
	left   time.Time  // when it stopped leading to a backend that is up, since it is down; zero: it still does

	guestBridge bool // when it was last up; a bridge may go down because its uplink is removed
}

// lost returns the interfaces that lead to these backends and are down or gone. source returns the address from which
// the kernel would reach a backend.
func (r *backendRoutes) lost(now time.Time, backends []netip.Addr, links []hostLink, source func(netip.Addr) netip.Addr) (lost []string) {
	isUp := func(name string) bool {
		return slices.ContainsFunc(links, func(l hostLink) bool { return l.name == name && l.up })
	}
	next := make(backendRoutes, len(backends))
	for backend, route := range *r {
		if route.left = cmp.Or(route.left, now); !isUp(route.link) && now.Sub(route.left) < linkMemory {
			next[backend] = route
		}
	}
	for _, backend := range backends {
		from := source(backend)
		i := slices.IndexFunc(links, func(l hostLink) bool { return slices.Contains(l.addrs, from) })
		switch old, down := next[backend]; {
		case i < 0:
		case !down:
			next[backend] = backendRoute{link: links[i].name, source: from, guestBridge: links[i].guestBridge}
		case from == old.source:
			next[backend] = backendRoute{link: links[i].name, source: from, guestBridge: old.guestBridge}
		}
	}
	*r = next
	anyLeft := slices.ContainsFunc(backends, func(b netip.Addr) bool { return isUp(next[b].link) })
	for _, route := range next {
		if excused := route.guestBridge && anyLeft; !excused && !isUp(route.link) {
			lost = append(lost, route.link)
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

// hostLinks lists this host's interfaces. Package net would read all addresses once for each of them.
func hostLinks() (links []hostLink, _ error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	dump, err := syscall.NetlinkRIB(unix.RTM_GETADDR, unix.AF_UNSPEC)
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseNetlinkMessage(dump)
	addrs := make(map[int][]netip.Addr)
	for _, m := range messages {
		attrs, _ := syscall.ParseNetlinkRouteAttr(&m) // none at the end of the list
		for _, a := range attrs {
			if addr, ok := netip.AddrFromSlice(a.Value); ok && (a.Attr.Type == unix.IFA_ADDRESS || a.Attr.Type == unix.IFA_LOCAL) {
				index := int(binary.NativeEndian.Uint32(m.Data[4:])) // of struct ifaddrmsg
				addrs[index] = append(addrs[index], addr)
			}
		}
	}
	bridges := guestBridges()
	for _, ifi := range interfaces {
		links = append(links, hostLink{ifi.Name, ifi.Flags&net.FlagRunning != 0, addrs[ifi.Index], bridges[ifi.Index]})
	}
	return links, err
}

// guestBridges returns, by index, the bridges that have no other ports than those of containers and virtual machines.
func guestBridges() map[int]bool {
	dump, _ := syscall.NetlinkRIB(unix.RTM_GETLINK, unix.AF_UNSPEC) // after an error, a bridge counts like any link
	messages, _ := syscall.ParseNetlinkMessage(dump)
	bridges, hasUplink := make(map[int]bool), make(map[int]bool)
	for _, m := range messages {
		switch kind, master := kindAndMaster(&m); kind {
		case "bridge":
			bridges[int(binary.NativeEndian.Uint32(m.Data[4:]))] = true // of struct ifinfomsg
		case "veth", "tun":
		default:
			hasUplink[master] = true
		}
	}
	maps.DeleteFunc(bridges, func(index int, _ bool) bool { return hasUplink[index] })
	return bridges
}

// kindAndMaster reads the description of a link. A physical one has no kind.
func kindAndMaster(m *syscall.NetlinkMessage) (kind string, master int) {
	attrs, _ := syscall.ParseNetlinkRouteAttr(m)
	for _, a := range attrs {
		switch a.Attr.Type {
		case unix.IFLA_MASTER:
			master = int(binary.NativeEndian.Uint32(a.Value))
		case unix.IFLA_LINKINFO:
			infos, _ := netlink.UnmarshalAttributes(a.Value)
			for _, info := range infos {
				if info.Type == unix.IFLA_INFO_KIND {
					kind = unix.ByteSliceToString(info.Data)
				}
			}
		}
	}
	return kind, master
}

// sourceFor returns the address from which the kernel would reach a host, or an invalid one. It sends nothing.
func sourceFor(to netip.Addr) netip.Addr {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone("")
}
