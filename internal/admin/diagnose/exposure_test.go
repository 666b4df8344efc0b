package diagnose_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestMissingKeysAndHostsFromOutsideAreNamed(t *testing.T) {
	const outside = "Without a gossip key, hosts outside the balancers' subnets are turned away: 203.0.113.9."
	for _, c := range []struct {
		gossipKey, balancerKey bool
		want                   []string
	}{
		{true, true, nil},
		{true, false, []string{"No balancer key on lb1"}},
		{false, true, []string{"No gossip key on lb1", outside}},
		{false, false, []string{"No keys on lb1", outside}},
	} {
		s := &status.Status{Encrypted: c.gossipKey, Authenticated: c.balancerKey, Groups: []status.Group{{}}}
		if !c.gossipKey {
			s.Gossip.TurnedAway = []netip.Addr{netip.MustParseAddr("203.0.113.9")}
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
