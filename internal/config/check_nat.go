package config

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// nat checks what is special about mode = "nat", and fills in the frontend's settings for it.
func (c *frontendChecker) nat(f *settings.Frontend) {
	t := c.raw.NATSource
	if !f.NAT() {
		if t.V != settings.NATFromVIP {
			c.noEffect(fmt.Sprintf("applies only to mode \"nat\", but the mode is %q", f.Mode), "leave it out", t)
		}
		return
	}
	f.NATSource = t.V
	if !c.raw.leafOf(&c.raw.Allow).Set && !c.raw.AllowFiles.Set {
		c.slip(c.raw.Mode.At, `mode "nat" needs allow: its clients bypass the input rules of this host's firewall`,
			`list the networks of the clients, as in allow = ["10.0.0.0/8"]; for a public port, write `+allowAll)
	}
	if i := slices.IndexFunc(c.cfg.Pools, func(p Pool) bool { return p.Name == f.Pool }); i >= 0 {
		p := &c.cfg.Pools[i]
		f.NATByAddress, f.NATCloseOnDown = p.Policy == "hash" && p.Hash.On == "source", p.CloseOnDown
		c.warnBackendsOnBalancers(f, p)
	}
	vips := slices.DeleteFunc(slices.Clone(c.cfg.VIPs), func(v VIP) bool { return !settings.Covers(f.Addr().Addr(), v.Address) })
	switch {
	case c.partial || f.Listen == "":
	case len(vips) == 0:
		c.add(c.raw.Listen.At, fmt.Sprintf("mode \"nat\" is only for VIPs, and %s has none", c.raw.Listen.V), `listen on a VIP, or set mode = "tcp" or "udp"`)
	case c.cfg.BGP.All:
		c.add(c.raw.Mode.At, `addresses cannot be translated with announce = "all": a backend's answer may reach another balancer than the request did`,
			`set announce = "active", or mode = "forward", "tcp" or "udp"`)
	}
	if !t.Bad && t.V != settings.NATFromVIP && t.V != settings.NATFromClient {
		f.NATSource = c.natAddress(t, vips)
	}
}

// warnBackendsOnBalancers names a backend at an address of cluster.join, if the frontend cannot reach one on a balancer's host.
// It is no error, since an agent may be a seed, too.
func (c *frontendChecker) warnBackendsOnBalancers(f *settings.Frontend, p *Pool) {
	setting, remedy := `nat_source = "client"`, `set nat_source = "vip"`
	if slices.ContainsFunc(c.cfg.VIPs, func(v VIP) bool { return v.Spread && settings.Covers(f.Addr().Addr(), v.Address) }) {
		setting, remedy = "spread = true", "leave spread out"
	} else if f.NATSource != settings.NATFromClient {
		return
	}
	for _, b := range p.Members.Backends {
		if b.Addr.IsValid() && slices.ContainsFunc(c.cfg.Cluster.Join, func(seed string) bool {
			withPort, _ := netip.ParseAddrPort(seed)
			alone, _ := netip.ParseAddr(seed)
			return withPort.Addr() == b.Addr.Addr() || alone == b.Addr.Addr()
		}) {
			c.warn(c.raw.Pool.At, fmt.Sprintf("the backend %v has an address of cluster.join, and a backend on a balancer's host does not work with %s", b.Addr, setting),
				remedy+", or run it on another host")
		}
	}
}

// natAddress checks that a source address moves with the frontend's VIPs, so that answers follow them.
func (c *frontendChecker) natAddress(t text, vips []VIP) string {
	addr, err := netip.ParseAddr(t.V)
	if err != nil {
		c.add(t.At, fmt.Sprintf("%q is not a source for translated packets", t.V), `write "vip", "client" or the address of a VIP`)
		return ""
	}
	i := slices.IndexFunc(c.cfg.VIPs, func(v VIP) bool { return v.Address == addr })
	for _, v := range vips {
		if !c.partial && (i < 0 || c.cfg.VIPs[i].Group != v.Group) {
			c.add(t.At, fmt.Sprintf("%v does not move with the VIP %v, so the backends' answers would not follow a takeover", addr, v.Address),
				fmt.Sprintf("make it a [[vip]] of the group %q, and listen only on VIPs of that group", v.Group))
			break
		}
	}
	return addr.String()
}

// translatesIn reports whether a frontend with mode = "nat" listens on a VIP of the group. Its other VIPs may then be
// there for the backends alone, as their gateway or as the source that they see.
func (c *checker) translatesIn(group string) bool {
	return slices.ContainsFunc(c.cfg.VIPs, func(v VIP) bool {
		return v.Group == group && slices.ContainsFunc(c.cfg.Frontends, func(f settings.Frontend) bool { return f.NAT() && settings.Covers(f.Addr().Addr(), v.Address) })
	})
}
