package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

const lookAgain = "'tandem status' again in a moment"

// need is what must happen before a reboot. Later ones weigh more.
type need int

const (
	needsNothing  need = iota
	needsHandover      // to another balancer
	needsDrain         // of the connections that it has kept since a takeover
	needsGiving        // to keepalived
	needsTaking        // from keepalived
	needsRemedy
)

// ruling is the answer for a reboot as far as one group is concerned.
type ruling struct {
	need  need
	why   string
	first string // what to do, before the move if there is one
	move  move
}

func yes(why string, args ...any) ruling { return ruling{why: fmt.Sprintf(why, args...)} }

func no(first, why string, args ...any) ruling {
	return ruling{need: needsRemedy, why: fmt.Sprintf(why, args...), first: first}
}

func refusal(first, why string, args ...any) status.Reboot {
	return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf(why, args...), First: first}
}

// Reboot says whether the host of a balancer can be rebooted now. Each VIP group is judged, and the worst answers count.
func Reboot(c status.Cluster, v status.NodeView) status.Reboot {
	var worst []ruling
	for _, group := range groupsOf(c) {
		switch r := rebootIn(c, group, v); {
		case worst == nil || r.need > worst[0].need:
			worst = []ruling{r}
		case r.need == worst[0].need:
			worst = append(worst, r)
		}
	}
	if worst == nil {
		worst = []ruling{no(lookAgain, "No balancer has reported its VIPs yet.")}
	}
	return withApps(withFile(sumUp(c, v, worst), v), c, v)
}

// sumUp makes one answer of rulings with the same need. Its advice moves all their groups.
func sumUp(c status.Cluster, v status.NodeView, all []ruling) status.Reboot {
	r := status.Reboot{Safe: status.RebootNo, Why: all[0].why}
	var moves []move
	for _, o := range all {
		moves, r.First = append(moves, o.move), cmp.Or(r.First, o.first)
	}
	switch all[0].need {
	case needsNothing:
		r.Safe = status.RebootYes
	case needsHandover:
		if r.First != "" {
			r.First += "; after that: "
		}
		r.Safe, r.Why, r.First = status.RebootHandover, whyByGroup(all), r.First+vacate(c, v, moves)
	case needsDrain:
		r.Safe = status.RebootDrain
	case needsGiving:
		r.First = handovers(c, moves...) + ", which fails unless keepalived takes the VIP"
	case needsTaking:
		r.First = takeFromPartner(c, moves...)
	case needsRemedy:
	}
	return r
}

// whyByGroup names the groups if their handovers differ, so that the promise for one is not taken for all.
func whyByGroup(all []ruling) string {
	if !slices.ContainsFunc(all, func(o ruling) bool { return o.why != all[0].why }) {
		return all[0].why
	}
	var each []string
	for _, o := range all {
		each = append(each, "Group "+o.move.group+": "+o.why)
	}
	return strings.Join(each, " ")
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
		return refusal("correct that; on "+v.Node+": tandem check "+file.Path, "It would not start again: %s.", strings.TrimSuffix(file.Error, "."))
	case r.Safe == status.RebootNo:
	case file.State != status.FileGood:
		return refusal(lookAgain, "Its configuration on disk has just changed, and is being checked.")
	case len(file.Changed) > 0:
		r.Why += " It would start with changes that are not in effect yet: " + strings.Join(file.Changed, ", ") + "."
		if t, fails := failingTemplate(v); fails {
			r.Why += " Its template for " + t.Target + " fails, so correct that first."
		}
	}
	return r
}

// withApps refuses a reboot that would take the last backends of a pool along, or its present server.
func withApps(r status.Reboot, c status.Cluster, v status.NodeView) status.Reboot {
	if r.Safe == status.RebootNo || !v.Addr.IsValid() || v.Addr.Addr().IsLoopback() {
		return r
	}
	elsewhere := func(b status.Backend) bool {
		return b.ServiceState() == status.BackendUp && b.Addr.Addr() != v.Addr.Addr()
	}
	for _, o := range c.Nodes {
		if o.Node == v.Node || !o.Fresh() {
			continue
		}
		for _, p := range o.Status.Pools {
			if p.Up() > 0 && p.MoreUp == 0 && !slices.ContainsFunc(p.Backends, elsewhere) {
				r = refusal("bring up a backend of that pool on another host", "Every backend of pool %s that is up runs on this host. Tandem alone can be restarted there.", p.Name)
				r.AppsOnly = true
				return r
			}
			if slices.ContainsFunc(p.Backends, func(b status.Backend) bool { return b.ID == p.Present && b.State == status.BackendUp && !elsewhere(b) }) {
				writer := phrase.ForShell(status.NamesIn(p).Path(p.Name, p.Present))
				r = refusal("tandem drain "+writer+", which ends its sessions; after the reboot: tandem ready "+writer,
					"The present server of pool %s runs on this host, and gets all its sessions. Tandem alone can be restarted there.", p.Name)
				r.AppsOnly = true
				return r
			}
		}
	}
	return r
}

