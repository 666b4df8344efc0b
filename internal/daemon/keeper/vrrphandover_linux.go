package keeper

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/vrrp"
)

// vrrpHandover tracks an operator's command to move the VIPs between Tandem and its VRRP partner, such as keepalived.
//
// After a handover from keepalived, the balancers advertise priority 254, so that keepalived does not preempt. A
// handover to keepalived fails if keepalived's priority is lower than before, since HAProxy may be down; --force
// overrides that.
type vrrpHandover struct {
	id      uint64
	pending int // number of virtual routers that have not finished; 0 if no handover is in progress
	err     error
}

// startHandover starts a handover that an operator has requested. The virtual routers handle a move to or from the VRRP
// partner. The election handles a move between Tandem nodes. If the command names no target, the VIPs go to the partner
// only if this node is active and hears no Tandem peer.
func (l *loop) startHandover(g *group, h election.Handover) {
	st := g.machine.Status()
	alone := !slices.ContainsFunc(st.Peers, func(p election.Peer) bool { return !p.Silent })
	partnerByDefault := h.To == "" && alone && st.State == election.Active
	toPartner := h.To == status.VRRPTarget || partnerByDefault
	if len(g.vrrp.all) == 0 || !toPartner && g.vrrp.master == "" {
		l.beginMove(g, h)
		return
	}
	l.dirty = true
	if err := l.refuseVRRPHandover(g, h.To, toPartner); err != nil {
		l.finishHandover(g, election.HandedOver{ID: h.ID, Err: err.Error()}, nil)
		return
	}
	g.vrrp.order = vrrpHandover{id: h.ID, pending: len(g.vrrp.all)}
	for _, r := range g.vrrp.all {
		start := r.Take
		if toPartner {
			start = func(now time.Time) error { return r.Resign(now, h.Force) }
		}
		if err := start(time.Now()); err != nil {
			l.routerHandedOver(g, err)
		}
	}
}

func (l *loop) refuseVRRPHandover(g *group, to string, toPartner bool) error {
	switch active := g.machine.Active(); {
	case g.vrrp.order.pending > 0:
		return errors.New("another handover is under way")
	case toPartner && g.vrrp.master != "":
		return fmt.Errorf("keepalived at %s has the VIPs already", g.vrrp.master)
	case toPartner && active != l.name:
		return fmt.Errorf("only the active balancer can give the VIPs to keepalived; run this on %s",
			cmp.Or(active, "that one"))
	case toPartner:
		return nil
	case to != "" && to != l.name:
		return fmt.Errorf("keepalived at %s has the VIPs; to take them from it, run this on %s", g.vrrp.master, to)
	case l.balancers(g).Ability != vrrp.Able:
		return fmt.Errorf("%s cannot serve: %s", l.name, cmp.Or(g.readiness.verdict.Reason, "it sees no backend up"))
	}
	return nil
}

// routerHandedOver records one virtual router's result of a handover. When the last router has finished, it reports the
// outcome to the operator's command.
func (l *loop) routerHandedOver(g *group, err error) {
	o := &g.vrrp.order
	o.pending--
	o.err = cmp.Or(o.err, err)
	if o.pending > 0 {
		return
	}
	done := election.HandedOver{ID: o.id, To: g.machine.Active(), Lossy: true}
	if o.err != nil {
		done.Err = o.err.Error()
	} else if p, master := g.vrrp.all[0].Partner(); master {
		done.To = "keepalived at " + p.Addr.String()
	}
	// The callback suppresses the remark that the two nodes' services were not compared. That remark would be pointless
	// here, because keepalived never sends a list of services.
	l.finishHandover(g, done, func(*group, string) bool { return true })
}
