package traefik

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// boundHost returns the host of a listening address, or "" if it stands for all addresses.
func boundHost(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil || net.ParseIP(host).IsUnspecified() {
		return ""
	}
	return host
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// widest returns the result of [boundHost] that most clients reach.
func widest(hosts []string) string {
	if len(hosts) == 0 || slices.Contains(hosts, "") {
		return ""
	}
	return slices.MinFunc(hosts, func(a, b string) int { return order(isLoopback(a), isLoopback(b)) })
}

// SetPublished takes in the addresses of the host on which Docker publishes each TCP port of Traefik's container.
func (s *Static) SetPublished(byPort map[string][]netip.Addr) {
	for i, e := range s.entrypoints() {
		var hosts []string
		for _, addr := range byPort[e.Port] {
			hosts = append(hosts, boundHost(net.JoinHostPort(addr.String(), e.Port)))
		}
		s.Entrypoints[i].Bound = cmp.Or(e.Bound, widest(hosts))
	}
}

// keepPrivate closes a placement that only Traefik's own host could reach, unless its frontend limits the clients. Any other
// address may be meant for all clients, so it only gets a note.
func (t *translator) keepPrivate(p *placement) {
	f := p.frontend
	switch static, from := t.staticOn(p.defined, f); {
	case static.Bound == "" || len(f.Allow) > 0 || isLoopback(boundHost(f.Listen)) || boundHost(f.Listen) == static.Bound:
	case isLoopback(static.Bound):
		p.problem = cmp.Or(p.problem, fmt.Sprintf("the container %s serves it only at %s"+toReplace+"list its clients in allow of the frontend %s", from, static.Bound, f.Frontend))
	default:
		t.note(p.by[0], false, "the container %s serves the router %s only at %s, but the frontend %s lets all clients in; if that address kept it private, list its clients in allow", from, p.is.name, static.Bound, f.Frontend)
	}
}
