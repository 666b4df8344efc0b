package control

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// rebootOf says whether a balancer can be rebooted now. Each VIP group is judged, and the worst answer counts.
func rebootOf(c status.Cluster, v status.NodeView) status.Reboot {
	others := slices.DeleteFunc(slices.Clone(c.Nodes), func(o status.NodeView) bool { return o.Node == v.Node })
	if peer := advertisingPeer(v); len(others) == 0 && peer != "" {
		return status.Reboot{
			Safe: status.RebootNo, Why: fmt.Sprintf("%s sends adverts, but gossip does not reach it, so it is unknown whether it could take over.", peer),
			First: "open the gossip port (7946, TCP and UDP) between the balancers; 'tandem doctor' shows what is closed",
		}
	}
	var all []status.Reboot
	for _, name := range groupsOf(c) {
		all = append(all, rebootIn(c, name, v, others))
	}
	worst := status.Reboot{Safe: status.RebootNo, Why: "No balancer has reported its VIPs yet.", First: "'tandem status' again in a moment"}
	for i, r := range all {
		if rank := slices.Index(rebootOrder, r.Safe); i == 0 || rank > slices.Index(rebootOrder, worst.Safe) {
			worst = r
		}
	}
	return withFile(worst, v)
}

// withFile adds to the answer for a reboot whether the balancer would start again.
func withFile(r status.Reboot, v status.NodeView) status.Reboot {
	if !v.Fresh() {
		return r
	}
	switch file := v.Status.Config.File; {
	case file == nil:
		if v.Status.Config.Digest == "" && r.Safe != status.RebootNo {
			r.Why += " Its version does not tell whether it would start with its file."
		}
	case file.State == status.FileBroken:
		return status.Reboot{
			Safe: status.RebootNo, Why: fmt.Sprintf("It would not start again: %s.", strings.TrimSuffix(file.Error, ".")),
			First: "correct that; on " + v.Node + ": tandem check " + file.Path,
		}
	case r.Safe == status.RebootNo:
	case file.State != status.FileGood:
		return status.Reboot{Safe: status.RebootNo, Why: "Its configuration on disk has just changed, and is being checked.", First: "'tandem status' again in a moment"}
	case len(file.Changed) > 0:
		r.Why += " It would start with changes that are not in effect yet: " + strings.Join(file.Changed, ", ") + "."
	}
	return r
}

// advertisingPeer names a balancer whose adverts a node hears; "" if there is none.
func advertisingPeer(v status.NodeView) string {
	if v.Status == nil {
		return ""
	}
	for _, g := range v.Status.Groups {
		for _, p := range g.Peers {
			if p.HeardAgo+v.Status.KeeperAge <= status.StaleAfter {
				return p.Node
			}
		}
	}
	return ""
}

var rebootOrder = []string{status.RebootYes, status.RebootHandover, status.RebootNo}

// groupsOf returns the names of all VIP groups that any balancer reported.
func groupsOf(c status.Cluster) (names []string) {
	for _, v := range c.Nodes {
		if v.Status == nil {
			continue
		}
		for _, g := range v.Status.Groups {
			if !slices.Contains(names, g.Name) {
				names = append(names, g.Name)
			}
		}
	}
	return names
}

// rebootIn says whether the balancer can be rebooted as far as one group is concerned.
func rebootIn(c status.Cluster, name string, v status.NodeView, others []status.NodeView) status.Reboot {
	g := v.Group(name)
	var active, spare []status.NodeView
	for _, o := range others {
		switch og := o.Group(name); {
		case og == nil || !o.Fresh():
		case c.StateOf(o, *og) == "active":
			active = append(active, o)
		case cannotTake(v, o, og) == "":
			spare = append(spare, o)
		}
	}
	advertised, byAdvert := c.AdvertisedActive(name)
	foreign := foreignOwner(c, name)
	switch {
	case len(active) > 0:
		return rebootBeside(c, name, v, active[0].Node, spare)
	case foreign != "" && !byAdvert:
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("Another host (%s) has the VIP, and %s may be needed when that one gives it up.", foreign, v.Node), First: "'tandem doctor' helps to find that host"}
	case len(others) == 0:
		return status.Reboot{Safe: status.RebootNo, Why: "There is no other balancer: during the reboot its VIPs do not answer.", First: "start a second balancer"}
	case byAdvert && advertised.Active == v.Node:
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("%v; %s has no status from it, and does not know who could take over.", advertised, c.Node), First: "ask on " + v.Node + " itself: tandem status"}
	case byAdvert:
		return rebootBeside(c, name, v, advertised.Active, spare)
	case g == nil || !v.Fresh():
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("%s does not answer, and no other balancer is known to be active.", v.Node), First: "ask on " + v.Node + " itself: tandem status"}
	case c.StateOf(v, *g) != "active":
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("No balancer is active: %s is %s.", v.Node, g.State), First: "tandem why"}
	case len(spare) == 0:
		var why []string
		for _, o := range others {
			why = append(why, cannotTake(v, o, o.Group(name)))
		}
		if len(v.Status.Config.Gaps) > 0 {
			return status.Reboot{Safe: status.RebootNo, Why: "It is active, and no other balancer would serve all its clients: " + strings.Join(why, "; ") + ".", First: "give all balancers the same configuration"}
		}
		return status.Reboot{Safe: status.RebootNo, Why: "It is active, and no other balancer could take over: " + strings.Join(why, "; ") + ".", First: "bring the other balancer back, or see why it cannot: tandem status, tandem why --node " + others[0].Node}
	}
	to := spare[0].Node
	r := status.Reboot{Safe: status.RebootHandover, Why: fmt.Sprintf("It is active, and %s can take over%s.", to, lossOf(*g, to)), First: "tandem handover"}
	if slices.Contains(v.Status.Config.Others, to) && v.Status.Version == spare[0].Status.Version { // another version may read the same file differently
		r.Why = strings.TrimSuffix(r.Why, ".") + ", with another configuration."
		r.First = "put the same file on both, tandem reload on each, then tandem handover"
	}
	return r
}

