package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// vacancy says in sentences what keeps each balancer from taking a group's VIPs, and what to do. It begins with the
// answering balancer. Both are empty if the reports show no obstacle.
func vacancy(c status.Cluster, group string) (why, do string) {
	var sentences []string
	var last obstacle
	for _, node := range slices.Insert(othersIn(c, group, c.Node), 0, c.Node) {
		o := obstacleOf(c, group, node)
		if o.why == "" || len(sentences) == maxNames {
			continue
		}
		if o.predicate != "" && o.predicate == last.predicate {
			o.why = "The same is true of " + node
		}
		sentences, do, last = append(sentences, o.why+"."), cmp.Or(do, o.do), o
	}
	return strings.Join(sentences, " "), do
}

// WithVacancy turns the story of the last change into one about the present, if no balancer holds the VIPs of a group
// ("" for any group). That change seldom explains why none takes them now.
func WithVacancy(s status.Story, c status.Cluster, group string) status.Story {
	for _, name := range groupsOf(c) {
		among := electorate(c, name)
		own, _ := among.Find(c.Node)
		held := len(activeIn(among, name)) > 0 || vrrpMaster(among, name) != nil
		why, do := vacancy(among, name)
		if held || why == "" || own.Group(name) == nil || group != "" && group != name {
			continue
		}
		s.Sure, s.Took = []string{fmt.Sprintf("the last change: %s. %s", s.Headline, s.Why)}, nil
		s.Headline, s.Why = fmt.Sprintf("No balancer holds %s, as far as %s can see", vipsOf(*own.Group(name)), c.Node), why
		s.Next = []string{do}
		break
	}
	return s
}

// Health returns an error if a balancer could not put a VIP on its interface. It does not look at backends or peers,
// since an orchestrator may restart an unhealthy balancer, or start the apps only after a healthy one.
func Health(s *status.Status) error {
	for _, g := range s.Groups {
		if g.Blocked != "" {
			return fmt.Errorf("%s cannot hold %s: %s", s.Node, vipsOf(g), g.Blocked)
		}
	}
	return nil
}