// rebootIn says whether the balancer can be rebooted as far as one group is concerned.
func rebootIn(c status.Cluster, group string, v status.NodeView) ruling {
	g, others := v.Group(group), othersIn(c, group, v.Node)
	active := slices.DeleteFunc(activeIn(c, group), func(node string) bool { return node == v.Node })
	advertised, byAdvert := c.AdvertisedActive(group)
	askThere := "ask on " + v.Node + " itself: tandem status"
	switch foreign := foreignOwner(c, group); {
	case g != nil && v.Fresh() && slices.ContainsFunc(g.Peers, func(p status.Peer) bool { return p.Split }):
		return no("repair the network between the balancers", "The network of the VIP has split, and %s may be the only balancer that clients reach.", v.Node)
	case len(c.Nodes) == 1 && len(others) > 0 && hasOtherGossipKey(c, group, others[0]):
		o := outsideGossip(c, group, others[0])
		return no(o.do, "%s, so it is unknown whether it could take over.", o.why)
	case len(c.Nodes) == 1 && len(others) > 0:
		return no("open the gossip port (7946, TCP and UDP) between the balancers; 'tandem doctor' shows what is closed",
			"%s sends adverts, but gossip does not reach it, so it is unknown whether it could take over.", others[0])
	case len(active) > 0:
		return rebootBeside(c, group, v, active[0])
	case vrrpMaster(c, group) != nil && (!answers(c, group, v) || vrrpMaster(c, group).Addr == v.Addr.Addr()):
		return rebootPartner(c, group, v)
	case vrrpMaster(c, group) != nil:
		return yes("%s has the VIP. Whether its proxy serves is not known here.", PartnerName(c, vrrpMaster(c, group)))
	case len(others) == 0 && g != nil && len(g.VRRP) > 0 && c.StateOf(v, *g) == status.GroupActive:
		return ruling{need: needsGiving, why: "It is active, and cannot see whether keepalived could take over.", move: move{group, status.VRRPTarget}}
	case foreign != "" && !byAdvert:
		return no("'tandem doctor' helps to find that host", "Another host (%s) has the VIP, and %s may be needed when that one gives it up.", foreign, v.Node)
	case len(others) == 0:
		return no("start a second balancer", "There is no other balancer: during the reboot its VIPs do not answer.")
	case byAdvert:
		return no(askThere, "%v; %s has no status from it, and does not know who could take over.", advertised, c.Node)
	case g == nil || !answers(c, group, v):
		return no(askThere, "%s does not answer, and no other balancer is known to be active.", v.Node)
	case c.StateOf(v, *g) != status.GroupActive:
		return no("tandem why", "No balancer is active: %s is in state %s.", v.Node, g.State)
	}
	drainer := slices.IndexFunc(others, func(node string) bool {
		o, _ := c.Find(node)
		return answers(c, group, o) && draining(c, group, node)
	})
	if drainer >= 0 { // a handover to a third balancer would be refused
		others = others[drainer : drainer+1]
	}
	var obstacles []obstacle
	for _, node := range others {
		o := successorObstacle(c, group, v, node)
		if o.why == "" {
			return rebootActive(c, v, *g, node)
		}
		obstacles = append(obstacles, o)
	}
	if len(v.Status.Config.Gaps) > 0 {
		return no(sameFiles(c), "It is active, and no other balancer would serve all its clients: %s.", clauses(obstacles))
	}
	if obstacles[0].intended {
		return no(obstacles[0].do, "It is active, and its successor might not admit the same clients: %s.", clauses(obstacles))
	}
	if obstacles[0].do == awaitDrain {
		return no(awaitDrain, "It is active, and %s, whose packets pass through this balancer.", obstacles[0].why)
	}
	return no(obstacles[0].do, "It is active, and no other balancer could take over: %s.", clauses(obstacles))
}

// rebootPartner judges a host on which the keepalived that has a group may run.
func rebootPartner(c status.Cluster, group string, v status.NodeView) ruling {
	why := fmt.Sprintf("%s has the VIP, and may run on that host.", PartnerName(c, vrrpMaster(c, group)))
	if to := partnersSuccessor(c, group, v.Node); to != "" {
		return ruling{need: needsTaking, why: why, move: move{group, to}}
	}
	return no("bring a balancer on another host into service", "%s No other balancer could take it.", why)
}

