package diagnose

import (
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

const stallAdvice = "look for a busy hypervisor or switch, a full link or a bad cable"

// stalls reports that a group's failover is damped.
func (f *finder) stalls(group string) {
	if what := describeDamping(f.c, group); what != "" {
		f.add("network-stalls", false, stallAdvice, "%s", what)
	}
}

// describeDamping says why and how much the balancers have slowed a group's failover down; "" if none has.
func describeDamping(c status.Cluster, group string) string {
	var (
		worst status.Damping
		vips  string
	)
	for _, v := range c.Nodes {
		if g := v.Group(group); v.Fresh() && g != nil && g.Damping != nil {
			d := g.Damping
			vips = vipsOf(*g)
			worst = status.Damping{
				For: max(worst.For, d.For), Moves: max(worst.Moves, d.Moves),
				Longest: max(worst.Longest, d.Longest), Wait: max(worst.Wait, d.Wait),
			}
		}
	}
	if vips == "" {
		return ""
	}
	const step = 10 * time.Millisecond
	return fmt.Sprintf("The network or a balancer keeps stalling, for up to %v at a time: %s %s in the last %v. "+
		"Failover is slower, and waits up to %v, until the stalls stop. It is fast again after one to six minutes without one.",
		worst.Longest.Round(step), vips, hasMoved(worst.Moves), worst.For.Round(time.Second), worst.Wait.Round(step))
}

func hasMoved(times int) string {
	if times == 0 {
		return "has not moved"
	}
	return "has moved " + plural.Count(times, "time")
}

// WithDamping adds to the story of a group ("" for any group) that its failover is damped now.
func WithDamping(s status.Story, c status.Cluster, group string) status.Story {
	for _, name := range groupsOf(c) {
		if what := describeDamping(c, name); what != "" && (group == "" || group == name) {
			s.Why += " " + what
			break
		}
	}
	return s
}

// lostContact reports whether an entry shows a running active that its peers or neighbours did not hear.
func lostContact(e status.Entry) bool {
	reasons := []string{"conflict-lost", "isolated", "not-useful"}
	return e.Kind == timeline.KindState && e.Leaves(status.GroupActive) && slices.Contains(reasons, e.Reason)
}

// withStalls adds to the story of a change that it was one of a series, in which running balancers lost contact.
func withStalls(s status.Story, entries []status.Entry, e status.Entry) status.Story {
	times, caused := 0, false
	for _, o := range entries {
		if since := o.Time.Sub(e.Time); lostContact(o) && o.Group == e.Group && since >= -before && since <= after {
			times++
			caused = caused || since.Abs() <= longestStall
		}
	}
	if times < 2 || !caused || !lostContact(e) && !slices.Contains(unplannedClaims, e.Reason) {
		return s
	}
	s.Why += fmt.Sprintf(" In about a minute, a running balancer lost contact %d times while it was active.", times)
	s.Next = []string{"the network may be stalling, or failing again and again: " + stallAdvice}
	return s
}

// longestStall is how far apart a claim and the loss of contact that caused it may be.
const longestStall = 4 * time.Second

var unplannedClaims = []string{"active-silent", "yielded", "no-active"}
