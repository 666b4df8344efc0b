package control

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

func TestWithoutKeysAnAppNeedsASubnetOrAllow(t *testing.T) {
	k := keyless{inOwnSubnet: netip.MustParsePrefix("192.168.42.0/24").Contains}
	far := []netip.Prefix{netip.MustParsePrefix("10.9.0.0/24")}
	listed := []settings.StaticBackend{{Host: "app.internal", Port: 80}}
	pools := []settings.Members{
		{Name: "open"},
		{Name: "sorry", Backends: []settings.StaticBackend{{Backup: true}}},
		{Name: "listed", Backends: listed},
		{Name: "allowed", Backends: listed, Allow: far},
		{Name: "spoken", SpeakFor: far},
	}
	for _, c := range []struct{ pool, agent, app, reason string }{
		{"open", "192.168.42.21", "192.168.42.21", ""},
		{"open", "10.9.0.23", "10.9.0.23", "none of this balancer's subnets"}, // it is a member only for another pool
		{"listed", "192.168.42.21", "192.168.42.21", "lists its servers"},
		{"sorry", "192.168.42.21", "192.168.42.21", ""},
		{"allowed", "10.9.0.23", "10.9.0.23", ""},
		{"spoken", "192.168.42.21", "10.9.0.23", ""},
		{"spoken", "10.9.0.23", "10.9.0.23", "none of this balancer's subnets"},
	} {
		at := netip.AddrPortFrom(netip.MustParseAddr(c.app), 3000)
		for _, app := range []membership.App{{Pool: c.pool, Addr: at}, {Pool: c.pool, Failing: at}} {
			members := []membership.Member{{
				Name: "web", Addr: netip.MustParseAddr(c.agent), State: membership.StateAlive,
				Meta: membership.Meta{Role: membership.RoleAgent, Apps: []membership.App{app}},
			}}
			sifted, refused := siftApps(pools, members, &k)
			switch left := sifted[0].Meta.Apps[0]; {
			case members[0].Meta.Apps[0] != app:
				t.Errorf("%+v: the member was changed", c)
			case c.reason == "" && (left != app || len(refused) > 0):
				t.Errorf("%+v: it is refused: %v", c, refused)
			case c.reason != "" && (left.Addr.IsValid() || left.Failing.IsValid() || len(refused) != 1 || !strings.Contains(refused[0].Reason, c.reason)):
				t.Errorf("%+v: %+v is left, and the refusals are %v", c, left, refused)
			}
		}
	}

	start := &ipc.ControlStart{Pools: pools}
	for addr, want := range map[string]bool{"192.168.42.21": true, "10.9.0.23": true, "203.0.113.9": false} {
		if got := k.admits(start, netip.MustParseAddr(addr)); got != want {
			t.Errorf("%s is admitted: %v", addr, got)
		}
	}
	labelled := []membership.Member{{Addr: netip.MustParseAddr("10.9.0.23"), Meta: membership.Meta{Labels: "sum"}}}
	if k.siftLabels(settings.Labels{}, labelled)[0].Meta.Labels != "" || k.siftLabels(settings.Labels{Allow: far}, labelled)[0].Meta.Labels == "" {
		t.Error("the labels of a far agent must count only with labels.allow")
	}
}
