package keeper

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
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
	name     string
	iface    string
	oneIface bool // all VIPs are on it, whatever their subnets
	vip      vip.Config
	vips     []netip.Addr // of all groups
	election election.Config
	routes   []iproute.Route // are there while this node has the VIPs

	forward  forward.Config
	services []dsr.Service // frontends whose packets go to backends without the proxy
	nat      []nat.Service // those whose addresses are translated
	ownUDP   []uint16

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
				iface: iface, oneIface: v.Interface != "" || v.Hook != nil,
				hook: v.Hook, hookTimeout: v.HookTimeout,
				forward: forward.Config{
					Node: c.Node.Name, Spread: v.Spread, ECMP: c.BGP.All && len(c.BGP.Neighbours) > 0, Weight: c.Node.Weight,
					Ports: portsOf(c.Frontends), HTTP3: http3Of(c), DrainTime: c.Proxy.DrainTime,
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
		out[i].routes = append(out[i].routes, v.Routes...)
		if v.Prefix != 0 || v.Label != "" {
			if out[i].vip.Forms == nil {
				out[i].vip.Forms = make(map[netip.Addr]vip.Form)
			}
			out[i].vip.Forms[v.Address] = vip.Form{Bits: v.Prefix, Label: v.Label}
		}
	}
	for i := range out {
		out[i].vips, out[i].nat, out[i].ownUDP = vips, natServicesOf(c, out[i].vip.Addrs), datagramPortsOf(c)
	}
	return out
}

func controlStart(c *config.Config, version string, level int) ipc.ControlStart {
	m := ipc.ControlStart{
		Node: c.Node.Name, Version: version, GossipAddr: c.Cluster.Gossip.Addr(), GossipPort: c.Cluster.Gossip.Port(),
		Advertise: c.Node.Advertise, AdvertPort: c.Cluster.AdvertPort, Join: c.Cluster.Join, GossipKeys: c.Cluster.GossipKeys,
		StatusPage: c.Control.Status.Port() != 0, StatusAllow: c.Control.StatusAllow, StatusHosts: c.Control.StatusHosts, StatusCert: c.Control.StatusCert,
		LogLevel: level, ConfigHash: c.Hash(), Inventory: c.Inventory(), Consul: c.Consul,
	}
	for _, t := range c.Control.AdminTokens {
		sum := sha256.Sum256(t)
		m.AdminTokens = append(m.AdminTokens, sum[:])
	}
	for _, v := range c.VIPs {
		m.Near = append(m.Near, v.Address)
	}
	if keys := c.Cluster.BalancerKeys; len(keys) > 0 {
		m.ProofKey = config.ProofKey(keys[0])
	}
	for _, key := range c.Cluster.BalancerKeys {
		m.ProvenBy = append(m.ProvenBy, config.ProofKey(key).Public().(ed25519.PublicKey))
	}
	m.Pools = slices.Grow(m.Pools, len(c.Pools))
	forwarded := map[string]bool{}
	for _, f := range c.Frontends {
		if f.Mode == "http" {
			m.Routes = append(m.Routes, f.Routes())
		}
		if f.Forwards() && !f.NAT() {
			forwarded[f.Pool] = true
		}
	}
	for _, p := range c.Pools {
		p.Members.Forwarded = forwarded[p.Members.Name]
		m.Pools = append(m.Pools, p.Members)
	}
	m.Templates, m.Hooks, m.Certificates = c.Templates, c.Hooks, certificatesOf(c.Frontends)
	m.Checks, m.Labels = c.CheckCommands, c.Labels
	m.Statistics, m.StatsSocket = c.Stats.Statistics, c.Stats.Socket != ""
	return m
}

func proxyStart(c *config.Config, loops, level int) ipc.ProxyStart {
	m := ipc.ProxyStart{Loops: loops, MaxConn: c.Proxy.MaxConn, MaxMemory: c.Proxy.MaxMemory, TotalConn: c.Proxy.TotalConn, OrphanTime: c.Proxy.OrphanTime, Frontends: c.Served(), LogLevel: level, LogFile: c.AccessLog.File, Syslog: c.Syslog}
	m.Pools = slices.Grow(m.Pools, len(c.Pools))
	for _, p := range c.Pools {
		m.Pools = append(m.Pools, p.Pool)
	}
	if m.Tracing = c.Tracing; m.Tracing.Endpoint != "" {
		m.Tracing.Node = c.Node.Name
	}
	return m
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
