package keeper

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
)

// This file watches the interfaces through which the healthy backends are reached. Health checks take seconds to notice
// that such an interface has lost its carrier, whereas the kernel reports it at once, which allows a faster failover.
//
// A bridge for local containers or virtual machines, such as docker0, is an exception. It loses its carrier, or is
// removed, when its last guest stops. This shows a stopped backend, not a failure of this host's network. So such a
// bridge counts as failed only if no backend is reachable through another interface.

const (
	// linkPause is the minimum time between two scans of the host's interfaces. It limits the work on a container host,
	// where interfaces change all the time.
	linkPause = 50 * time.Millisecond
	// linkMemory is how long a failed interface is still reported once no healthy backend is routed through it. That
	// happens when the kernel finds another route, or when the backends are marked down. The delay gives the health
	// checks time to test the new route, and the peers time to report whether they still reach those backends.
	linkMemory = 15 * time.Second
)

// linksLost is an event: it names the interfaces that lead to backends and are currently down.
type linksLost []string

// backendLinks watches the interfaces that lead to backends. Its methods are safe for concurrent use.
type backendLinks struct {
	backends atomic.Pointer[[]netip.Addr]
	wake     chan struct{}
}

func newBackendLinks() *backendLinks { return &backendLinks{wake: make(chan struct{}, 1)} }

// set replaces the backend addresses whose interfaces are watched. The proxy reports one healthy backend per network.
func (b *backendLinks) set(backends []netip.Addr) {
	if old := b.backends.Swap(&backends); old == nil || !slices.Equal(*old, backends) {
		b.changed()
	}
}

// changed triggers a new scan of the interfaces. It never blocks.
func (b *backendLinks) changed() {
	chans.Wake(b.wake)
}

// run emits a linksLost event whenever the set of failed interfaces changes, until ctx is cancelled.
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
		if backends == nil {
			continue
		}
		sources := make(map[netip.Addr]netip.Addr)
		for _, backend := range *backends {
			sources[backend] = sourceFor(backend)
		}
		links, err := hostLinks(slices.Collect(maps.Values(sources)), routes.links())
		if err != nil {
			continue
		}
		source := func(backend netip.Addr) netip.Addr { return sources[backend] }
		if now := routes.lost(time.Now(), *backends, links, source); !slices.Equal(now, lost) {
			lost = now
			emit(linksLost(lost))
		}
		expires = nil
		if len(lost) > 0 {
			expires = time.After(time.Second)
		}
		time.Sleep(linkPause)
	}
}

// hostLink is an interface of this host.
type hostLink struct {
	name  string
	up    bool // the interface has a carrier
	addrs []netip.Addr

	guestBridge bool // the interface is a bridge whose ports all lead to local containers or VMs
}

// backendRoutes maps each backend's address to the interface through which it is reached.
type backendRoutes map[netip.Addr]backendRoute

type backendRoute struct {
	link   string
	source netip.Addr // this host's address on the interface; used to recognise the interface after a rename
	left   time.Time  // when the backend was rerouted or marked down after the interface failed; else zero

	// guestBridge is the value of hostLink.guestBridge from when the interface was last up. The current value would
	// mislead: a bridge whose uplink was removed looks as if it served only local guests.
	guestBridge bool
}

// links returns the name of the interface of each route.
func (r *backendRoutes) links() (names []string) {
	for _, route := range *r {
		names = append(names, route.link)
	}
	return names
}

// lost updates r, and returns the sorted names of the interfaces that lead to backends and are down or deleted. The
// callback source returns the source address that the kernel would use to reach a backend. The interface that has this
// address is taken to lead to the backend.
func (r *backendRoutes) lost(
	now time.Time, backends []netip.Addr, links []hostLink, source func(netip.Addr) netip.Addr,
) (lost []string) {
	isUp := func(name string) bool {
		return slices.ContainsFunc(links, func(l hostLink) bool { return l.name == name && l.up })
	}
	next := make(backendRoutes, len(backends))
	for backend, route := range *r {
		route.left = cmp.Or(route.left, now)
		if !isUp(route.link) && now.Sub(route.left) < linkMemory {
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

// hostLinks returns the interfaces that have one of these addresses, or one of these names.
func hostLinks(sources []netip.Addr, names []string) (links []hostLink, _ error) {
	prefixes, err := hostnet.Addrs()
	if err != nil {
		return nil, err
	}
	add := func(l *hostnet.Link, failed error) {
		switch {
		case errors.Is(failed, hostnet.ErrNoInterface):
		case failed != nil:
			err = failed
		case !slices.ContainsFunc(links, func(known hostLink) bool { return known.name == l.Name }):
			link := hostLink{name: l.Name, up: l.Flags&net.FlagRunning != 0, guestBridge: isGuestBridge(l)}
			for _, p := range prefixes[l.Index] {
				link.addrs = append(link.addrs, p.Addr())
			}
			links = append(links, link)
		}
	}
	for _, index := range slices.Sorted(maps.Keys(prefixes)) {
		if slices.ContainsFunc(prefixes[index], func(p netip.Prefix) bool { return slices.Contains(sources, p.Addr()) }) {
			add(hostnet.LinkByIndex(index))
		}
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		add(hostnet.LinkByName(name))
	}
	return links, err
}

// isGuestBridge reports whether l is a bridge that connects only local containers and virtual machines. If its ports
// cannot be read, it is treated like any other interface.
func isGuestBridge(l *hostnet.Link) bool {
	if l.Kind != "bridge" {
		return false
	}
	ports, err := hostnet.Ports(l.Index)
	return err == nil && !slices.ContainsFunc(ports, func(p *hostnet.Link) bool { return p.Kind != "veth" && p.Kind != "tuntap" })
}

// sourceFor returns the source address that the kernel would use to reach a host, or the zero Addr if there is no
// route. It only connects a UDP socket, which sends no packet.
func sourceFor(to netip.Addr) netip.Addr {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone("")
}
