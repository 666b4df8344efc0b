package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// Alone returns the cluster as far as the status of one balancer shows it. The others are known by their adverts.
func Alone(s *status.Status) status.Cluster {
	return status.Cluster{Node: s.Node, At: s.At, Nodes: []status.NodeView{{Node: s.Node, Member: status.MemberAlive, Status: s}}}
}

// obstacle is what keeps a balancer from holding the VIPs of a group. Its zero value means that nothing does.
type obstacle struct {
	why       string // a clause that begins with the name of the balancer
	predicate string // the rest of that clause, if newObstacle has made it
	do        string
	votes     bool // it lacks only votes
	blocked   bool // its host drops the packets of clients
	intended  bool // it drops only some sources, which looks like a policy
	role      bool // it lacks only the role that a track with one_host asks for
}

// leavesSpare reports whether the balancer would take over after a failure. A role moves then, too.
func (o obstacle) leavesSpare() bool { return o.why == "" || o.role }

func newObstacle(node, predicate, do string) obstacle {
	return obstacle{why: node + " " + predicate, predicate: predicate, do: do}
}

// obstacleOf says why a balancer could not take the VIPs of a group now. Without a recent report its adverts count.
func obstacleOf(c status.Cluster, group, node string) obstacle {
	v, known := c.Find(node)
	g := v.Group(group)
	advert, heard := c.Advert(group, node)
	switch {
	case g == nil || !answers(c, group, v):
		if heard && advertisesReadiness(advert) && (!known || v.Member == status.MemberAlive || v.Member == status.MemberSuspect) {
			return obstacle{}
		}
		return absence(c, group, node)
	case g.State == status.GroupActive && c.StateOf(v, *g) != status.GroupActive: // another balancer has claimed the VIPs since this report
		o := absence(c, group, node)
		o.why = node + " was active and " + o.predicate
		return o
	case !v.Status.Maint.IsZero():
		return newObstacle(node, "is in maintenance", "tandem maint off, on "+node)
	case g.State != status.GroupBackup && g.State != status.GroupDraining:
		why := strings.TrimSuffix(cmp.Or(g.Why, g.Reason), ".")
		return obstacle{why: fmt.Sprintf("%s is in state %s (%s)", node, g.State, why), do: "tandem why --node " + node}
	case g.AwaitsRole:
		return awaitsRole(node, g.CannotServe)
	case g.Unfit() != "":
		return cannotServe(c, group, node, g.Unfit(), g.LacksBackends)
	case uncheckedWriter(v.Status) != "":
		writer := uncheckedWriter(v.Status)
		return obstacle{why: fmt.Sprintf("%s cannot check the present server %s, which another balancer sees up", node, writer), do: "tandem why " + phrase.ForShell(writer)}
	case g.Votes != nil && len(g.Votes.Ready()) < g.Votes.Majority:
		return obstacle{why: node + " reaches no majority of the voters", do: restoreVoters(c, g.Votes), votes: true}
	case heard && advert.Priority == 0 && advert.State == g.State:
		return newObstacle(node, "is stopping, or is cut off from the network of the VIP", "tandem why --node "+node)
	}
	return obstacle{}
}

// cannotServe explains a balancer that its keeper calls unfit. A keeper only counts backends, so the reports are searched
// for the reason why it has too few.
func cannotServe(c status.Cluster, group, node, reason string, lacksBackends bool) obstacle {
	o := newObstacle(node, "cannot serve: "+reason, findCause(node))
	if r := reachOf(c, group, node); r.Blocked > 0 && len(r.Drops) > 0 {
		o.do, o.blocked = openPorts(r), true
	}
	if !lacksBackends {
		return o
	}
	if v, _ := c.Find(node); v.Fresh() && missingWriter(v.Status) != "" {
		o.predicate = "cannot serve: it lacks the present server " + missingWriter(v.Status)
		o.why = node + " " + o.predicate
		o.do = "give that pool the same backends on all balancers; change them separately from anything that needs a restart"
	}
	apart := func(peer string) bool {
		v, _ := c.Find(peer)
		return (node == c.Node || node == peer) && !v.Fresh() && hasOtherGossipKey(c, group, peer)
	}
	if slices.ContainsFunc(othersIn(c, group, c.Node), apart) {
		o.do = sameGossipKey
	}
	return o
}

func findCause(node string) string {
	return "remove that cause; 'tandem doctor' on " + node + " helps to find it"
}