const awaitDrain = "wait until 'tandem status' says backup"

// drainsWithoutEnd reports whether it is no use to wait for a balancer's drain. That balancer can have the VIP back.
func drainsWithoutEnd(v status.NodeView, group string) bool {
	g := v.Group(group)
	return g != nil && g.OpenDrain
}

// successorObstacle says why a balancer is not sure to serve all clients of another one whose host is rebooted. That asks
// for more than a takeover after a failure, where most service beats none.
func successorObstacle(c status.Cluster, group string, from status.NodeView, node string) obstacle {
	if o := cmp.Or(obstacleWithout(c, group, node, from.Node), lacks(c, group, from, node)); o.why != "" {
		return o
	}
	switch to, _ := c.Find(node); {
	case !answers(c, group, to):
		return obstacle{why: node + " has sent no status lately", do: lookAgain}
	case draining(c, group, node) && !drainsWithoutEnd(to, group):
		return obstacle{why: node + " is still finishing its connections", do: awaitDrain}
	}
	return obstacle{}
}

// rebootActive judges the active balancer, from which another one can take over.
func rebootActive(c status.Cluster, v status.NodeView, g status.Group, to string) ruling {
	r := ruling{need: needsHandover, why: fmt.Sprintf("It is active, and %s can take over%s.", to, lossOf(c, v, g, to)+IfReachable(c, g.Name, to)), move: move{g.Name, to}}
	successor, _ := c.Find(to)
	if slices.Contains(differingFrom(c, v.Status.Config), to) && v.Status.Version == successor.Status.Version { // another version may read the same file differently
		r.why = strings.TrimSuffix(r.why, ".") + ", with another configuration."
		r.first = sameFiles(c)
	}
	return r
}

// lossOf says what a handover to a node would cost.
func lossOf(c status.Cluster, v status.NodeView, g status.Group, to string) string {
	if g.Lossy != "" {
		return ", but not without breaking connections: " + g.Lossy
	}
	for _, t := range Handovers(c, v, g) {
		switch {
		case t.Peer != to:
		case t.Lossless:
			return " without loss" + Exceptions(c, g)
		default:
			return ", but not without breaking connections: " + t.Why
		}
	}
	return "; whether that loses connections has not been tried yet"
}

// Exceptions returns the clauses that must follow each promise of a lossless handover, or "".
func Exceptions(c status.Cluster, g status.Group) string {
	switch {
	case g.NoFrontend:
		return ", except for open connections to the host's own services"
	case len(g.Unforwarded) > 0:
		return " (but not for connections through the proxy to " + strings.Trim(fmt.Sprint(g.Unforwarded), "[]") + ")" + exceptTunnels(c, g.Name)
	}
	return exceptTunnels(c, g.Name)
}

// exceptTunnels counts the active balancer's connections that a draining proxy cannot ask to end, such as the sessions of a database.
func exceptTunnels(c status.Cluster, group string) string {
	var open int64
	for _, node := range activeIn(c, group) {
		if v, _ := c.Find(node); v.Fresh() {
			for _, f := range v.Status.Frontends {
				open += f.Tunnels
			}
		}
	}
	if open == 0 {
		return ""
	}
	return fmt.Sprintf(", except that proxied TCP sessions and WebSockets (%d now) are cut if they outlast proxy.drain_time", open)
}

// foreignOwner returns the MAC of a host that has a group's VIPs but is not a balancer; "" if one of the balancers is
// active, or no balancer knows of such a host.
func foreignOwner(c status.Cluster, group string) (mac string) {
	for _, v := range c.Nodes {
		g := v.Group(group)
		switch {
		case g == nil || !v.Fresh():
		case c.StateOf(v, *g) == status.GroupActive:
			return ""
		default:
			mac = cmp.Or(mac, g.Foreign)
		}
	}
	return mac
}

const unvisitedClause = "holds the VIP, but has served no request since it took over, so check that clients reach it"

