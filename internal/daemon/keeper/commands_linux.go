package keeper

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// A handover is answered when clients have arrived. The drain has only begun then, and may still cut connections.
const drainLimit = "proxied requests, TCP sessions and WebSockets will be cut if they outlast proxy.drain_time"

// commands are handovers that operators wait for, by the number of the order. Maintenance also begins with one.
type commands map[uint64]*command

// command is what an operator waits for.
type command struct {
	pendingGroups int // groups that are not done yet
	result        string
	unmoved       string // of the groups that were at the target already
	failed        string
	forced        bool
	kept          bool                                  // the connections of some group are known to go on
	amongOthers   bool                                  // there are several groups, so even the unnamed one must be named
	remedy        string                                // for failed; "": the usual one
	end           func(did, failed string) *ipc.Outcome // nil: the order is only a handover

	purpose       purpose
	remark        string // about the arrival of clients
	clientsFailed bool   // the VIPs have moved, and clients have not arrived
}

// purpose says why a command moves the VIPs.
type purpose uint8

const (
	_ purpose = iota // for its own sake
	forMaintenance
	forRestart
)

// prefix returns what comes before the result of a group.
func (o *command) prefix(g *group) string {
	if g.name == status.DefaultGroup && !o.amongOthers {
		return ""
	}
	return g.name + ": "
}

// done records the result of a handover for one group. After the last group it returns the answer. compared says
// whether it is known what a peer serves.
func (os commands) done(g *group, a election.HandedOver, compared func(g *group, peer string) bool) *ipc.Outcome {
	o := os[a.ID]
	if o == nil {
		return nil
	}
	o.pendingGroups--
	prefix := o.prefix(g)
	if a.Err != "" {
		o.failed = join(o.failed, prefix+strings.ToValidUTF8(g.explainRefusal(a), ""))
		if a.NeedsForce() {
			o.remedy = "give all balancers the same configuration ('tandem status' names the differences), or move the clients anyway with --force"
			if len(g.unreachablePeers()) > 0 || g.readiness.sent.SharedPort != 0 || g.lacksPeersRoute() || g.reachReport(time.Now()).Of(g.node.name).Drops != nil {
				o.remedy = "mend that as 'tandem status' says, or move the clients anyway with --force"
			}
		}
	} else {
		fate, kept := g.fateOfConnections(a)
		o.kept = o.kept || kept
		o.result = join(o.result, prefix+a.To+" is active"+fate+g.fateOfClients(a, o.forced, compared)+g.fateOfPorts(a.To))
	}
	if o.pendingGroups > 0 {
		return nil
	}
	delete(os, a.ID)
	if o.kept {
		o.result = join(o.result, drainLimit)
	}
	o.result += o.remark
	if o.failed != "" && o.result != "" { // of a failed command, only the error is shown and recorded
		o.failed += "; other groups have moved: " + o.result
	}
	if o.end != nil {
		return o.end(o.result, o.failed)
	}
	out := &ipc.Outcome{ID: a.ID, Message: join(o.unmoved, o.result), Error: o.failed}
	if o.failed != "" {
		out.Remedy = cmp.Or(o.remedy, "'tandem status' shows who is there and fit")
	}
	return out
}

// explainRefusal returns the error of a handover, and adds why its target cannot serve if the election knows only its fitness.
func (g *group) explainRefusal(a election.HandedOver) string {
	r := a.Refusal
	unexplained := r.Kind == election.RefusedNoCandidate || r.Kind == election.RefusedUnfit && r.Detail == ""
	if unexplained && g.whyUnfit(r.Node) != "" {
		return a.Err + ": " + g.whyUnfit(r.Node)
	}
	return a.Err
}

// whyUnfit returns why this balancer or a peer cannot serve, or "".
func (g *group) whyUnfit(node string) string {
	if node == g.node.name {
		return g.readiness.verdict.Reason
	}
	for _, p := range g.machine.Status().Peers {
		if p.Node == node {
			return g.peerReason(p)
		}
	}
	return ""
}

// fateOfConnections says what is known of the connections after a handover. They are known to be kept only if a
// self-test has shown that packets can be forwarded between the two balancers.
func (g *group) fateOfConnections(a election.HandedOver) (fate string, kept bool) {
	other := a.To
	if other == g.node.name {
		other = g.machine.Status().Reason.Node
	}
	switch test := g.selfTester.result(other); {
	case a.Lossy:
		return "; connections were not kept", false
	case g.readiness.noFrontend:
		return fmt.Sprintf("; there is no frontend, so connections to the former active's services end in %v", election.DefaultDrainLinger), false
	case test == nil || !test.Lossless:
		return "; old connections are forwarded, but no self-test has shown that they arrive", false
	}
	if secondary, _ := g.secondaryVIPs(); len(secondary) > 0 && len(g.forwarding.cfg.Ports) > 0 {
		return ", no connection was lost except any through the proxy to " + strings.Trim(fmt.Sprint(secondary), "[]"), true
	}
	return ", no connection was lost", true
}

