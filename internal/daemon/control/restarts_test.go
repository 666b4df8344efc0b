package control

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

// Each step is what happens to an agent with two apps, and what follows for the one in a pool with close_on_down.
func TestAnAppStaysInItsPoolWhileItsAgentRestarts(t *testing.T) {
	for _, steps := range []string{
		"leaves:drains starts:drains announces:serves waits:serves leaves:drains",
		"starts:drains announces:serves",
		"leaves:drains waits:out starts:out announces:serves",
		"leaves:drains starts:drains waits:out",
		"leaves:drains down:out up:out",
		"withdraws:out leaves:out starts:out",
		"starts:drains announces:serves withdraws:out",
		"unattended:serves fails:serves starts:serves waits:out",
		"fails:unreachable down:unreachable starts:out",
	} {
		pools := []settings.Members{{Name: "db", CloseOnDown: true}, {Name: "web"}}
		host, now, passes := netip.MustParseAddr("192.0.2.1"), time.Unix(1000, 0), true
		apps := []membership.App{{Pool: "db", Addr: netip.AddrPortFrom(host, 5432)}, {Pool: "web", Addr: netip.AddrPortFrom(host, 80)}}
		m := membership.Member{Name: "a", Addr: host, State: membership.StateAlive, Started: now, Since: now, Meta: membership.Meta{Role: membership.RoleAgent, Apps: apps}}
		other := m
		other.Name, other.Meta.Apps = "b", apps[:1]
		up := func(string) bool { return passes }
		var r restarts
		for step := range strings.FieldsSeq("announces:serves " + steps) {
			now = now.Add(time.Second)
			event, want, _ := strings.Cut(step, ":")
			switch event {
			case "announces":
				m.Meta.Apps = apps
			case "starts":
				m.State, m.Started, m.Meta.Unattended = membership.StateAlive, now, false
				fallthrough
			case "withdraws":
				m.Meta.Apps = []membership.App{{Pool: "db"}, {Pool: "web"}}
			case "leaves":
				m.State = membership.StateLeft
			case "fails":
				m.State = membership.StateFailed
			case "unattended":
				m.Meta.Unattended = true
			case "waits":
				now = now.Add(restartGrace)
			case "up", "down":
				passes = event == "up"
			}
			lists, _ := poolLists(pools, newStaticLists(pools), r.bridge([]membership.Member{m, other}, pools, up, now), up, now)
			got := "serves"
			switch b := lists.Pools[0].Backends[0]; {
			case b.ID != "a:5432":
				got = "out"
			case b.Unreachable:
				got = "unreachable"
			case b.Drain || b.Unattended:
				got = "drains"
			}
			if got != want || (event == "leaves" || event == "starts") && len(lists.Pools[1].Backends) > 0 {
				t.Errorf("%s: at %s the lists are %+v", steps, step, lists.Pools)
			}
		}
	}
}