// missingWriter returns POOL/BACKEND of a present server that the active balancer has chosen, and that is not in this
// balancer's pool; "" if there is none.
func missingWriter(s *status.Status) string {
	for _, p := range s.Pools {
		if p.Present != "" && p.MoreUp == 0 && !slices.ContainsFunc(p.Backends, func(b status.Backend) bool { return b.ID == p.Present }) {
			return status.NamesIn(p).Path(p.Name, p.Present)
		}
	}
	return ""
}

// uncheckedWriter returns POOL/BACKEND of a present server that is down only for this balancer; "" if there is none. Alone,
// this balancer would end that server's sessions and choose another one.
func uncheckedWriter(s *status.Status) string {
	for _, p := range s.Pools {
		if slices.ContainsFunc(p.Backends, func(b status.Backend) bool { return b.Spared && b.ID == p.Present }) {
			return status.NamesIn(p).Path(p.Name, p.Present)
		}
	}
	return ""
}

// advertisesReadiness reports whether a peer's adverts describe a balancer that would take the VIPs and can serve.
func advertisesReadiness(p status.Peer) bool {
	return (p.State == status.GroupBackup || p.State == status.GroupDraining) && p.Priority > 0 && p.Fitness > 0 && p.CannotServe == ""
}

// lateReport is the age beyond which a report no longer proves that its balancer runs: while somebody looks, one is
// fetched every second.
const lateReport = 1250 * time.Millisecond

// answers reports whether a balancer's last report describes the present. A report counts for some seconds, but the
// adverts show sooner that a balancer has died.
func answers(c status.Cluster, group string, v status.NodeView) bool {
	if !v.Fresh() {
		return false
	}
	if _, heard := c.Advert(group, v.Node); heard || v.Age <= lateReport {
		return true
	}
	return !slices.ContainsFunc(c.Nodes, func(o status.NodeView) bool {
		g := o.Group(group)
		return g != nil && o.Fresh() && slices.ContainsFunc(g.Peers, func(p status.Peer) bool { return p.Node == v.Node })
	})
}

// absence says what is known of a balancer that does not answer.
func absence(c status.Cluster, group, node string) obstacle {
	v, _ := c.Find(node)
	back := "bring " + node + " back; 'tandem why --node " + node + "' shows what happened to it"
	_, apart := runsApart(c, group, v)
	switch advert, heard := c.Advert(group, node); {
	case v.Member == status.MemberLeft && setupOf(c).applying && !setupOf(c).unconfirmed:
		return newObstacle(node, "has been stopped, perhaps to restart with another configuration", "wait until the change that is being applied is done; if it is not back then, start Tandem on "+node)
	case apart, v.Member == status.MemberFailed && hasOtherGossipKey(c, group, node):
		return outsideGossip(c, group, node)
	case v.Member == status.MemberLeft:
		return newObstacle(node, "has been stopped", "start Tandem on "+node+orDismiss(c, node))
	case heard && advert.AwaitsRole && advert.State != status.GroupFault && v.Member != status.MemberFailed:
		return awaitsRole(node, advert.CannotServe)
	case heard && advert.CannotServe != "":
		return cannotServe(c, group, node, advert.CannotServe, advert.LacksBackends)
	case heard && (advert.State == status.GroupFault || v.Member == status.MemberFailed):
		return newObstacle(node, "is deaf: its adverts arrive, but it answers nothing", "look at the port, the cable and the firewall of "+node)
	case v.Member == status.MemberFailed:
		return newObstacle(node, "has failed", back+orDismiss(c, node))
	}
	return newObstacle(node, "does not answer", back)
}

// State names the state of a balancer in a group. If its report is old, the words say what is still known.
func State(c status.Cluster, v status.NodeView, g status.Group) string {
	if state := c.StateOf(v, g); state != status.GroupUnknown {
		return string(state)
	}
	switch advert, apart := runsApart(c, g.Name, v); {
	case apart:
		return string(advert.State) + " (by its adverts)"
	case v.Member == status.MemberLeft:
		return "stopped"
	case g.State == status.GroupInit: // it was just starting or stopping
		return "unknown"
	}
	return "unknown (was " + string(g.State) + ")"
}

// runsApart returns the advert of a balancer that has left the cluster, and has been started again without rejoining it.
func runsApart(c status.Cluster, group string, v status.NodeView) (status.Peer, bool) {
	advert, heard := c.Advert(group, v.Node)
	stopping := v.Age <= status.StaleAfter || advert.Priority == 0 || advert.State == status.GroupDraining || advert.State == status.GroupInit
	return advert, heard && v.Member == status.MemberLeft && !stopping
}

