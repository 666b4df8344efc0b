package keeper

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/vrrp"
	"github.com/tandem-lb/tandem/vip"
)

const (
	// endpointInterval is how often the interface and the address of a virtual router are looked up again.
	endpointInterval = time.Second
	// maxVRRPAdverts is how many adverts a second reach the loop from one socket. The shortest interval makes 100.
	maxVRRPAdverts = 1000
)

// virtualRouters connects a group with package vrrp.
type virtualRouters struct {
	all       []*virtualRouter
	master    string // the partner that has the VIPs, for people; "": none
	mustProbe bool   // the partner may have the VIPs unheard, as after a fault of this node
	deadline  time.Time
	order     vrrpOrder
}

type virtualRouter struct {
	*vrrp.Router
	cfg     config.VRRP
	conn    *vrrp.Conn // nil: it could not be opened
	foundAt time.Time  // when its endpoint was last looked up
	err     error      // of opening
	sendErr error      // of the last send
	sentAt  time.Time
}

// vrrpReceived is an event: an advert has arrived.
type vrrpReceived struct {
	g      *group
	router *virtualRouter
	from   netip.Addr
	advert vrrp.Advert
}

// configure starts, changes and ends the virtual routers. One that ends sends nothing, since the VIPs stay.
func (v *virtualRouters) configure(configs []config.VRRP, e election.Config) {
	old := v.all
	v.all = nil
	for _, c := range configs {
		cfg := vrrp.Config{
			ID: c.ID, Version: c.Version, Interval: c.Interval, Addrs: c.Addrs, Password: c.Password, PlainChecksum: c.PlainChecksum,
			Priority: uint8(min(int(e.Priority)+c.Weight, 254)), Preempt: e.Preempt,
		}
		r := &virtualRouter{Router: vrrp.NewRouter(cfg)}
		if i := slices.IndexFunc(old, func(r *virtualRouter) bool { return r.cfg.ID == c.ID && slices.Contains(c.Addrs, r.cfg.Addrs[0]) }); i >= 0 {
			r = old[i]
			old = slices.Delete(old, i, i+1)
			r.Configure(cfg)
		}
		r.cfg, r.foundAt = c, time.Time{}
		v.all = append(v.all, r)
	}
	for _, r := range old {
		r.close()
	}
}

func (v *virtualRouters) close() { v.configure(nil, election.Config{}) }

func (v *virtualRouters) due(now time.Time) bool {
	return !v.deadline.IsZero() && !v.deadline.After(now)
}

// sources returns the addresses from which this node sends adverts, separated by spaces.
func (v *virtualRouters) sources() string {
	var all []string
	for _, r := range v.all {
		if r.conn != nil && !slices.Contains(all, r.conn.Source.String()) {
			all = append(all, r.conn.Source.String())
		}
	}
	return strings.Join(all, " ")
}

func (v *virtualRouters) state(now time.Time) (all []status.VRRP) {
	for _, r := range v.all {
		s := status.VRRP{ID: r.cfg.ID, Version: r.cfg.Version, Addrs: r.cfg.Addrs, Priority: r.Priority()}
		if p, master := r.Partner(); p.Addr.IsValid() {
			s.Partner = &status.VRRPPartner{Addr: p.Addr, Priority: p.Priority, HeardAgo: now.Sub(p.HeardAt), Master: master, Mismatch: p.Mismatch, Deaf: p.Deaf}
		}
		if r.err != nil {
			s.Error = r.err.Error()
		} else if r.sendErr != nil && now.Sub(r.sentAt) < 2*r.cfg.Interval { // a backup sends no more
			s.Error = r.sendErr.Error()
		}
		all = append(all, s)
	}
	return all
}

func (r *virtualRouter) close() {
	if r.conn != nil {
		r.conn.Close()
		r.conn = nil
	}
}

// connect opens the socket, and again when the interface or its address has changed.
func (r *virtualRouter) connect(g *group, now time.Time) {
	if now.Sub(r.foundAt) < endpointInterval {
		return
	}
	r.foundAt = now
	e, err := vrrp.FindEndpoint(cmp.Or(r.cfg.Interface, g.iface.current().Name), r.cfg.Addrs[0].Is6(), r.cfg.Peers, g.iface.vips)
	if err == nil && r.conn != nil && r.conn.Equal(e) {
		return
	}
	if r.close(); err == nil {
		r.conn, err = vrrp.Open(e)
	}
	if r.err = err; err != nil {
		return
	}
	id, second, count := r.cfg.ID, time.Time{}, 0
	go r.conn.Receive(func(from netip.Addr, a vrrp.Advert) { // ends with the socket
		if a.ID != id {
			return
		}
		if count++; time.Since(second) > time.Second {
			second, count = time.Now(), 0
		}
		if count < maxVRRPAdverts {
			g.node.emit(vrrpReceived{g, r, from, a})
		}
	})
}

