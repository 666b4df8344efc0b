package diagnose

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// A bare 'tandem handover' moves every group away from where it is, to whomever the election chooses. So advice names the
// target, and the group unless all are meant.

// move is the handover of one group, to a balancer or to [status.VRRPTarget].
type move struct{ group, to string }

// HandoverCommand returns the command that moves one group, and no other.
func HandoverCommand(group, to string) string {
	return "tandem handover --to " + phrase.ForShell(to) + " --group " + phrase.ForShell(group)
}

// handovers returns the command line that makes these moves, and leaves the other groups where they are.
func handovers(c status.Cluster, moves ...move) string {
	to := moves[0].to
	endsElsewhere := func(group string) bool { return !slices.Contains(moves, move{group, to}) && !isAt(c, group, to) }
	if !slices.ContainsFunc(groupsOf(c), endsElsewhere) {
		return "tandem handover --to " + phrase.ForShell(to)
	}
	var commands []string
	for _, m := range moves {
		commands = append(commands, HandoverCommand(m.group, m.to))
	}
	return strings.Join(commands, " && ")
}

// isAt reports whether the target of a handover has a group.
func isAt(c status.Cluster, group, target string) bool {
	if vrrpMaster(c, group) != nil {
		return target == status.VRRPTarget
	}
	return slices.Equal(activeIn(c, group), []string{target})
}

// vacate says how a balancer gives its groups to other balancers, so that they stay there.
func vacate(c status.Cluster, v status.NodeView, moves []move) string {
	pair := len(othersIn(c, moves[0].group, v.Node)) == 1 // otherwise the election might choose one that was not judged
	away := slices.Clone(moves)                           // a group that has left earlier may return, too
	for _, group := range groupsOf(c) {
		for _, node := range activeIn(c, group) {
			away = append(away, move{group, node})
		}
	}
	returns := slices.ContainsFunc(away, func(m move) bool { return takesBack(c, v, m) })
	switch maint := "tandem maint on, on " + v.Node; {
	case returns && pair:
		return maint
	case returns:
		return handovers(c, moves...) + " && " + maint
	case pair && len(groupsOf(c)) == 1:
		return "tandem handover"
	}
	return handovers(c, moves...)
}

// takesBack reports whether the election would undo a move, since the former active is clearly fitter, or preempts.
func takesBack(c status.Cluster, from status.NodeView, m move) bool {
	to, _ := c.Find(m.to)
	former, next := from.Group(m.group), to.Group(m.group)
	if former == nil || next == nil {
		return false
	}
	band := func(g *status.Group) int { return (int(g.Fitness) + 63) / 64 }
	preempt := former.Preempt || next.Preempt
	return band(former) > band(next) || preempt && former.Priority > next.Priority
}

// takeFromPartner says how balancers take groups from keepalived. Each must be asked itself.
func takeFromPartner(c status.Cluster, moves ...move) string {
	var steps []string
	for _, v := range c.Nodes {
		if own := slices.DeleteFunc(slices.Clone(moves), func(m move) bool { return m.to != v.Node }); len(own) > 0 {
			steps = append(steps, handovers(c, own...)+", on "+v.Node)
		}
	}
	return strings.Join(steps, "; then ")
}

// HowToTake says how a balancer takes a group from keepalived; "" if none could.
func HowToTake(c status.Cluster, group string) string {
	return takeFromPartner(c, move{group, partnersSuccessor(c, group, "")})
}

// partnersSuccessor returns a balancer, other than except, that could take a group from keepalived; "" if there is none.
// It prefers the one that answers, where the operator is.
func partnersSuccessor(c status.Cluster, group, except string) (node string) {
	for _, v := range c.Nodes {
		g := v.Group(group)
		able := g != nil && answers(c, group, v) && v.Status.Maint.IsZero() && obstacleBesidePartner(v.Node, *g).why == ""
		if able && v.Node != except && (node == "" || v.Node == c.Node) {
			node = v.Node
		}
	}
	return node
}
