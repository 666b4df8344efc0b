package keeper

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
	"github.com/tandem-lb/tandem/vip"
)

// forwarding connects a group with package forward, which decides what the kernel forwards.
type forwarding struct {
	cfg     forward.Config
	planner forward.Planner
	applier *forward.Applier
	kernel  forwardTables

	actions   []election.Action       // since the last plan
	paths     map[string]forward.Path // of the last plan
	out       forward.Output          // the last one
	stopWatch context.CancelFunc      // ends the questions to out.Watch; nil: none are asked
}

// Events of forwarding.
type (
	planApplied struct {
		g      *group
		result forward.Result
	}
)

// openForwarding creates the applier. It changes nothing yet.
func (g *group) openForwarding() {
	g.forwarding.kernel = g.host.newTables(g)
	g.forwarding.paths = make(map[string]forward.Path)
	g.layer4.translator = nat.New(g.name, g.resetTranslated, g.log)
	g.forwarding.applier = forward.NewApplier(forward.ApplierConfig{
		Group: g.name, VIPs: g.vips, Kernel: g.forwarding.kernel, NAT: &withoutLRO{Translator: g.layer4.translator, log: g.log}, Pins: g.clients.flows.Pins, Log: g.log,
		SendFlows: func(flows []dsr.Flow) {
			for chunk := range slices.Chunk(flows, peers.MaxFlows) {
				g.peers.Broadcast(peers.Message{Group: g.name, Flows: chunk})
			}
		},
	})
}

// reconcileForwarding makes a group's next plan, and starts what it asks for.
func (l *loop) reconcileForwarding(g *group, now time.Time) {
	proxy := l.supervisor.Proxies.Status()
	f := &g.forwarding
	g.reportLossless()
	g.followSurvey()
	in := forward.Input{
		Config: f.cfg, Election: g.machine.Status(), Actions: f.actions, Device: g.device(), Paths: g.paths(),
		Excluded: g.readiness.verdict.Excluded, CannotForward: g.lossy(), HasVIPs: g.claimer.Summary().Held,
		Stopping: l.stopping, Maintenance: !l.maintSince.IsZero() || l.commands.any(forMaintenance),
		BackendsUp: proxy.Backends.Up, Connections: proxy.Connections,
	}
	g.selfTester.observe(in.Election)
	before, out := f.out, f.planner.Plan(now, in)
	f.actions, f.out = nil, out
	f.applier.Submit(out.Plan)
	l.changed = l.changed || out.Plan.Seq != before.Plan.Seq || out.Routes != before.Routes

	g.clients.holds.Store(out.Live)
	g.clients.active.Store(out.Plan.Active)
	g.clients.served.Store(out.Served)
	if out.Report != nil {
		l.peers.Broadcast(peers.Message{Group: g.name, Spread: out.Report})
	}
	if out.Watch != before.Watch {
		g.watchHost(out.Watch)
		l.reportUnsuited(g)
	}
	g.resetLost(out)
	if out.Drain != before.Drain {
		l.reconcileProxyDrain(now)
	}
	for _, ev := range out.Events {
		l.step(g, ev)
	}
}

// reportLossless tells the machine when a handover starts or stops losing connections.
func (g *group) reportLossless() {
	if why := g.lossy(); g.reportedLossy == nil || *g.reportedLossy != why {
		g.reportedLossy, g.node.changed = new(why), true
		g.step(election.Lossless{OK: why == "", Reason: why})
	}
}

// lossy says why a handover would break connections; "" if it would not.
func (g *group) lossy() string {
	st := g.claimer.Summary()
	switch {
	case g.movedByHook:
		return "a program moves the VIPs"
	case st.IPv4.Mode == vip.ModeLease || st.IPv6.Mode == vip.ModeLease:
		return "the kernel answers for the VIPs and cannot be muted"
	case st.IPv4.Mode == vip.ModeNone && st.IPv6.Mode == vip.ModeNone:
		return "it is not known yet who answers for the VIPs"
	}
	return ""
}

func (g *group) device() forward.Device {
	return forward.Device{Name: g.iface.current().Name, Index: g.index}
}

// paths returns the ways to the peers that have introduced themselves. The next call uses the same map.
func (g *group) paths() map[string]forward.Path {
	paths := g.forwarding.paths
	clear(paths)
	for key, w := range g.peerAddrs {
		path := forward.Path{Member: forward.Member{Node: key.Node, Boot: key.Boot, Addrs: g.iface.near(w.Addrs), MACs: w.MACs}}
		path.Empty = g.readiness.peers[key].Empty
		if test := g.selfTester.result(key.Node); test != nil {
			path.Tested, path.Broken = true, test.Why
		}
		paths[key.Node] = path
	}
	return paths
}

// applied says whether the kernel has been given the newest plan, with or without success.
func (f *forwarding) applied() bool { return f.planner.Result().Seq >= f.out.Plan.Seq }

// forwardError says why the kernel does not forward as planned; "" if it does.
func (f *forwarding) forwardError() string {
	r := f.planner.Result()
	if err := cmp.Or(r.TableErr, r.VIPErr, r.DirectErr, r.NATErr); err != nil {
		return err.Error()
	}
	return ""
}

// kernel is the real [forward.Kernel].
type kernel struct {
	vips     []netip.Addr
	probe    *backendProbe
	log      *slog.Logger
	loopback vip.Link // nil: not needed yet
}

func (k *kernel) OpenTable(ctx context.Context, cfg handover.Config) (forward.PeerTable, error) {
	return handover.Open(ctx, cfg)
}

func (k *kernel) OpenDirect(cfg dsr.Config) (forward.DirectTable, error) {
	disableLRO(cfg.Device, k.log)
	table, err := dsr.Open(cfg)
	if err == nil {
		k.probe.setTable(table)
	}
	return table, err
}

// HoldVIPs puts the VIPs on the loopback interface. The group's muter keeps the kernel from answering for them, and from
// asking in their name.
func (k *kernel) HoldVIPs(ctx context.Context, lease time.Duration) error {
	if k.loopback == nil {
		link, err := vip.OpenLink(vip.Interface{Name: "lo", Index: 1})
		if err != nil {
			return err
		}
		k.loopback = link
	}
	var errs []error
	for _, a := range k.vips {
		errs = append(errs, k.loopback.Add(ctx, netip.PrefixFrom(a, a.BitLen()), lease))
	}
	return errors.Join(errs...)
}

// close removes the VIPs from the loopback interface.
func (k *kernel) close() error {
	if k.loopback == nil {
		return nil
	}
	var errs []error
	for _, a := range k.vips {
		errs = append(errs, k.loopback.Del(context.Background(), netip.PrefixFrom(a, a.BitLen())))
	}
	return errors.Join(append(errs, k.loopback.Close())...)
}
