package control

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

func TestAnAppWithStickyClientsOutlastsAPauseOfItsAgent(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		affinity, up bool
		silent       time.Duration
		want         int
	}{
		{true, true, refuteTime, 2},
		{true, true, refuteTime + 1, 1},
		{true, false, 0, 1},
		{false, true, 0, 1},
	} {
		apps := []candidate{{failed: true, since: now.Add(-c.silent)}, {}}
		got := dropFailed(apps, []settings.Members{{Affinity: c.affinity}}, func(string) bool { return c.up }, now)
		if len(got) != c.want || got[0].backend.Drain || got[0].backend.Unreachable {
			t.Errorf("%+v: got %+v, want %d apps in service", c, got, c.want)
		}
	}
}

func TestOnlyAPoolThatMayPanicKeepsAFailingApp(t *testing.T) {
	addr := netip.MustParseAddrPort("10.0.0.1:80")
	m := membership.Member{Name: "a", Addr: addr.Addr(), State: membership.StateAlive, Meta: membership.Meta{
		Role: membership.RoleAgent, Apps: []membership.App{{Pool: "calm", Failing: addr}, {Pool: "panics", Failing: addr}},
	}}
	got, _ := candidates([]settings.Members{{Name: "calm"}, {Name: "panics", Panics: true}}, []membership.Member{m})
	if len(got) != 1 || got[0].pool != 1 || got[0].backend.ID != "a:80" || got[0].backend.Failing == "" {
		t.Errorf("got %+v, want only a:80 in the second pool, as failing", got)
	}
}
