package keeper

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/harm"
	"github.com/tandem-lb/tandem/internal/ipc"
	"github.com/tandem-lb/tandem/internal/keeper/peers"
	"github.com/tandem-lb/tandem/vip"
)

// orders are handovers that operators wait for, by the number of the order. Maintenance also begins with one.
type orders map[uint64]*order

// order is what an operator waits for.
type order struct {
	waits  int // groups that are not done yet
	did    string
	failed string
	end    func(did, failed string) *ipc.Outcome // for maintenance; nil: the order is only a handover
}

// done records the result of a handover for one group. After the last group it returns the answer.
func (os orders) done(group string, a election.HandedOver) *ipc.Outcome {
	o := os[a.ID]
	if o == nil {
		return nil
	}
	o.waits--
	switch {
	case a.Err != "":
		o.failed = join(o.failed, group+": "+a.Err)
	case a.Lossy:
		o.did = join(o.did, group+": "+a.To+" is active; connections were not kept")
	default:
		o.did = join(o.did, group+": "+a.To+" is active, no connection was lost")
	}
	if o.waits > 0 {
		return nil
	}
	delete(os, a.ID)
	if o.end != nil {
		return o.end(o.did, o.failed)
	}
	out := &ipc.Outcome{ID: a.ID, Message: o.did, Error: o.failed}
	if o.failed != "" {
		out.Remedy = "'tandem status' shows who is there and fit"
	}
	return out
}

// retiring says whether there is a handover because this node goes into maintenance.
func (os orders) retiring() bool {
	for _, o := range os {
		if o.end != nil {
			return true
		}
	}
	return false
}

func join(a, b string) string {
	if a == "" {
		return b
	}
	return a + "; " + b
}

// handOver carries out an operator's order. It passes the order on to each named group, and answers when all are done.
func (l *loop) handOver(m *ipc.HandOver) {
	var groups []*group
	for _, g := range l.groups {
		if m.Group == "" || m.Group == g.name {
			groups = append(groups, g)
		}
	}
	if len(groups) == 0 {
		l.control.send(&ipc.Outcome{ID: m.ID, Error: "there is no VIP group " + m.Group, Remedy: "'tandem status' names them"})
		return
	}
	l.orders[m.ID] = &order{waits: len(groups)}
	for _, g := range groups {
		l.step(g, election.Handover{ID: m.ID, To: m.To})
	}
}

// inMaintenance is the reason that operators see on other nodes.
const inMaintenance = "it is in maintenance"

// maintain puts this node into maintenance, or ends that. First it hands over its VIPs; if that fails, nothing
// changes. In maintenance it never takes a VIP, whatever happens to the other nodes. Its remaining connections go on.
func (l *loop) maintain(m *ipc.Maintain) {
	l.changed = true
	switch {
	case m.On == !l.maintSince.IsZero():
		l.control.send(&ipc.Outcome{ID: m.ID, Message: map[bool]string{
			true: l.node.name + " is in maintenance already", false: l.node.name + " is not in maintenance",
		}[m.On]})
	case m.On:
		l.beginMaintenance(m.ID)
	default:
		l.maintSince = time.Time{}
		l.log.Info("maintenance has ended")
		l.control.send(&ipc.Outcome{ID: m.ID, Message: l.node.name + " is in service again; VIPs move to it when they are handed over, or their node fails"})
	}
}

func (l *loop) beginMaintenance(id uint64) {
	o := &order{end: func(did, failed string) *ipc.Outcome {
		if failed != "" {
			return &ipc.Outcome{ID: id, Message: did, Error: failed + "; " + l.node.name + " is not in maintenance", Remedy: "'tandem status' shows who is there and fit to take over"}
		}
		l.maintSince, l.changed = time.Now(), true
		l.log.Info("maintenance begins: this node is no candidate until 'tandem maint off'")
		return &ipc.Outcome{ID: id, Message: join(did, l.node.name+" is in maintenance until 'tandem maint off' or a restart")}
	}}
	var active []*group
	for _, g := range l.groups {
		if g.machine.State() == election.Active {
			active = append(active, g)
		}
	}
	o.waits = len(active)
	if o.waits == 0 {
		l.control.send(o.end("", ""))
		return
	}
	l.orders[id] = o
	for _, g := range active {
		l.step(g, election.Handover{ID: id})
	}
}

