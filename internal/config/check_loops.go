package config

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// proxyLoops reports backends that are this balancer's own frontends, since requests would go in circles.
func (c *checker) proxyLoops(raw *rawConfig) {
	own := map[netip.AddrPort]bool{}
	for _, v := range c.cfg.VIPs {
		for _, f := range c.cfg.Frontends {
			if v.Address.IsValid() && f.Addr().Port() != 0 && settings.Covers(f.Addr().Addr(), v.Address) {
				own[netip.AddrPortFrom(v.Address, f.Addr().Port())] = true
			}
		}
	}
	hosts := c.balancerHosts()
	targets := make([]func() map[string]bool, len(c.cfg.Frontends))
	for i := range targets {
		targets[i] = sync.OnceValue(func() map[string]bool { return targetsOf(&c.cfg.Frontends[i]) })
	}
	for _, pool := range slices.Sorted(maps.Keys(raw.Pool)) {
		sendsToPool := func(frontend int) bool { return targets[frontend]()[pool] }
		for _, t := range raw.Pool[pool].Backends.V {
			if ap, err := netip.ParseAddrPort(firstWord(t.V)); err == nil && own[ap] {
				c.add(t.At, fmt.Sprintf("%s is a frontend of these balancers: requests would loop", ap),
					"give the app's own address")
			} else if f := c.frontendAt(firstWord(t.V), hosts, sendsToPool); f != nil {
				// Only a warning: a stored version with such a backend must load, and a host in join need not be a balancer.
				c.warn(t.At, fmt.Sprintf("%s is a balancer's own frontend %s, which uses this pool, so requests may loop",
					firstWord(t.V), f.Name), "give the app's own address and port")
			}
		}
	}
}

// balancerHosts returns the names and addresses that the file gives for balancers.
func (c *checker) balancerHosts() map[string]bool {
	hosts := map[string]bool{"localhost": true}
	for _, seed := range c.cfg.Cluster.Join {
		if host, _, err := net.SplitHostPort(seed); err == nil {
			seed = host
		}
		hosts[seed] = true
	}
	for name, n := range c.cfg.Nodes {
		hosts[name], hosts[n.Advertise.String()] = true, true
	}
	for i := range c.cfg.Frontends {
		hosts[c.cfg.Frontends[i].Addr().Addr().String()] = true
	}
	return hosts
}

// frontendAt returns the frontend at a backend's address on one of these hosts, if it sends to its pool; or nil.
func (c *checker) frontendAt(backend string, hosts map[string]bool, sendsToPool func(int) bool) *settings.Frontend {
	host, port, _ := net.SplitHostPort(backend)
	addr, _ := netip.ParseAddr(host) // it may be a name
	if !hosts[host] && !addr.IsLoopback() {
		return nil
	}
	for i := range c.cfg.Frontends {
		f := &c.cfg.Frontends[i]
		if f.Mode == "nat" || f.Mode == "forward" { // they take only what is sent to a VIP
			continue
		}
		if at := f.Addr(); strconv.Itoa(int(at.Port())) == port && settings.Covers(at.Addr(), addr) && sendsToPool(i) {
			return f
		}
	}
	return nil
}

// targetsOf returns the pools to which a frontend sends clients.
func targetsOf(f *settings.Frontend) map[string]bool {
	pools := map[string]bool{f.PlainPool: true}
	for pool := range protections(f) {
		pools[pool] = true
	}
	for _, to := range f.SNI {
		pools[to[1]] = true
	}
	return pools
}

// addRelays tells each pool of its frontends for TCP and UDP. A running balancer needs them to find the loops that only
// the addresses of names and agents show.
func (c *checker) addRelays() {
	byPool := map[string][]settings.Relay{}
	for i := range c.cfg.Frontends {
		f := &c.cfg.Frontends[i]
		if f.Mode != "tcp" && !f.UDP() {
			continue
		}
		for _, way := range slices.Concat(f.SNI, [][2]string{{settings.NoTLS, f.PlainPool}, {"", f.Pool}}) {
			name, pool := way[0], way[1]
			byPool[pool] = append(byPool[pool], settings.Relay{Frontend: f.Name, Listen: f.Listen, UDP: f.UDP(), ServerName: name})
		}
	}
	for i := range c.cfg.Pools {
		p := &c.cfg.Pools[i]
		p.Members.Relays = byPool[p.Name]
	}
}
