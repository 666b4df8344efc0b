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

// This fails to compile if a message of package reach could be too large for the state channel.
const _ = uint(peers.MaxReach - reach.MaxMessage)

// reachability holds a group's state for package reach. That package sends probes to test whether each balancer's host,
// and in particular the host's firewall, would let clients through to the frontends.
type reachability struct {
	tester *reach.Tester
	off    bool         // probing is disabled by probe_frontends = false
	fixed  reach.Config // the tester's settings that come from the configuration file, not from the host
	stale  bool         // interfaces or backends may have changed, so the tester must be reconfigured
	peers  []reach.Peer

	last    reach.Report
	lastAt  time.Time
	awaited bool // a command has requested a fresh report, which has not arrived yet
}

// Events that the reachability tests send to the loop.
type (
	reachReported struct {
		g      *group
		report reach.Report
	}
	// reachRefreshed is a callback that the loop runs to resume a command which was waiting for fresh probe results.
	reachRefreshed func()
)

// reachConfigOf returns the settings for package reach that follow from the configuration, mainly the proxy's listening
// addresses.
func reachConfigOf(c *config.Config) reach.Config {
	cfg := reach.Config{
		StatePort:   c.Cluster.AdvertPort,
		MovesRoutes: slices.ContainsFunc(c.VIPs, func(v config.VIP) bool { return len(v.Routes) > 0 }),
	}
	for _, p := range socketsOf(c.Frontends) {
		cfg.Services = append(cfg.Services, reach.Service{Listen: p.Addr, UDP: p.UDP, Mode: reach.Proxy})
	}
	return cfg
}

// openTesters removes the probe tables of a previous keeper and creates each group's reach.Tester, without starting it.
func (k *Keeper) openTesters() {
	l := k.loop
	kernel := new(reach.Kernel)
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

// whyNoProbes returns the reason why this node takes no part in the group's reachability tests, or "" if it takes part.
func (g *group) whyNoProbes() string {
	switch {
	case g.reach.off:
		return "probe_frontends is false"
	case g.movedByHook:
		return "a program moves the VIPs"
	}
	return ""
}

// reconcileReach gives the reachability tester the current active node and live peers, and reconfigures it if
// necessary.
func (g *group) reconcileReach() {
	r := &g.reach
	if r.stale {
		r.stale = false
		r.tester.Configure(g.reachConfig())
	}
	r.peers = r.peers[:0]
	for p := range g.machine.Peers() {
		// Probe results are stored by node name, so also skip a peer that has the same name as this node.
		if id := (peers.ID{Node: p.Node, Boot: p.Boot}); !p.Silent && p.Node != g.node.name {
			r.peers = append(r.peers, reach.Peer{
				Node: p.Node, Boot: p.Boot,
				TakesPart: g.readiness.peers[id].Probes && g.peers.Connected(id),
				Draining:  p.State == election.Draining,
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
		own = append(own, addrs...)
		cfg.Interfaces = append(cfg.Interfaces, reach.Interface{
			Name: ifi.Name, Index: ifi.Index, Own: addrs, VIPs: vips,
		})
	}
	add(g.iface.current(), g.vips)
	for _, s := range g.secondaries {
		add(s.iface(), s.vips)
	}
	cfg.Services = append(cfg.Services, g.layer4Services(own)...)
	return cfg
}

// layer4Services returns the probe targets for the frontends that the kernel serves by direct server return or NAT. The
// parameter own lists this host's addresses, which are used to recognise backends that run on this host.
func (g *group) layer4Services(own []netip.Prefix) (all []reach.Service) {
	add := func(addr netip.Addr, port uint16, carries func(udp bool) bool, mode reach.Mode, hasBackend bool) {
		for _, udp := range []bool{false, true} {
			if !carries(udp) {
				continue
			}
			all = append(all, reach.Service{
				Listen: netip.AddrPortFrom(addr, port),
				UDP:    udp, Mode: mode, HasBackend: hasBackend,
			})
		}
	}
	for _, s := range g.layer4.services {
		for _, addr := range g.vips {
			if s.VIPs == nil || slices.Contains(s.VIPs, addr) {
				add(addr, s.Port, s.Carries, reach.Forward, false)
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
			// Skip a VIP that has no usable backend of its address family, since NAT would have no destination for the
			// probe.
			if backends := plan.Backends[s.Name]; slices.ContainsFunc(backends, serves) {
				add(addr, s.Port, s.Carries, reach.NAT, slices.ContainsFunc(backends, here))
			}
		}
	}
	return all
}

// reachReport returns the latest reachability report, or an empty one if it has expired or probing is disabled.
func (g *group) reachReport(now time.Time) reach.Report {
	if g.whyNoProbes() != "" || now.Sub(g.reach.lastAt) > reach.ReportLife {
		return reach.Report{}
	}
	return g.reach.last
}

func (g *group) reachReported(report reach.Report) {
	was := g.reach.last.Of(g.node.name)
	is := report.Of(g.node.name)
	switch {
	case is.Blocked > was.Blocked:
		g.log.Warn("this host " + is.Dropping())
	case is.Blocked > 0 || was.Blocked == 0:
	case is.Suspect == 0 && is.Open >= was.Open+was.Blocked:
		g.log.Info("this host no longer drops probes that pass at another balancer")
	default:
		g.log.Info("no port of this host counts as blocked any more, but not all were seen to open",
			"ports", is.Summary())
	}
	// Reconfigure the tester after every report. This is its only way to learn of new addresses on a secondary
	// interface.
	g.reach.stale = true
	g.reach.last = report
	g.reach.lastAt = time.Now()
	g.reach.awaited = false
	g.node.changed = true
}

// unreachablePeers returns the peers that some clients could not reach, as a map from node name to reason. The reason
// is a missing default route, a port shared with another program, or dropped probes. Drops count even before they are
// confirmed, because a suspicion is enough to hold back a planned handover.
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

// reachState returns the results of the reachability tests for 'tandem status', or the reason why there are none.
func (g *group) reachState(now time.Time) *status.Reachability {
	report := g.reachReport(now)
	st := g.machine.Status()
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

// afterProbes repeats the reachability tests of all groups, and then calls move on the loop's goroutine. It is used
// before a planned handover, since a firewall may have changed after the last test.
//
// move is called even if a test times out. In that case, ports that were blocked in the previous report still count as
// blocked, and all other ports count as untested.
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