// deliver passes the advert to its router.
func (ev vrrpReceived) deliver(now time.Time) {
	if ev.g.isBalancer(ev.from) {
		ev.router.ReceiveFromBalancer(now, ev.advert)
	} else {
		ev.router.ReceiveFromPartner(now, ev.from, ev.advert)
	}
}

// isBalancer reports whether a balancer that is heard sends from this address. The host of a silent one may run keepalived by now.
func (g *group) isBalancer(addr netip.Addr) bool {
	return slices.ContainsFunc(g.machine.Status().Peers, func(p election.Peer) bool {
		sources := g.readiness.peers[peers.ID{Node: p.Node, Boot: p.Boot}].VRRPSources
		return !p.Silent && (p.Addr == addr || slices.Contains(strings.Fields(sources), addr.String()))
	})
}

// resendVRRPSources makes the readiness due at once. Until a new peer has it, it may take this node's adverts for the partner's.
func (l *loop) resendVRRPSources() {
	for _, g := range l.groups {
		if len(g.vrrp.all) > 0 {
			g.readiness.sentAt = time.Time{}
		}
	}
}

// balancers returns what the virtual routers must know of the election and the readiness.
func (l *loop) balancers(g *group) vrrp.Balancers {
	st, v := g.machine.Status(), g.readiness.verdict
	own := vrrp.Balancers{Ability: vrrp.Able, Active: st.State == election.Active, PeerActive: st.Active != "" && st.Active != l.name}
	own.PeerFit = slices.ContainsFunc(st.Peers, func(p election.Peer) bool {
		return !p.Silent && p.Fitness > readiness.Unable && p.State != election.Fault && p.State != election.Init
	})
	switch backends := l.supervisor.Proxies.Status().Backends; {
	case v.Down || v.Fitness == readiness.Unable || !g.readiness.measured || l.stopping && !own.Active:
		own.Ability = vrrp.Unable
	case v.Reason != "", !own.Active && backends.Total > 0 && backends.Up == 0:
		own.Ability = vrrp.Poor
	}
	return own
}

// reconcileVRRP lets the virtual routers of a group decide, and sends their adverts. The readiness gets the result as a fact.
func (l *loop) reconcileVRRP(g *group, now time.Time) {
	v, was := &g.vrrp, g.vrrp.master
	if v.master, v.deadline = "", (time.Time{}); len(v.all) > 0 {
		own := l.balancers(g)
		for _, r := range v.all {
			l.stepRouter(g, r, own, now)
		}
	} else if v.order.pending > 0 {
		v.order.pending = 1
		l.routerHandedOver(g, errors.New("[[vrrp]] was removed"))
	}
	v.mustProbe = v.mustProbe && len(v.all) > 0 || was != "" && len(v.all) == 0 // without its table, the partner is a stranger
	if v.master != was {
		l.changed = true
		g.claimer.ExpectTakeover()
		g.log.Info("the VRRP partner's state changed", "partner", cmp.Or(v.master, was), "has_the_vips", v.master != "")
	}
}

// probeForPartner makes the election ask the wire before it claims, if that is due. Call it after the verdict.
func (l *loop) probeForPartner(g *group) {
	if g.vrrp.mustProbe {
		g.vrrp.mustProbe = false
		l.step(g, election.Barred{By: g.readiness.verdict.BarredBy})
	}
}

// explains reports whether a host that claimed a VIP at that time was a partner that advertised.
func (v *virtualRouters) explains(claimed time.Time) bool {
	return slices.ContainsFunc(v.all, func(r *virtualRouter) bool { return r.Explains(claimed) })
}

// askForVIPs asks the segment for those of the addresses that are on the group's interface. The claimer takes an answer as
// a conflict, which it reports and defends the address against.
func (g *group) askForVIPs(addrs []netip.Addr) {
	g.node.goWithTimeout(func(ctx context.Context) {
		for _, addr := range addrs {
			if !slices.Contains(g.vips, addr) || g.segment.shared.budget.Wait(ctx, vip.Prompt) != nil {
				continue
			}
			if err := g.wire.Ask(ctx, addr); err != nil {
				g.log.Debug("the segment could not be asked for a VIP", "err", err)
			}
		}
	})
}

func (l *loop) stepRouter(g *group, r *virtualRouter, own vrrp.Balancers, now time.Time) {
	if r.connect(g, now); r.conn != nil {
		own.Source = r.conn.Source
	}
	out := r.Step(now, own)
	if out.Send != nil && r.conn != nil {
		r.sendErr, r.sentAt = r.conn.Send(*out.Send), now
	}
	if out.Announce {
		g.startAction(election.Announce{})
	}
	if out.Ask && !g.movedByHook {
		g.askForVIPs(r.cfg.Addrs)
	}
	if out.Handover != nil {
		l.routerHandedOver(g, out.Handover.Err)
	}
	v := &g.vrrp
	if p, _ := r.Partner(); r.Bars(now) {
		v.master = p.Addr.String()
	}
	if next := r.Deadline(now); !next.IsZero() && (v.deadline.IsZero() || next.Before(v.deadline)) {
		v.deadline = next
	}
}