// outsideGossip says why gossip does not know a balancer whose adverts arrive.
func outsideGossip(c status.Cluster, group, node string) obstacle {
	if hasOtherGossipKey(c, group, node) {
		return newObstacle(node, "runs, but has another gossip key than "+c.Node, sameGossipKey)
	}
	return newObstacle(node, "runs, but gossip does not reach it", openGossip)
}

// hasOtherGossipKey reports whether the adverts of a balancer come from a host that has tried to join with another key.
func hasOtherGossipKey(c status.Cluster, group, node string) bool {
	advert, heard := c.Advert(group, node)
	own, _ := c.Find(c.Node)
	return heard && own.Status != nil && slices.Contains(own.Status.Gossip.Strangers, advert.Addr.Unmap())
}

// obstacleWithout says why a balancer could not hold the VIPs of a group if the host of another one were gone.
func obstacleWithout(c status.Cluster, group, node, gone string) obstacle {
	o := obstacleOf(c, group, node)
	if !o.leavesSpare() {
		return o
	}
	if votes := votesOf(c, group, node); votes != nil && !KeepsMajority(votes, gone) {
		return obstacle{why: fmt.Sprintf("%s would have no majority of the voters without %s", node, gone), do: restoreVoters(c, votes), votes: true}
	}
	return o
}

// Spares returns the balancers that would take a group over if the host of the active one failed.
func Spares(c status.Cluster, group, active string) []string {
	return slices.DeleteFunc(othersIn(c, group, active), func(node string) bool { return !obstacleWithout(c, group, node, active).leavesSpare() })
}

// votesOf returns the voters as a balancer sees them, or as another one does if it has not reported lately. It returns
// nil with policy "availability".
func votesOf(c status.Cluster, group, node string) (votes *status.Votes) {
	for _, v := range c.Nodes {
		if g := v.Group(group); g != nil && v.Fresh() && (votes == nil || v.Node == node) {
			votes = g.Votes
		}
	}
	if votes == nil {
		return nil
	}
	present := &status.Votes{Majority: votes.Majority, Voters: slices.Clone(votes.Voters)}
	for i, voter := range present.Voters { // the last answer of one that has just stopped would count for a moment longer
		if v, _ := c.Find(voter.Name); v.Member == status.MemberLeft {
			present.Voters[i].Answers = false
		}
	}
	return present
}

// KeepsMajority reports whether enough voters would be ready without the host of a balancer. A witness on that host is
// lost with it.
func KeepsMajority(votes *status.Votes, without string) bool {
	host := slices.IndexFunc(votes.Voters, func(v status.Voter) bool { return v.Name == without })
	left := 0
	for i, v := range votes.Voters {
		lost := i == host || host >= 0 && v.Addr.IsValid() && v.Addr.Addr() == votes.Voters[host].Addr.Addr()
		if v.Answers && !v.Starting && !lost {
			left++
		}
	}
	return left >= votes.Majority
}

// othersIn returns the names of the balancers beside one: those that gossip knows, and those whose adverts are heard.
func othersIn(c status.Cluster, group, node string) (all []string) {
	for _, v := range c.Nodes {
		all = append(all, v.Node)
		if g := v.Group(group); g != nil && v.Fresh() {
			for _, p := range g.Peers {
				if p.HeardAgo < status.StaleAfter {
					all = append(all, p.Node)
				}
			}
		}
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(name string) bool { return name == node })
}

// draining reports whether a balancer is still finishing the connections from before a handover.
func draining(c status.Cluster, group, node string) bool {
	if v, _ := c.Find(node); v.Fresh() && v.Group(group) != nil {
		return v.Group(group).State == status.GroupDraining
	}
	advert, _ := c.Advert(group, node)
	return advert.State == status.GroupDraining
}

// HasSuccessor reports whether the answering balancer could hand a group over to one that has finished its own drain.
func HasSuccessor(c status.Cluster, group string) bool {
	return slices.ContainsFunc(othersIn(c, group, c.Node), func(node string) bool {
		reachable := len(reachOf(c, group, node).Drops) == 0 && seenByPeers(c, group, node).why == ""
		return obstacleOf(c, group, node).why == "" && !draining(c, group, node) && reachable
	})
}

