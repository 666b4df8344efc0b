package control

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

func TestAnAppWithoutItsAgentIsKeptUntilTheTimeThatIsShown(t *testing.T) {
	const until = " Unless the agent announces it again by "
	for _, c := range []struct {
		state         membership.State
		closing       bool
		during, after string
	}{
		{membership.StateLeft, true, "Its agent has ended." + until + "00:00:30 UTC, it leaves the pool, and its sessions end.", ""},
		{membership.StateFailed, false, "Its agent vanished without leaving." + until + "00:01:00 UTC, it leaves the pool.", ""},
		{
			membership.StateFailed, true, "Its agent vanished without leaving." + until + "00:01:00 UTC, it leaves the pool, and its sessions end.",
			"Its agent vanished without leaving. So it counts as down, without a check.",
		},
	} {
		pools := []settings.Members{{Name: "db", CloseOnDown: c.closing}}
		addr, began := netip.MustParseAddrPort("192.0.2.1:5432"), time.Unix(0, 0).UTC()
		meta := membership.Meta{Role: membership.RoleAgent, Apps: []membership.App{{Pool: "db", Addr: addr}}}
		members := []membership.Member{{Name: "a", Addr: addr.Addr(), State: membership.StateAlive, Since: began, Meta: meta}}
		up := func(string) bool { return true }
		var r restarts
		look := func(now time.Time, want string) status.Orphan {
			lists, _ := poolLists(pools, newStaticLists(pools), r.bridge(members, pools, up, now), up, now)
			o, found := findOrphans(lists, pools, members, &r)[appKey{"db", "a"}]
			if found != (want != "") || found && o.Explain() != want {
				t.Errorf("%v, at %v: %v, %q; want %q", c.state, now, found, o.Explain(), want)
			}
			return o
		}
		look(began, "")
		members[0].State = c.state
		end := look(began, c.during).Until
		look(end, c.during)
		look(end.Add(time.Millisecond), c.after)
	}
}

func TestAForwardedAppThatOthersReplaceIsNotPromisedAMinute(t *testing.T) {
	pools := []settings.Members{{Name: "db", Forwarded: true}}
	addr, now := netip.MustParseAddrPort("192.0.2.1:5432"), time.Unix(0, 0)
	meta := membership.Meta{Role: membership.RoleAgent, Apps: []membership.App{{Pool: "db", Addr: addr}}}
	members := []membership.Member{
		{Name: "a", Addr: addr.Addr(), State: membership.StateFailed, Since: now, Meta: meta},
		{Name: "b", Addr: addr.Addr(), State: membership.StateAlive, Since: now, Meta: meta},
	}
	lists, _ := poolLists(pools, newStaticLists(pools), members, func(string) bool { return true }, now)
	if all := findOrphans(lists, pools, members, new(restarts)); len(all) != 1 || all[appKey{"db", "a"}].Until.Sub(now) != refuteTime {
		t.Error(all)
	}
}