// fateOfClients says if the new active lacks something that the former one served, or may do so.
func (g *group) fateOfClients(a election.HandedOver, forced bool, compared func(g *group, peer string) bool) string {
	other := a.To
	if other == g.node.name {
		other = g.machine.Status().Reason.Node
	}
	for _, gap := range g.readiness.verdict.Gaps {
		if gap.Peer == a.To {
			return "; but " + gapState(g, gap).String()
		}
	}
	switch {
	case !compared(g, other):
		return "; what the two serve was not compared, since " + other + " does not tell"
	case forced && g.machine.Status().Reason.Node != a.To: // only the former active knows what the new one lacks
		return "; it was forced, so see 'tandem status' for what is not served"
	}
	return ""
}

// fateOfPorts says if clients do not get through the host of the new active, or may not.
func (g *group) fateOfPorts(to string) string {
	switch r := g.reachReport(time.Now()).Of(to); {
	case len(r.Drops) > 0:
		return "; but " + to + " " + r.Dropping()
	case r.WhyUntested != "" || g.reach.awaited:
		return "; whether clients can reach it is not tested"
	}
	return ""
}

// any says whether a handover with this purpose is under way.
func (os commands) any(p purpose) bool {
	for _, o := range os {
		if o.purpose == p {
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

// handOver carries out an operator's order. It passes the order on to each named group that is not at the target yet, and
// answers when all are done.
func (l *loop) handOver(m *ipc.HandOver) {
	o := &command{forced: m.Force, amongOthers: len(l.groups) > 1}
	var groups []*group
	for _, g := range l.groups {
		if m.Group != "" && m.Group != g.name {
			continue
		}
		if holder, there := g.isAt(m.To); there {
			o.unmoved = join(o.unmoved, o.prefix(g)+holder+" is active already")
		} else {
			groups = append(groups, g)
		}
	}
	switch {
	case len(groups) > 0:
		o.pendingGroups, l.commands[m.ID] = len(groups), o
	case o.unmoved != "":
		l.supervisor.Control.Send(&ipc.Outcome{ID: m.ID, Message: o.unmoved})
	default:
		l.supervisor.Control.Send(&ipc.Outcome{ID: m.ID, Error: "there is no VIP group " + m.Group, Remedy: "'tandem status --verbose' names them"})
	}
	for _, g := range groups {
		l.startHandover(g, election.Handover{ID: m.ID, To: m.To, Force: m.Force})
	}
}

// isAt reports whether the target of a handover has the group's VIPs, and if so, what to call it.
func (g *group) isAt(target string) (holder string, there bool) {
	switch {
	case target == "" || g.vrrp.order.pending > 0:
		return "", false
	case g.vrrp.master != "":
		return "keepalived at " + g.vrrp.master, target == status.VRRPTarget
	}
	return target, g.machine.Active() == target
}

// finishHandover records the result of a handover for one group, and answers the operator after the last group.
func (l *loop) finishHandover(g *group, a election.HandedOver, compared func(g *group, peer string) bool) {
	if out := l.commands.done(g, a, compared); out != nil {
		l.supervisor.Control.Send(out)
	}
}

// maintain puts this node into maintenance, or ends that. First it hands over its VIPs; if that fails, nothing
// changes. In maintenance it never takes a VIP, whatever happens to the other nodes. Its remaining connections go on.
func (l *loop) maintain(m *ipc.Maintain) {
	l.changed = true
	switch {
	case m.On == !l.maintSince.IsZero():
		l.supervisor.Control.Send(&ipc.Outcome{ID: m.ID, Message: map[bool]string{
			true: l.node.name + " is in maintenance already", false: l.node.name + " is not in maintenance",
		}[m.On]})
	case m.On:
		l.beginMaintenance(m.ID, m.Force)
	default:
		l.maintSince = time.Time{}
		l.log.Info("maintenance has ended")
		l.supervisor.Control.Send(&ipc.Outcome{ID: m.ID, Message: l.node.name + " is in service again; 'tandem status' shows whether it can take over"})
	}
}

func (l *loop) beginMaintenance(id uint64, force bool) {
	o := &command{purpose: forMaintenance, forced: force, amongOthers: len(l.groups) > 1}
	o.end = func(did, failed string) *ipc.Outcome {
		if failed != "" {
			return &ipc.Outcome{ID: id, Message: did, Error: failed + "; " + l.node.name + " is not in maintenance", Remedy: cmp.Or(o.remedy, "'tandem status' shows who is there and fit to take over")}
		}
		if slices.ContainsFunc(l.groups, func(g *group) bool { return g.machine.Status().OpenDrain }) {
			did = join(did, "the connections that "+l.node.name+" has kept since the takeover will be cut if they outlast proxy.drain_time")
		}
		l.stepAll(election.LimitDrain{})
		l.maintSince, l.changed = time.Now(), true
		l.log.Info("maintenance begins: this node is no candidate until 'tandem maint off'")
		return &ipc.Outcome{ID: id, Message: join(did, l.node.name+" is in maintenance until 'tandem maint off' or a restart")}
	}
	var active []*group
	for _, g := range l.groups {
		if g.machine.State() == election.Active {
			active = append(active, g)
		}
	}
	o.pendingGroups = len(active)
	if o.pendingGroups == 0 {
		l.supervisor.Control.Send(o.end("", ""))
		return
	}
	l.commands[id] = o
	for _, g := range active {
		l.startHandover(g, election.Handover{ID: id, Force: force})
	}
}
