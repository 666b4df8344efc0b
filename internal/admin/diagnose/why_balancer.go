package diagnose

import (
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

// WhyBalancer explains the last change of one balancer in a group ("" for any group). If that balancer does not answer,
// the story is about its absence, and its last known change is only evidence. ok is false if there is nothing to tell.
func WhyBalancer(c status.Cluster, group, node string, all []status.Entry) (s status.Story, ok bool) {
	last, ok := WhyVIP(all, group, node)
	v, known := c.Find(node)
	if !known || node == c.Node || v.Member != status.MemberFailed && v.Member != status.MemberLeft {
		return withUnfitness(last, c, group, v), ok
	}
	if groups := groupsOf(c); group == "" && len(groups) > 0 {
		group = groups[0]
	}
	o := absence(c, group, node)
	s = status.Story{Headline: o.why, Next: []string{o.do}, Complete: true}
	switch _, heard := c.Advert(group, node); {
	case heard:
		s.Why = "Its adverts arrive, but it is no longer a member of the cluster."
	case v.Member == status.MemberLeft:
		s.Why = "It left the cluster in order."
	default:
		s.Why = "It vanished without leaving the cluster: its host may be off or cut off, or Tandem was killed there."
		s.Next = []string{"look at the power and the network of " + node + ", and at the end of its log"}
	}
	s.Sure = []string{c.Node + " has no report from it"}
	if v.Status != nil {
		s.Sure[0] = fmt.Sprintf("its last report is %v old", v.Age.Round(time.Second))
	}
	if ok {
		s.Sure = append(s.Sure, fmt.Sprintf("the last change that is known of it: %s. %s", last.Headline, last.Why))
	}
	steps := StartSteps(all)
	s.Events = []status.Entry{}
	for i, e := range all {
		if !steps[i] && (e.Kind == timeline.KindMember && e.Subject == node || e.Kind == timeline.KindState && e.Node == node) {
			s.Events = append(s.Events, e)
		}
	}
	s.Events = s.Events[max(0, len(s.Events)-most):]
	return s, true
}

// withUnfitness adds why a backup cannot serve now, which its last change need not show.
func withUnfitness(s status.Story, c status.Cluster, group string, v status.NodeView) status.Story {
	if !v.Fresh() {
		return s
	}
	for _, g := range v.Status.Groups {
		o := obstacleOf(c, g.Name, v.Node)
		if (group == "" || group == g.Name) && g.State == status.GroupBackup && g.Unfit() != "" && o.why != "" {
			s.Why, s.Next = s.Why+" Now "+o.why+".", []string{o.do}
			break
		}
	}
	return s
}
