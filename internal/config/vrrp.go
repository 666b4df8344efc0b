package config

import (
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// VRRP is a virtual router in which the balancers of a group are the partner of a keepalived.
type VRRP struct {
	Group     string
	ID        uint8
	Version   int
	Interval  time.Duration
	Interface string       // empty: the group's
	Addrs     []netip.Addr // VIPs of the group, of one family
	Peers     []netip.Addr // empty: multicast
	Password  string
	Weight    int // adds to a balancer's priority

	PlainChecksum bool
}

type rawVRRP struct {
	table
	ID        number   `toml:"id" need:"51" min:"1" max:"255"`
	Group     text     `toml:"group" default:"default"`
	Version   number   `toml:"version" default:"2" min:"2" max:"3"`
	Interval  duration `toml:"interval" default:"1s" min:"10ms" max:"255s"`
	Interface text     `toml:"interface"`
	Addresses list     `toml:"addresses" max:"64"`
	Peers     list     `toml:"peers" max:"32"`
	Password  text     `toml:"password"`
	Weight    number   `toml:"weight" default:"0" min:"0" max:"253"`
	Checksum  text     `toml:"checksum" default:"pseudo-header" oneof:"pseudo-header,message"`
}

// maxInterval3 is what the 12 bits of version 3 can say.
const maxInterval3 = 4095 * 10 * time.Millisecond

// vrrp checks the virtual routers. The VIPs are checked before.
func (c *checker) vrrp(raw []*rawVRRP) (all []VRRP) {
	routers, addrs := map[string]position{}, map[netip.Addr]position{}
	for _, r := range raw {
		c.requireGroup(r.Group.At, r.Group.V)
		v := VRRP{
			Group: r.Group.V, ID: uint8(r.ID.V), Version: r.Version.V, Interval: r.Interval.V, Interface: r.Interface.V,
			Addrs: c.vrrpAddrs(r), Password: r.Password.V, Weight: r.Weight.V, PlainChecksum: r.Checksum.V == "message",
		}
		if len(v.Addrs) == 0 {
			continue
		}
		is6 := v.Addrs[0].Is6()
		if is6 && !r.Version.Set {
			v.Version = 3
		}
		for _, t := range r.Peers.V {
			if a := c.host(t); a.IsValid() && a.Is6() != is6 {
				c.add(t.At, fmt.Sprintf("%v is of another address family than %v", a, v.Addrs[0]), "name the peer by an address of the same family")
			} else if a.IsValid() {
				v.Peers = append(v.Peers, a)
			}
		}
		for _, a := range v.Addrs {
			reportDuplicate(&c.report, addrs, a, r.Key, "a virtual router for "+a.String())
		}
		reportDuplicate(&c.report, routers, fmt.Sprint(v.Group, " ", v.Interface, " ", v.ID, is6), r.ID.At, fmt.Sprint("the virtual router ", v.ID))
		c.vrrpVersion(r, v)
		all = append(all, v)
	}
	return all
}

// vrrpAddrs returns the addresses that the adverts list: those named, or else the group's VIPs of the family of its first.
func (c *checker) vrrpAddrs(r *rawVRRP) (addrs []netip.Addr) {
	var vips []netip.Addr
	for _, v := range c.cfg.VIPs {
		if v.Group != r.Group.V {
			continue
		}
		if v.Hook != nil {
			c.add(r.Key, fmt.Sprintf(`%v has claim = "hook", and VRRP moves only addresses that are announced on the segment`, v.Address), "leave [[vrrp]] out")
			return nil
		}
		vips = append(vips, v.Address)
	}
	if len(r.Addresses.V) == 0 {
		return slices.DeleteFunc(slices.Clone(vips), func(a netip.Addr) bool { return a.Is6() != vips[0].Is6() })
	}
	for _, t := range r.Addresses.V {
		switch a, err := netip.ParseAddr(t.V); {
		case err != nil || !slices.Contains(vips, a):
			c.add(t.At, fmt.Sprintf("%q is no VIP of the group %s", t.V, r.Group.V), "write the address of a [[vip]] of that group, without a prefix")
		case len(addrs) > 0 && a.Is6() != addrs[0].Is6():
			c.add(t.At, "a virtual router has addresses of only one family", "add a second [[vrrp]] for the other family")
		default:
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// vrrpVersion reports what the version of VRRP cannot say.
func (c *checker) vrrpVersion(r *rawVRRP, v VRRP) {
	switch {
	case v.Version == 2 && v.Addrs[0].Is6():
		c.add(r.Version.At, "version 2 of VRRP has no IPv6", "leave version out")
	case v.Version == 2 && v.Interval%time.Second != 0:
		c.add(r.Interval.At, "version 2 of VRRP counts the interval in whole seconds", "write what keepalived's advert_int says, or version = 3")
	case v.Version == 3 && (v.Interval%(10*time.Millisecond) != 0 || v.Interval > maxInterval3):
		c.add(r.Interval.At, fmt.Sprintf("version 3 of VRRP counts the interval in steps of 10ms, up to %v", maxInterval3), "write what keepalived's advert_int says")
	case v.Version == 3 && v.Password != "":
		c.warn(r.Password.At, "version 3 of VRRP has no password, so it is ignored, as keepalived does", "leave password out")
	}
}
