package keeper

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/vip"
)

// This file connects a group's frontends with mode = "nat" with package nat.

// natServicesOf returns those frontends that listen on some of these VIPs. Each has its Listen as its name.
func natServicesOf(c *config.Config, vips []netip.Addr) (all []nat.Service) {
	for _, f := range c.Frontends {
		served := slices.DeleteFunc(slices.Clone(vips), func(v netip.Addr) bool { return !settings.Covers(f.Addr().Addr(), v) })
		if !f.NAT() || len(served) == 0 {
			continue
		}
		s := nat.Service{
			Name: f.Listen, Pool: f.Pool, VIPs: served, Port: f.Addr().Port(), KeepClient: f.NATSource == settings.NATFromClient,
			Allow: nat.ClientsIn(f.Sources.Allow), Deny: nat.ClientsIn(f.Sources.Deny),
			TCP: f.Tunnel, UDP: f.Idle, ByAddress: f.NATByAddress, CloseOnDown: f.NATCloseOnDown,
			NoTCP: f.Protocol == "udp", NoUDP: f.Protocol == "tcp",
		}
		s.Source, _ = netip.ParseAddr(f.NATSource) // invalid for the two words
		all = append(all, s)
	}
	return all
}

// datagramPortsOf returns the ports at which a balancer itself takes datagrams.
func datagramPortsOf(c *config.Config) []uint16 {
	ports := []uint16{c.Cluster.AdvertPort, c.Cluster.Gossip.Port()}
	for _, f := range c.Served() {
		if f.UDP() || f.Datagrams() {
			ports = append(ports, f.Addr().Port())
		}
	}
	return ports
}

// planNAT returns what to translate; nil: nothing.
func (g *group) planNAT() *nat.Plan {
	if len(g.layer4.nat) == 0 {
		return nil
	}
	p := &nat.Plan{Services: g.layer4.nat, OwnUDP: g.layer4.ownUDP, Backends: make(map[string][]nat.Backend)}
	add := func(ifi vip.Interface, vips []netip.Addr) {
		p.Interfaces = append(p.Interfaces, nat.Interface{Name: ifi.Name, Index: ifi.Index})
		for _, v := range vips {
			p.Networks = append(p.Networks, nat.Network{VIP: v, Subnet: subnetOf(ifi, v)})
		}
	}
	add(g.iface.current(), g.vips)
	for _, s := range g.secondaries {
		add(s.iface(), s.vips)
	}
	for _, f := range g.layer4.natFrontends() {
		p.Complete = f.Complete // the same for all
		p.Backends[f.Listen], _ = g.natBackendsOf(f)
	}
	return p
}

// followSurvey plans again if the translator has found that other backends are out of its reach.
func (g *group) followSurvey() {
	if found := g.layer4.translator.Usage().OnlyPublished; !slices.Equal(found, g.layer4.onlyPublished) {
		g.layer4.onlyPublished = found
		g.planLayer4()
	}
}

// natFrontends returns the proxy's reports on the frontends that are configured.
func (d *layer4) natFrontends() []ipc.Forward {
	return slices.DeleteFunc(slices.Clone(d.reported), func(f ipc.Forward) bool { return d.natService(f) == nil })
}

func (d *layer4) natService(f ipc.Forward) *nat.Service {
	if i := slices.IndexFunc(d.nat, func(s nat.Service) bool { return s.Name == f.Listen }); i >= 0 {
		return &d.nat[i]
	}
	return nil
}

func unmapped(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }

// Problems of a backend on a balancer's host, each with its remedy.
var (
	hostWithClientSource = status.Finding{
		What: `it runs on a balancer's host, which does not work with nat_source = "client"`,
		Do:   `set nat_source = "vip", or run it on another host`,
	}
	hostWithSpread = status.Finding{
		What: "it runs on a balancer's host, which does not work with spread = true",
		Do:   "leave spread out, or run it on another host",
	}
)

// isPeerAddr reports whether another balancer has this address on the group's interface.
func (g *group) isPeerAddr(addr netip.Addr) bool {
	for _, peer := range g.peerAddrs {
		if slices.Contains(peer.Addrs, addr) {
			return true
		}
	}
	return false
}

