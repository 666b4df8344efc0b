package keeper

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reach"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/vip"
)

const _ = uint(peers.MaxReach - reach.MaxMessage) // each message fits the channel

// reachability connects a group with package reach, which tests whether clients would get through each balancer's host.
type reachability struct {
	tester *reach.Tester
	off    bool         // by the configuration
	fixed  reach.Config // the part that follows from the configuration alone
	stale  bool         // the tester does not know the present interfaces and backends
	peers  []reach.Peer

	last    reach.Report
	lastAt  time.Time
	awaited bool // a command has asked for a newer report
}

// Events of the tests.
type (
	reachReported struct {
		g      *group
		report reach.Report
	}
	// reachRefreshed carries on with a command that has waited for new reports.
	reachRefreshed func()
)

// reachConfigOf returns the proxy's frontends, in the form of package reach.
func reachConfigOf(c *config.Config) reach.Config {
	cfg := reach.Config{StatePort: c.Cluster.AdvertPort, MovesRoutes: slices.ContainsFunc(c.VIPs, func(v config.VIP) bool { return len(v.Routes) > 0 })}
	for _, p := range socketsOf(c.Frontends) {
		cfg.Services = append(cfg.Services, reach.Service{Listen: p.Addr, UDP: p.UDP, Mode: reach.Proxy})
	}
	return cfg
}

// openTesters creates the tester of each group. They change nothing yet.
func (k *Keeper) openTesters() {
	l, kernel := k.loop, new(reach.Kernel)
	if _, err := reach.Clean(); err != nil {
		k.log.Debug("tables for probes of an earlier run were not removed", "err", err)
	}
	k.closers = append(k.closers, kernel.Close)
	for _, g := range l.groups {
		g.reach.tester = reach.NewTester(kernel, reach.Keeper{
			Node: l.name, Log: g.log,
			Send: func(to reach.Peer, b []byte) {
				l.peers.Send(peers.ID{Node: to.Node, Boot: to.Boot}, peers.Message{Group: g.name, Reach: b})
			},
			Report: func(r reach.Report) { l.emit(reachReported{g, r}) },
		})
	}
}

// whyNoProbes says why this balancer takes no part in the tests of a group; "" if it does.
func (g *group) whyNoProbes() string {
	switch {
	case g.reach.off:
		return "probe_frontends is false"
	case g.movedByHook:
		return "a program moves the VIPs"
	}
	return ""
}

// reconcileReach tells the tester what has changed.
func (g *group) reconcileReach() {
	r := &g.reach
	if r.stale {
		r.stale = false
		r.tester.Configure(g.reachConfig())
	}
	r.peers = r.peers[:0]
	for p := range g.machine.Peers() {
		if id := (peers.ID{Node: p.Node, Boot: p.Boot}); !p.Silent && p.Node != g.node.name { // results are kept by name
			r.peers = append(r.peers, reach.Peer{
				Node: p.Node, Boot: p.Boot, TakesPart: g.readiness.peers[id].Probes && g.peers.Connected(id), Draining: p.State == election.Draining,
			})
		}
	}
	slices.SortFunc(r.peers, func(a, b reach.Peer) int { return strings.Compare(a.Node, b.Node) })
	r.tester.SetRoles(reach.Roles{Active: g.machine.Active(), Peers: r.peers, Forced: g.machine.Forced()})
}

func (g *group) reachConfig() reach.Config {
	if g.whyNoProbes() != "" {
		return reach.Config{}
	}
	cfg := g.reach.fixed
	cfg.Services = slices.Clip(cfg.Services)
	var own []netip.Prefix
	add := func(ifi vip.Interface, vips []netip.Addr) {
		addrs := slices.DeleteFunc(slices.Clone(ifi.Own), func(p netip.Prefix) bool { return g.iface.isVIP(p.Addr()) })
		own, cfg.Interfaces = append(own, addrs...), append(cfg.Interfaces, reach.Interface{Name: ifi.Name, Index: ifi.Index, Own: addrs, VIPs: vips})
	}
	add(g.iface.current(), g.vips)
	for _, s := range g.secondaries {
		add(s.iface(), s.vips)
	}
	cfg.Services = append(cfg.Services, g.layer4Services(own)...)
	return cfg
}

