package agent

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/membership"
)

// An agent without a balancer logs an error after aloneAfter, and again at each aloneInterval.
const (
	aloneAfter    = 5 * time.Second
	aloneInterval = time.Minute
)

const noBalancer = "no balancer is in touch with this agent"

// reportContact says with which balancers the agent is in touch, until events is closed. A balancer cannot miss an agent
// that it has never met, so only the agent can report that.
func reportContact(events <-chan membership.Event, join []string, log *slog.Logger, show func(status string)) {
	present := map[string]bool{}
	aloneSince, complain := time.Now(), time.After(aloneAfter)
	show(noBalancer)
	for {
		select {
		case <-complain:
			complain = time.After(aloneInterval)
			log.Error(noBalancer+"; still trying", "for", time.Since(aloneSince).Round(time.Second), "join", join,
				"remedy", "if balancers run, see that their gossip port is open to this host, and whether their status says that it is turned away; if they have moved, put the VIP into 'join', and restart the agent")
		case ev, ok := <-events:
			if !ok {
				return
			}
			m := ev.Member
			switch there := m.Meta.Role == membership.RoleBalancer && m.State.Present(); {
			case there == present[m.Name]:
				continue
			case there:
				present[m.Name] = true
			default:
				delete(present, m.Name)
			}
			if len(present) == 0 {
				aloneSince, complain = time.Now(), time.After(aloneAfter)
				show(noBalancer)
			} else {
				complain = nil
				show("in touch with " + strings.Join(slices.Sorted(maps.Keys(present)), ", "))
			}
		}
	}
}