// natBackendsOf returns the backends of a frontend that packets can reach, and their state for the status.
func (g *group) natBackendsOf(f ipc.Forward) (backends []nat.Backend, state status.Forward) {
	vips, own := g.layer4.natService(f).VIPs, g.iface.current().Own
	for _, s := range g.secondaries {
		own = slices.Concat(own, s.iface().Own)
	}
	state = forwardState(f, func(b ipc.ForwardBackend) status.Finding {
		addr := b.Addr.Addr().Unmap()
		switch here := slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Addr() == addr }); {
		case addr.IsLoopback() || g.iface.isVIP(addr):
			return status.Finding{
				What: "it runs on this balancer, at an address that is not this host's alone",
				Do:   "list it by the host's own address",
			}
		case here && g.layer4.natService(f).KeepClient:
			return hostWithClientSource
		case (here || g.isPeerAddr(addr)) && g.forwarding.cfg.Spread:
			return hostWithSpread
		case here && slices.Contains(g.layer4.onlyPublished, unmapped(b.Addr)):
			return status.Finding{
				What: "a DNAT rule of this host passes its port on, which does not apply while this balancer is active",
				Do:   "give the container the host's network, or turn on Docker's userland-proxy",
			}
		case !slices.ContainsFunc(vips, func(v netip.Addr) bool { return v.Is4() == addr.Is4() }):
			return status.Finding{What: fmt.Sprintf("the frontend has no VIP of the family of %v", addr)}
		}
		return status.Finding{}
	})
	for _, b := range f.Backends {
		be := nat.Backend{Addr: unmapped(b.Addr), Vacant: b.Vacant, Failed: b.Failed, Spared: b.Spared, Replaced: b.Replaced}
		if _, used := state.Backends[b.ID]; used {
			be.Weight = b.Weight
		}
		if state.Problems[b.ID] == "" {
			backends = append(backends, be)
		}
	}
	slices.SortStableFunc(backends, func(a, b nat.Backend) int { return a.Addr.Compare(b.Addr) })
	return backends, state
}

// natState returns the frontends and the kernel's tracking for the status.
func (g *group) natState() (all []status.Forward, _ *status.Tracking) {
	if len(g.layer4.nat) == 0 {
		return nil, nil
	}
	usage := g.layer4.translator.Usage()
	for _, f := range g.layer4.natFrontends() {
		_, state := g.natBackendsOf(f)
		u := usage.Services[f.Listen]
		state.NAT = &status.NAT{
			Connections: u.Connections, Denied: u.Denied, NoBackend: u.NoBackend, BytesIn: u.BytesIn, BytesOut: u.BytesOut, ByBackend: make(map[string]int),
			Pool: g.layer4.natService(f).Pool, TCPByBackend: make(map[string]int),
		}
		for _, b := range u.Backends {
			state.NAT.Open += b.Open
			state.NAT.PortsUsed = max(state.NAT.PortsUsed, float64(b.Ports)/nat.Ports)
		}
		for _, b := range f.Backends {
			used := u.Backends[unmapped(b.Addr)]
			state.NAT.ByBackend[b.ID], state.NAT.TCPByBackend[b.ID] = used.Open, used.TCP
			if used.Accepting {
				state.NAT.Accepting = append(state.NAT.Accepting, b.ID)
			}
			if _, up := state.Backends[b.ID]; up && used.Silent.IsValid() {
				state.SetProblem(b.ID, status.Finding{What: fmt.Sprintf("no answer to connections from %v comes back through this balancer", used.Silent)})
			}
			// It keeps its clients: a container there works until the VIP comes, if its answers are routed through the VIP.
			if _, up := state.Backends[b.ID]; up && g.layer4.natService(f).KeepClient && g.isPeerAddr(b.Addr.Addr().Unmap()) {
				state.SetProblem(b.ID, hostWithClientSource)
			}
		}
		all = append(all, state)
	}
	tracking := &status.Tracking{Entries: usage.Entries, Limit: usage.Limit}
	for _, w := range usage.Warnings {
		tracking.Findings = append(tracking.Findings, status.Finding(w))
		tracking.Warnings = append(tracking.Warnings, status.Finding(w).String())
	}
	return all, tracking
}

// abortClientsFromVIPs ends the translated connections that programs of this host have opened from a VIP, once another
// balancer is active. No packet reaches them any more, so they would hang.
func (g *group) abortClientsFromVIPs() {
	services, vips := g.layer4.nat, g.clients.vips
	if len(services) == 0 {
		return
	}
	g.node.goBackground(func(ctx context.Context) {
		n, err := g.host.abortConnections(context.WithoutCancel(ctx), vips, func(f handover.Flow) bool { // also if the keeper stops
			return slices.ContainsFunc(services, func(s nat.Service) bool { return !s.NoTCP && s.Serves(f.Client) })
		})
		if n > 0 {
			g.log.Warn("ended the connections of this host's clients that had a VIP as their source; make them bind the host's own address", "connections", n)
		}
		if err != nil {
			g.log.Warn("clients on this host that have a VIP as their source may hang; ending them needs CONFIG_INET_DIAG_DESTROY", "err", err)
		}
	})
}

// cleanNATTables removes the tables of an earlier run for groups that translate nothing now. The others replace theirs.
func (l *loop) cleanNATTables() {
	var keep []string
	for _, g := range l.groups {
		if len(g.layer4.nat) > 0 {
			keep = append(keep, g.name)
		}
	}
	if _, err := nat.Clean(keep...); err != nil {
		l.log.Debug("tables for address translation of an earlier run were not removed", "err", err)
	}
}