// layer4Services returns the ports that the kernel serves, on a host with these addresses.
func (g *group) layer4Services(own []netip.Prefix) (all []reach.Service) {
	add := func(addr netip.Addr, port uint16, mode reach.Mode, hasBackend bool) {
		for _, udp := range []bool{false, true} {
			all = append(all, reach.Service{Listen: netip.AddrPortFrom(addr, port), UDP: udp, Mode: mode, HasBackend: hasBackend})
		}
	}
	for _, s := range g.layer4.services {
		for _, addr := range g.vips {
			if s.VIPs == nil || slices.Contains(s.VIPs, addr) {
				add(addr, s.Port, reach.Forward, false)
			}
		}
	}
	here := func(b nat.Backend) bool {
		return slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Addr() == b.Addr.Addr() })
	}
	plan := g.layer4.natPlan
	if plan == nil {
		return all
	}
	for _, s := range plan.Services {
		for _, addr := range s.VIPs {
			serves := func(b nat.Backend) bool { return b.Weight > 0 && b.Addr.Addr().Is4() == addr.Is4() }
			if backends := plan.Backends[s.Name]; slices.ContainsFunc(backends, serves) { // otherwise a probe has nowhere to go
				add(addr, s.Port, reach.NAT, slices.ContainsFunc(backends, here))
			}
		}
	}
	return all
}

// reachReport returns the report that counts now. It is empty if there is none.
func (g *group) reachReport(now time.Time) reach.Report {
	if g.whyNoProbes() != "" || now.Sub(g.reach.lastAt) > reach.ReportLife {
		return reach.Report{}
	}
	return g.reach.last
}

func (g *group) reachReported(report reach.Report) {
	was, is := g.reach.last.Of(g.node.name), report.Of(g.node.name)
	switch {
	case is.Blocked > was.Blocked:
		g.log.Warn("this host " + is.Dropping())
	case is.Blocked > 0 || was.Blocked == 0:
	case is.Suspect == 0 && is.Open >= was.Open+was.Blocked:
		g.log.Info("this host no longer drops probes that pass at another balancer")
	default:
		g.log.Info("no port of this host counts as blocked any more, but not all were seen to open", "ports", is.Summary())
	}
	g.reach.stale = true // no event tells of the addresses of a secondary interface
	g.reach.last, g.reach.lastAt, g.reach.awaited, g.node.changed = report, time.Now(), false, true
}

// unreachablePeers says of each peer at which some clients would not get to Tandem why that is. A planned move does not
// wait until a suspicion is confirmed.
func (g *group) unreachablePeers() map[string]string {
	why := make(map[string]string)
	g.addUnreachablePeers(why)
	return why
}

func (g *group) addUnreachablePeers(why map[string]string) {
	for id, r := range g.readiness.peers {
		if missing := g.missingRoute(id); missing != "" {
			why[id.Node] = missing
		}
		if r.SharedPort != 0 {
			why[id.Node] = fmt.Sprintf("%s shares port %d with another program", id.Node, r.SharedPort)
		}
	}
	for _, n := range g.reachReport(time.Now()).Nodes {
		if len(n.Drops) > 0 && n.Node != g.node.name {
			why[n.Node] = n.Node + " " + n.Dropping()
		}
	}
}

// reachState returns the results for the status.
func (g *group) reachState(now time.Time) *status.Reachability {
	report, st := g.reachReport(now), g.machine.Status()
	takesNoPart := func(p reach.Peer) bool { return p.Node == st.Active && !p.TakesPart }
	switch {
	case g.whyNoProbes() != "":
		return &status.Reachability{Why: g.whyNoProbes()}
	case report.Active != "":
		return &status.Reachability{At: onWallClock(g.reach.lastAt, now), Nodes: report.Nodes}
	case st.Active == "" && st.State != election.Init:
		return &status.Reachability{Why: "no balancer is active"}
	case slices.ContainsFunc(g.reach.peers, takesNoPart):
		return &status.Reachability{Why: reach.TakesNoPart(st.Active)}
	}
	return &status.Reachability{Why: status.NoProbesYet}
}

// afterProbes carries out a planned move once each group has a new report, since a firewall may have changed after the last.
// If none comes in time, the faults in the last report still count, but its open ports do not.
func (l *loop) afterProbes(move func()) {
	for _, g := range l.groups {
		g.reach.awaited = true
	}
	l.goBackground(func(ctx context.Context) {
		var all sync.WaitGroup
		for _, g := range l.groups {
			all.Go(func() { g.reach.tester.Refresh(ctx) })
		}
		all.Wait()
		l.emit(reachRefreshed(move))
	})
}