// foreignOwner returns the MAC of a host that has a group's VIPs but is not a balancer; "" if one of the balancers is
// active, or no balancer knows of such a host.
func foreignOwner(c status.Cluster, name string) (mac string) {
	for _, v := range c.Nodes {
		g := v.Group(name)
		switch {
		case g == nil || !v.Fresh():
		case c.StateOf(v, *g) == "active":
			return ""
		default:
			mac = cmp.Or(mac, g.Foreign)
		}
	}
	return mac
}

// rebootBeside judges a node while another one is active.
func rebootBeside(c status.Cluster, name string, v status.NodeView, active string, spare []status.NodeView) status.Reboot {
	no := func(first, why string, args ...any) status.Reboot {
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf(why, args...), First: first}
	}
	until := fmt.Sprintf("until it is back no balancer can take over from %s", active)
	if len(spare) > 0 {
		until = spare[0].Node + " can still take over"
	}
	const (
		wait  = "wait until 'tandem status' says backup; a graceful stop waits as well"
		maint = "tandem maint on, and wait until it has no connections; a graceful stop waits as well"
	)
	a, _ := c.Find(active)
	g, ag := v.Group(name), a.Group(name)
	silent := g == nil || !v.Fresh()
	switch {
	case silent && mayCarry(c, name, v, ag):
		return no("ask on "+v.Node+" itself: tandem status", "%s is active, but %s has sent no status lately, and may still have connections.", active, v.Node)
	case ag != nil && a.Fresh() && ag.CannotServe != "":
		return no("tandem doctor, on "+active, "%s is active, but cannot serve: %s.", active, ag.CannotServe)
	case silent:
		return status.Reboot{Safe: status.RebootYes, Why: fmt.Sprintf("It does not answer, and %s is active without it; %s.", active, until)}
	case g.State == "draining" && g.Left == 0:
		return no(wait, "%s is active, but %s has not finished the handover yet.", active, v.Node)
	case g.State == "draining":
		return no(wait, "%s is active, but %s still has %s from before the handover.", active, v.Node, plural.Count(g.Left, "connection"))
	case g.State == "active":
		return no("look again in a moment; if both stay active: tandem why", "It and %s are both active, or %[1]s has just taken over.", active)
	case g.Spread != nil && len(g.Spread.Carriers) > 0 && g.Spread.Carriers[0].Connections > 0:
		return no(maint, "%s is active, but %s carries %s itself.", active, v.Node, plural.Count(g.Spread.Carriers[0].Connections, "connection"))
	case routed(g):
		return no(maint, "%s is active, but routers send clients to %s, too.", active, v.Node)
	}
	return status.Reboot{Safe: status.RebootYes, Why: fmt.Sprintf("It is %s, and %s is active; %s.", g.State, active, until)}
}

// routed reports whether a balancer that is not active attracts clients by BGP.
func routed(g *status.Group) bool {
	return g != nil && g.Routes != nil && g.Routes.All && g.Routes.State == "announced"
}

// mayCarry reports whether there are signs that a balancer without a recent report has clients. active is the group as
// the active balancer reports it, or nil.
func mayCarry(c status.Cluster, name string, v status.NodeView, active *status.Group) bool {
	if advert, fresh := c.Advert(name, v.Node); fresh && (advert.State == "draining" || routed(v.Group(name))) {
		return true
	}
	return active != nil && active.Spread != nil && slices.ContainsFunc(active.Spread.Carriers, func(o status.Carrier) bool {
		return o.Node == v.Node && (o.Percent > 0 || o.Connections > 0)
	})
}

// cannotTake says why the node o could not take a group over from v; "" if it could.
func cannotTake(v, o status.NodeView, g *status.Group) string {
	switch {
	case g == nil || !o.Fresh():
		return o.Node + " does not answer"
	case !o.Status.Maint.IsZero():
		return o.Node + " is in maintenance"
	case g.State != "backup":
		return fmt.Sprintf("%s is in state %s (%s)", o.Node, g.State, g.Reason)
	case g.Unfit() != "":
		return o.Node + " cannot serve: " + g.Unfit()
	case v.Status == nil:
		return ""
	}
	if gap, lacks := v.Status.Config.GapOf(o.Node, g.Name); lacks {
		return gap.String()
	}
	for _, p := range v.Status.Pools {
		if upIn(*v.Status, p.Name) > 0 && upIn(*o.Status, p.Name) == 0 {
			return fmt.Sprintf("%s sees no backend of pool %s up", o.Node, p.Name)
		}
	}
	return ""
}

func upIn(s status.Status, pool string) (n int) {
	for _, p := range s.Pools {
		if p.Name == pool {
			n += countUp(p) + p.MoreUp
		}
	}
	return n
}

func countUp(p status.Pool) (n int) {
	for _, b := range p.Backends {
		if b.State == "up" {
			n++
		}
	}
	return n
}

// lossOf says what a handover to a node would cost.
func lossOf(g status.Group, to string) string {
	if g.Lossy != "" {
		return ", but not without breaking connections: " + g.Lossy
	}
	for _, t := range g.CurrentSelfTests() {
		switch {
		case t.Peer != to:
		case t.Lossless:
			return " without loss"
		default:
			return ", but not without breaking connections: " + t.Why
		}
	}
	return "; whether that loses connections has not been tried yet"
}