// The machines decide on a planned move of VIPs (election/handover.go). This file carries it out with the state
// channel, the forward table, the claimer and the proxies.

// actHandover starts an action that belongs to a handover. It returns false for other actions.
func (l *loop) actHandover(g *group, a election.Action) bool {
	switch a := a.(type) {
	case election.Tell:
		g.log.Debug("handover: says", "peer", a.Node, "message", a.Message.Kind.String(), "text", a.Message.Text)
		l.peers.Tell(peers.Key{Node: a.Node, Boot: a.Boot}, peers.Talk{Group: g.name, Message: &a.Message})
	case election.Prepare:
		g.standby.prepare(a)
	case election.Forget:
		g.standby.forget()
	case election.Drain:
		g.enqueue(func(ctx context.Context) event {
			if err := g.claimer.Drain(ctx, a.For); err != nil && !errors.Is(err, vip.ErrNotClaimed) {
				g.log.Error("draining", "err", err)
			}
			return nil
		}, "drain")
	case election.DrainProxy:
		if g.spread.staysBehind() {
			return true
		}
		g.draining = true
		l.orderProxies(time.Now())
	case election.ResumeProxy:
		g.log.Info("the drain has ended", "connections_left", l.proxies.left().Total)
		g.draining = false
		l.orderProxies(time.Now())
	case election.HandedOver:
		if out := l.orders.done(g.name, a); out != nil {
			l.control.send(out)
		}
	default:
		return false
	}
	return true
}

// orderProxies tells the proxies to end their connections while a group drains. If another group is active here, its
// connections go on, though the same proxies serve them.
func (l *loop) orderProxies(now time.Time) {
	var vips []netip.Addr
	for _, g := range l.groups {
		if g.draining || g.spread.leaves() {
			vips = append(vips, g.clients.vips...)
		}
	}
	drains, ordered := len(vips) > 0, !l.proxies.drainAt.IsZero()
	if !l.any(election.Active) {
		vips = nil // all connections end
	}
	switch {
	case drains && !(ordered && slices.Equal(vips, l.proxies.drainVIPs)):
		l.proxies.drain(now, drainDelay, vips...)
	case !drains && ordered:
		l.proxies.resume()
	}
}

// lookAtDrain tells the draining groups how many connections are left.
func (l *loop) lookAtDrain() {
	if l.proxies.drainAt.IsZero() || !l.proxies.now.clients.Draining {
		return
	}
	for _, g := range l.groups {
		if g.draining {
			l.step(g, election.Connections{Left: int(l.proxies.left().Total)})
		}
	}
}

// lookAtLossless checks the parts of a group that forward connections. It tells the machine when a handover starts or
// stops losing connections.
func (l *loop) lookAtLossless(g *group) {
	now := time.Now()
	g.standby.look(now)
	if g.spread.look(now) {
		l.orderProxies(now)
	}
	g.spread.tell(now)
	g.layer4.look(now)
	why := g.lossy()
	if g.toldLossy != nil && *g.toldLossy == why {
		return
	}
	g.toldLossy = &why
	l.changed = true
	l.step(g, election.Lossless{OK: why == "", Reason: why})
}

// lossy says why a handover would break connections; "" if it would not.
func (g *group) lossy() string {
	st := g.claimer.Status()
	switch {
	case g.moved:
		return "a program moves the VIPs"
	case st.IPv4.Mode == vip.ModeLease || st.IPv6.Mode == vip.ModeLease:
		return "the kernel answers for the VIPs and cannot be muted"
	case st.IPv4.Mode == vip.ModeNone && st.IPv6.Mode == vip.ModeNone:
		return "it is not known yet who answers for the VIPs"
	}
	return ""
}

