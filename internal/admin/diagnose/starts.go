package diagnose

import (
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

// startLasts is how long after the start of a balancer an entry can be a step of that start.
const startLasts = 15 * time.Second

// StartSteps marks the entries that every start of a balancer has: its processes begin to serve, it meets the members, and
// its backends pass their first check. The entry that says that it was started stands for them. Nothing is marked of a
// subject that does not come up, nor anything that happens to it later. The entries must be in order, oldest first.
func StartSteps(entries []status.Entry) []bool {
	type subject struct {
		start                   time.Time
		node, kind, group, name string
	}
	var (
		steps   = make([]bool, len(entries))
		started = map[string]time.Time{}
		waiting = map[subject][]int{}
		settled = map[subject]bool{}
	)
	for i, e := range entries {
		if e.Kind == timeline.KindState && e.Reason == "started" {
			started[e.Node] = e.Time
		}
		s := subject{started[e.Node], e.Node, e.Kind, e.Group, e.Subject}
		if e.Kind == timeline.KindMember && started[e.Subject].After(s.start) {
			s.start = started[e.Subject]
		}
		switch {
		case s.start.IsZero() || e.Time.Sub(s.start) > startLasts || settled[s]:
		case e.From == "" && (e.To == "warming up" || e.Unchecked):
			waiting[s] = append(waiting[s], i)
		default:
			settled[s] = true
			for _, step := range append(waiting[s], i) {
				steps[step] = cameUp(e)
			}
		}
	}
	return steps
}

func cameUp(e status.Entry) bool {
	switch e.Kind {
	case timeline.KindProcess:
		return e.To == string(status.ProxyServing) && e.FirstRun
	case timeline.KindMember:
		return e.To == string(status.MemberAlive)
	case timeline.KindBackend:
		return e.To == string(status.BackendUp)
	}
	return false
}
