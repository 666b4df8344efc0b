package keeper

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reach"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/internal/sys/iproute"
	"github.com/tandem-lb/tandem/vip"
)

// groupConfig is the configuration of one VIP group, in the form that each package needs.
type groupConfig struct {
	name        string
	iface       string
	fixedIfaces bool                  // the VIPs' subnets do not decide their interfaces
	elsewhere   map[netip.Addr]string // the VIPs that name another interface
	vip         vip.Config
	vips        []netip.Addr // of all groups
	election    election.Config
	routes      []iproute.Route // are there while this node has the VIPs
	vrrp        []config.VRRP

	forward  forward.Config
	services []dsr.Service // frontends whose packets go to backends without the proxy
	nat      []nat.Service // those whose addresses are translated
	ownUDP   []uint16

	reach    reach.Config
	noProbes bool

	otherPorts      []uint16 // of frontends for UDP and layer 4
	onlyHTTP        bool
	routesMayAppear bool
	routed          bool
	noFrontend      bool
	tiedTo          string

	hook        []string      // the program that moves the VIPs; nil: none
	hookTimeout time.Duration // for each claim or release by that program
}

// restInterval returns how often a backup advertises while all is well (election.Config). If it carries connections
// too, its failure must be noticed as soon as an active's.
func restInterval(c *config.Config, spread bool) time.Duration {
	if spread || c.BGP.All {
		return c.Cluster.AdvertInterval
	}
	return min(4*c.Cluster.AdvertInterval, election.MaxAdvertInterval)
}

func groupConfigs(c *config.Config) []groupConfig {
	var out []groupConfig
	index := make(map[string]int)
	var vips []netip.Addr
	for _, v := range c.VIPs {
		vips = append(vips, v.Address)
		i, known := index[v.Group]
		if !known {
			i = len(out)
			index[v.Group] = i
			iface := v.Interface
			if iface == "" {
				iface = c.Node.Interface
			}
			out = append(out, groupConfig{
				name:  v.Group,
				iface: iface, fixedIfaces: v.Interface != "" || v.Hook != nil,
				elsewhere: make(map[netip.Addr]string), noFrontend: !c.HasFrontend(v.Group), tiedTo: c.TiedTo(v.Group),
				hook: v.Hook, hookTimeout: v.HookTimeout,
				forward: forward.Config{
					Node: c.Node.Name, Spread: v.Spread, ECMP: c.BGP.All && len(c.BGP.Neighbours) > 0, Weight: c.Node.Weight,
					Ports: portsOf(c.Frontends), HTTP3: http3Of(c), DrainTime: c.Proxy.DrainTime, PauseTime: c.Proxy.PauseTime,
				},
				services: servicesOf(c.Frontends),
				election: election.Config{
					Group: v.Group, Node: c.Node.Name, Priority: cmp.Or(c.Node.Priorities[v.Group], c.Node.Priority),
					AdvertInterval: c.Cluster.AdvertInterval, RestInterval: restInterval(c, v.Spread),
					Preempt: v.Preempt, DrainDeadline: c.Proxy.DrainTime, LastResort: readiness.LastResort,
					Majority: majorityOf(c.Cluster),
				},
			})
		}
		out[i].vip.Addrs = append(out[i].vip.Addrs, v.Address)
		if v.Interface != "" && v.Interface != out[i].iface {
			out[i].elsewhere[v.Address] = v.Interface
		}
		out[i].routes = append(out[i].routes, v.Routes...)
		if v.Prefix != 0 || v.Label != "" {
			if out[i].vip.Forms == nil {
				out[i].vip.Forms = make(map[netip.Addr]vip.Form)
			}
			out[i].vip.Forms[v.Address] = vip.Form{Bits: v.Prefix, Label: v.Label}
		}
	}
	for _, v := range c.VRRP {
		out[index[v.Group]].vrrp = append(out[index[v.Group]].vrrp, v)
	}
	for i := range out {
		out[i].vips, out[i].nat, out[i].ownUDP = vips, natServicesOf(c, out[i].vip.Addrs), datagramPortsOf(c)
		out[i].reach, out[i].noProbes = reachConfigOf(c), c.Cluster.NoProbes
		out[i].onlyHTTP = !out[i].noFrontend && !slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool { return cmp.Or(f.Mode, "http") != "http" })
		out[i].otherPorts, out[i].routesMayAppear, out[i].routed = otherPortsOf(c.Served()), routesMayAppear(c), len(c.BGP.Neighbours) > 0
	}
	return out
}

// newBoot makes a boot id: random and never 0.
func newBoot() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails, as its documentation says
	return binary.BigEndian.Uint64(b[:]) | 1
}

// servicesOf returns the frontends whose packets go to backends unchanged.
func servicesOf(frontends []settings.Frontend) (all []dsr.Service) {
	for _, f := range frontends {
		if !f.Forwards() || f.NAT() {
			continue
		}
		s := dsr.Service{Port: f.Addr().Port(), TCP: f.Tunnel, UDP: f.Idle}
		if a := f.Addr().Addr(); a.IsValid() && !a.IsUnspecified() {
			s.VIPs = []netip.Addr{a}
		}
		all = append(all, s)
	}
	return all
}

// http3Of returns what to forward for HTTP/3; nil: no frontend uses it.
func http3Of(c *config.Config) (h *handover.HTTP3) {
	for _, f := range c.Served() {
		if f.HTTP3 == nil {
			continue
		}
		if h == nil {
			h = &handover.HTTP3{Node: f.HTTP3.Node}
		}
		if port := f.Addr().Port(); !slices.Contains(h.Ports, port) {
			h.Ports = append(h.Ports, port)
		}
	}
	return h
}

// portsOf returns the ports of frontends without repetitions.
func portsOf(frontends []settings.Frontend) (ports []uint16) {
	for _, f := range frontends {
		if port := f.Addr().Port(); f.Connects() && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	return ports
}

// otherPortsOf returns the ports at which clients send datagrams, or do not talk to the proxy.
func otherPortsOf(frontends []settings.Frontend) (ports []uint16) {
	for _, f := range frontends {
		if !f.Connects() {
			ports = append(ports, f.Addr().Port())
		}
	}
	return ports
}