// harmDelay is the time between answering a rehearsal's order and carrying it out, so that the answer can leave this
// host.
const harmDelay = 300 * time.Millisecond

// peerFresh is how recently another balancer must have been heard to count as able to take over in a rehearsal.
const peerFresh = time.Second

// harmed is an event: the outcome of such an order.
type harmed struct{ outcome *ipc.Outcome }

// rehearsals disturb this host on purpose.
type rehearsals struct {
	*node
	proxies *proxies
	control *control
	harms   harm.Desk
}

// order carries out a rehearsal's order. This node refuses faults that would cause an outage. needed is a group that no
// other balancer could take over; "" if there is none.
func (r *rehearsals) order(m *ipc.Harm, needed string) {
	var (
		did   string
		do    func() error
		later bool // wait until the answer has left this node
	)
	switch m.What {
	case ipc.HarmEnd:
		did, do = "nothing is disturbed any more", r.harms.End
	case ipc.HarmBackend:
		did = fmt.Sprintf("%s is out of its reach for %v at most", m.Backend, m.For)
		do = func() error {
			return r.harms.Block(netip.AddrPortFrom(m.Backend.Addr().Unmap(), m.Backend.Port()), m.For)
		}
	case ipc.HarmProxy:
		pid := int(r.proxies.now.child.PID.Load())
		did, later = "its proxy is killed", true
		do = func() error {
			if !killProxy(pid) {
				return errors.New("it has no proxy")
			}
			return nil
		}
	case ipc.HarmKeeper:
		did, later, do = fmt.Sprintf("its keeper is frozen for %v", m.For), true, func() error { return harm.Freeze(m.For) }
	case ipc.HarmPower:
		did, later, do = fmt.Sprintf("its links are cut for %v", m.For), true, func() error { return r.harms.CutLinks(m.For) }
	default:
		r.control.send(&ipc.Outcome{ID: m.ID, Error: fmt.Sprintf("a rehearsal cannot do %q here", m.What), Remedy: "are all balancers of one version?"})
		return
	}
	if m.What == ipc.HarmProxy && r.proxies.start.Empty() {
		r.control.send(&ipc.Outcome{ID: m.ID, Error: r.name + " has no proxy, since its configuration has no frontend"})
		return
	}
	if m.What == ipc.HarmKeeper && os.Getpid() == 1 {
		r.control.send(&ipc.Outcome{ID: m.ID, Error: r.name + ": its keeper is process 1 of a container, which cannot be frozen"})
		return
	}
	if later && needed != "" {
		r.control.send(&ipc.Outcome{
			ID: m.ID, Error: fmt.Sprintf("no other balancer could take over group %s from %s", needed, r.name),
			Remedy: "'tandem status' shows who is there and fit",
		})
		return
	}
	r.log.Warn("a rehearsal", "what", did)
	done := &ipc.Outcome{ID: m.ID, Message: r.name + ": " + did}
	if later {
		r.control.send(done)
		time.AfterFunc(harmDelay, func() {
			if err := do(); err != nil {
				r.log.Error("a disturbance of the rehearsal failed", "what", did, "err", err)
			}
		})
		return
	}
	r.beside(func(context.Context) {
		if err := do(); err != nil {
			done = &ipc.Outcome{ID: m.ID, Error: r.name + ": " + err.Error()}
		}
		r.emit(harmed{done})
	})
}

// withoutSpare returns a group that no other balancer could take over, judged by the adverts; "" if there is none.
func (l *loop) withoutSpare(now time.Time) string {
	for _, g := range l.groups {
		spare := false
		for _, p := range g.machine.Status().Peers {
			spare = spare || p.Fitness > 0 && now.Sub(p.Heard) < peerFresh && (p.State == election.Backup || p.State == election.Draining || p.State == election.Active)
		}
		if !spare {
			return g.name
		}
	}
	return ""
}
