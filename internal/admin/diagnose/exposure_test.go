package diagnose_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestMissingKeysAndMembersFromOutsideAreNamed(t *testing.T) {
	member := func(name, state, addr string, apps ...status.App) status.Member {
		return status.Member{Name: name, State: status.MemberState(state), Addr: netip.MustParseAddrPort(addr), Apps: apps}
	}
	const outside = "Joined without a key from outside the balancers' subnets: far (203.0.113.9) and sly (203.0.113.7)."
	for _, c := range []struct {
		gossipKey, balancerKey bool
		want                   []string
	}{
		{true, true, nil},
		{true, false, []string{"No balancer key on lb1"}},
		{false, true, []string{"No gossip key on lb1", outside}},
		{false, false, []string{"No keys on lb1", outside}},
	} {
		s := &status.Status{
			Encrypted: c.gossipKey, Authenticated: c.balancerKey,
			Groups: []status.Group{{Subnet: netip.MustParsePrefix("192.168.42.0/24")}},
			Gossip: status.Gossip{Subnets: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}},
			Members: []status.Member{
				member("far", "alive", "203.0.113.9:7946"), member("gone", "left", "203.0.113.8:7946"),
				member("sly", "alive", "192.168.42.9:7946", status.App{Addr: netip.MustParseAddrPort("203.0.113.7:80")}),
				member("web1", "alive", "192.168.42.21:7946", status.App{}), member("web2", "alive", "10.0.0.22:7946"),
			},
		}
		got := diagnose.Exposure(status.Cluster{Node: "lb1", Nodes: []status.NodeView{{Node: "lb1", Member: "alive", Status: s}}})
		if len(got) != len(c.want) {
			t.Fatalf("%+v: %+v", c, got)
		}
		for i, want := range c.want {
			if !strings.HasPrefix(got[i].What, want) || got[i].Bad {
				t.Errorf("got %+v, want %q", got[i], want)
			}
		}
	}
}
