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

// vrrpOrder is an operator's handover between the balancers and the VRRP partner.
type vrrpOrder struct {
	id      uint64
	pending int // virtual routers that are not done yet; 0: there is no order
	err     error
}

// startHandover passes an operator's handover to the election, or to the virtual routers if the VIPs are to come from the
// partner or go to it. Without a name they go to the partner only if no other balancer is heard.
func (l *loop) startHandover(g *group, h election.Handover) {
	st := g.machine.Status()
	alone := !slices.ContainsFunc(st.Peers, func(p election.Peer) bool { return !p.Silent })
	gives := h.To == status.VRRPTarget || h.To == "" && alone && st.State == election.Active
	if len(g.vrrp.all) == 0 || !gives && g.vrrp.master == "" {
		l.beginMove(g, h)
		return
	}
	l.dirty = true
	if err := l.refuseVRRPHandover(g, h.To, gives); err != nil {
		l.finishHandover(g, election.HandedOver{ID: h.ID, Err: err.Error()}, nil)
		return
	}
	g.vrrp.order = vrrpOrder{id: h.ID, pending: len(g.vrrp.all)}
	for _, r := range g.vrrp.all {
		start := r.Take
		if gives {
			start = func(now time.Time) error { return r.Resign(now, h.Force) }
		}
		if err := start(time.Now()); err != nil {
			l.routerHandedOver(g, err)
		}
	}
}

func (l *loop) refuseVRRPHandover(g *group, to string, gives bool) error {
	switch active := g.machine.Active(); {
	case g.vrrp.order.pending > 0:
		return errors.New("another handover is under way")
	case gives && g.vrrp.master != "":
		return fmt.Errorf("keepalived at %s has the VIPs already", g.vrrp.master)
	case gives && active != l.name:
		return fmt.Errorf("only the active balancer can give the VIPs to keepalived; run this on %s", cmp.Or(active, "that one"))
	case gives:
		return nil
	case to != "" && to != l.name:
		return fmt.Errorf("keepalived at %s has the VIPs; to take them from it, run this on %s", g.vrrp.master, to)
	case l.balancers(g).Ability != vrrp.Able:
		return fmt.Errorf("%s cannot serve: %s", l.name, cmp.Or(g.readiness.verdict.Reason, "it sees no backend up"))
	}
	return nil
}

// routerHandedOver records the result of one virtual router, and answers after the last.
func (l *loop) routerHandedOver(g *group, err error) {
	o := &g.vrrp.order
	if o.pending, o.err = o.pending-1, cmp.Or(o.err, err); o.pending > 0 {
		return
	}
	done := election.HandedOver{ID: o.id, To: g.machine.Active(), Lossy: true}
	if o.err != nil {
		done.Err = o.err.Error()
	} else if p, master := g.vrrp.all[0].Partner(); master {
		done.To = "keepalived at " + p.Addr.String()
	}
	l.finishHandover(g, done, func(*group, string) bool { return true }) // what keepalived serves cannot be compared
}