// rebootBeside judges a node while another one is active.
func rebootBeside(c status.Cluster, group string, v status.NodeView, active string) ruling {
	const wait = "wait until 'tandem status' says backup; a graceful stop waits as well"
	maint := "tandem maint on, on " + v.Node + ", and wait until it has no connections; a graceful stop waits as well"
	a, _ := c.Find(active)
	g, ag, votes := v.Group(group), a.Group(group), votesOf(c, group, active)
	silent, blocked := g == nil || !v.Fresh(), unreachable(c, group, active)
	unvisited := ag != nil && a.Fresh() && ag.Unvisited
	switch {
	case silent && mayCarry(c, group, v, ag):
		return no("ask on "+v.Node+" itself: tandem status", "%s is active, but %s has sent no status lately, and may still have connections.", active, v.Node)
	case ag != nil && a.Fresh() && ag.CannotServe != "":
		return no(askDoctor(active), "%s is active, but cannot serve: %s.", active, ag.CannotServe)
	case votes != nil && !KeepsMajority(votes, v.Node):
		return no(restoreVoters(c, votes), "Without the vote of %s, %s would have no majority and would give the VIP up.", v.Node, active)
	case silent && unvisited:
		return yes("It does not answer, and %s "+unvisitedClause+".", active)
	case silent:
		return yes("It does not answer, and %s serves without it.", active)
	case g.Strays:
		return no(leadNetwork(c, group, v.Node), "%s is active, but the network has not followed, and clients still come to %s.", active, v.Node)
	case slices.ContainsFunc(g.Peers, func(p status.Peer) bool { return p.Node == active && p.FailedHandover != "" }):
		return no(mendHandover(c, group, v.Node, active), "%s is active, but the handover to it has failed.", active)
	case blocked.why != "" && !blocked.intended && unreachable(c, group, v.Node).why == "":
		return no(blocked.do, "%s is active, but does not get all clients: %s.", active, blocked.why)
	case a.Fresh() && uncheckedWriter(a.Status) != "":
		writer := uncheckedWriter(a.Status)
		return no("tandem why "+phrase.ForShell(writer), "%s is active, but cannot check the present server %s. Alone, it would end that server's sessions.", active, writer)
	case g.State == status.GroupDraining && g.Left == 0:
		return no(wait, "%s is active, but %s has not finished the handover yet.", active, v.Node)
	case g.OpenDrain:
		const why = "%s is active, and %s keeps %s from before the takeover. A drain cuts those that outlast proxy.drain_time."
		return ruling{need: needsDrain, first: maint, why: fmt.Sprintf(why, active, v.Node, plural.Count(g.Left, "connection"))}
	case g.State == status.GroupDraining:
		return no(wait, "%s is active, but %s still has %s from before the handover.", active, v.Node, plural.Count(g.Left, "connection"))
	case g.State == status.GroupActive:
		return no("look again in a moment; if both stay active: tandem why", "It and %s are both active, or %[1]s has just taken over.", active)
	case g.Spread != nil && len(g.Spread.Carriers) > 0 && g.Spread.Carriers[0].Connections > 0:
		return no(maint, "%s is active, but %s carries %s itself.", active, v.Node, plural.Count(g.Spread.Carriers[0].Connections, "connection"))
	case g.Routed():
		return no(maint, "%s is active, but routers send clients to %s, too.", active, v.Node)
	}
	meanwhile := "During the reboot there is no spare balancer."
	for _, node := range othersIn(c, group, active) {
		if node != v.Node && obstacleOf(c, group, node).why == "" && (votes == nil || KeepsMajority(withoutVoter(votes, v.Node), active)) {
			meanwhile = "During the reboot " + node + " is the spare."
			break
		}
	}
	if r := reachOf(c, group, active); r.Closed > 0 && r.Open == 0 {
		return yes("%s holds the VIP without it, though all its ports are closed to the probes. %s", active, meanwhile)
	}
	if unvisited {
		return yes("%s "+unvisitedClause+". %s", active, meanwhile)
	}
	return yes("%s serves all clients without it. %s", active, meanwhile)
}

// withoutVoter returns the votes as they would be while one voter is silent.
func withoutVoter(votes *status.Votes, name string) *status.Votes {
	return &status.Votes{Majority: votes.Majority, Voters: slices.DeleteFunc(slices.Clone(votes.Voters), func(v status.Voter) bool { return v.Name == name })}
}

// mayCarry reports whether there are signs that a balancer without a recent report has clients. active is the group as
// the active balancer reports it, or nil.
func mayCarry(c status.Cluster, group string, v status.NodeView, active *status.Group) bool {
	if advert, fresh := c.Advert(group, v.Node); fresh && (advert.State == status.GroupDraining || v.Group(group).Routed()) {
		return true
	}
	return active != nil && active.Spread != nil && slices.ContainsFunc(active.Spread.Carriers, func(o status.Carrier) bool {
		return o.Node == v.Node && (o.Percent > 0 || o.Connections > 0)
	})
}