// WhyNoSuccessor says why the answering balancer could not take a group over, and what to do; "" if it could, or has it.
func WhyNoSuccessor(c status.Cluster, group string) string {
	o := obstacleOf(c, group, c.Node)
	if o.why == "" || slices.Contains(activeIn(c, group), c.Node) {
		return ""
	}
	return o.why + " (" + o.do + ")"
}

// lacks says what a balancer that could take over would not serve of another one's clients.
func lacks(c status.Cluster, group string, from status.NodeView, node string) obstacle {
	if !from.Fresh() {
		return obstacle{}
	}
	if gap, found := from.Status.Config.GapOf(node, group); found {
		return obstacle{why: gap.String(), do: sameFiles(c)}
	}
	if o := unreachable(c, group, node); o.why != "" {
		return o
	}
	to, _ := c.Find(node)
	if !to.Fresh() {
		return obstacle{}
	}
	if t, found := failsOnlyAt(to.Status, from.Status, group); found {
		return newObstacle(node, "fails its track "+t.Name, mendTrack)
	}
	up := map[string]int{}
	for _, p := range to.Status.Pools {
		up[p.Name] = p.Up()
	}
	for _, p := range from.Status.Pools {
		if p.Up() > 0 && up[p.Name] == 0 {
			return obstacle{why: fmt.Sprintf("%s sees no backend of pool %s up", node, p.Name), do: "tandem why " + p.Name}
		}
	}
	return obstacle{}
}

// Handovers says for each peer that could get the VIPs from a balancer, or give them to it, whether that would be
// lossless. A self-test counts only while both balancers are heard and can serve.
func Handovers(c status.Cluster, v status.NodeView, g status.Group) (all []status.SelfTest) {
	if g.Lossy != "" || !answers(c, g.Name, v) {
		return nil
	}
	for _, t := range g.SelfTests {
		advert, heard := c.Advert(g.Name, t.Peer)
		peer, _ := c.Find(t.Peer)
		serves := heard && advert.State == status.GroupActive && advert.CannotServe == ""
		if slices.ContainsFunc(g.Peers, func(p status.Peer) bool {
			return p.Node != t.Peer && p.State == status.GroupDraining && v.Status.Hears(p)
		}) {
			continue // until that one has finished its connections, the VIPs can only go back to it
		}
		if slices.ContainsFunc(g.Peers, func(p status.Peer) bool { return p.Node == t.Peer && !v.Status.Hears(p) }) {
			continue // an older report of a third balancer may still have its adverts
		}
		if !serves && (!heard && !answers(c, g.Name, peer) || obstacleOf(c, g.Name, t.Peer).why != "") {
			continue
		}
		if o := lacks(c, g.Name, v, t.Peer); t.Lossless && !serves && o.why != "" {
			t.Lossless, t.Why = false, o.why
		}
		all = append(all, t)
	}
	return all
}

// HandoverRemedy says what to do about a handover that was refused; "" if the reports show no cause. An empty group means
// all groups, and an empty target any balancer.
func HandoverRemedy(c status.Cluster, group, to string) string {
	for _, name := range groupsOf(c) {
		active := activeIn(electorate(c, name), name)
		if group != "" && group != name || len(active) != 1 {
			continue
		}
		from, _ := c.Find(active[0])
		var remedies []string
		for _, node := range othersIn(c, name, from.Node) {
			switch v, _ := c.Find(node); {
			case to != "" && to != node:
			case disjoint(from.Group(name), v.Group(name)): // the election does not know it, so the refusal cannot say this
				remedies = append(remedies, node+" "+status.NoVIP(from.Group(name).VIPs[0], name)+", so give both the same VIP")
			default:
				remedies = append(remedies, obstacleOf(c, name, node).do)
			}
		}
		if len(remedies) > 0 && !slices.Contains(remedies, "") {
			return remedies[0]
		}
	}
	return ""
}

// activeIn returns the balancers that hold the VIPs of a group, by their own reports or by their adverts.
func activeIn(c status.Cluster, group string) (active []string) {
	for _, v := range c.Nodes {
		if g := v.Group(group); g != nil && c.StateOf(v, *g) == status.GroupActive && answers(c, group, v) {
			active = append(active, v.Node)
		}
	}
	if advertised, ok := c.AdvertisedActive(group); ok {
		active = append(active, advertised.Active)
	}
	slices.Sort(active)
	return active
}

// groupsOf returns the names of the VIP groups that any balancer has reported.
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

// clauses joins the reasons of several obstacles.
func clauses(all []obstacle) string {
	var why []string
	for _, o := range all {
		why = append(why, o.why)
	}
	return strings.Join(why, "; ")
}
