package diagnose

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestARemedyFitsTheWayTheBalancersAreRun(t *testing.T) {
	prefix := func(s *status.Status) {
		g := &s.Groups[0]
		g.Subnet, g.Prefixes = netip.MustParsePrefix("192.168.42.0/24"), map[netip.Addr]int{g.VIPs[0]: 16}
	}
	expired := func(s *status.Status) {
		s.Certificates = []status.Certificate{{Names: []string{"a"}, NotAfter: time.Unix(1, 0)}}
	}
	differ := func(s *status.Status) { s.Config.Others = []string{"another"} }
	hook := func(s *status.Status) { s.Hooks = []status.Hook{{Name: "tell", Failing: true}} }
	drained := func(s *status.Status) {
		s.Pools[0].Backends = []status.Backend{{ID: "static [::1]:80", State: "drain", Override: &status.Override{State: "drain"}}}
	}
	closed := func(s *status.Status) { drained(s); s.Pools[0].InMaintenance = true }
	plain := func(*status.Status) {}
	keys := func(s *status.Status) { s.Authenticated = true }
	flags := func(s *status.Status) { s.Config.Digest = "of a version that would name its file" }
	systemd := func(s *status.Status) { s.Systemd = true }
	apply := func(s *status.Status) { s.Authenticated, s.Config.Applied = true, &status.Applied{} }
	applying := func(s *status.Status) { apply(s); s.Config.Applied.Busy = true }
	for _, c := range []struct {
		fault, setup func(*status.Status)
		want, not    string
	}{
		{prefix, keys, "restart the balancers", "reload"},
		{prefix, apply, "then: tandem apply", "reload"},
		{expired, keys, "tandem reload --node all", "apply"},
		{expired, plain, "tandem reload, on each balancer", "--node all"},
		{expired, apply, "tandem apply", "reload"},
		{differ, keys, "tandem reload --node all", "apply"},
		{differ, flags, "the same flags", "reload"},
		{differ, apply, "tandem apply", "reload"},
		{differ, applying, "wait until", "tandem apply"},
		{expired, applying, "wait until", "tandem apply"},
		{hook, systemd, "ReadWritePaths", "the log of"},
		{hook, plain, "the log of lb1", "ReadWritePaths"},
		{drained, plain, "tandem ready 'web/[::1]:80'", "*"},
		{closed, plain, "tandem ready 'web/*'", "::1"},
	} {
		cluster := pair()
		for _, v := range cluster.Nodes {
			c.fault(v.Status)
			c.setup(v.Status)
		}
		if all := Of(cluster); len(all) == 0 || !strings.Contains(all[0].Do, c.want) || strings.Contains(all[0].Do, c.not) {
			t.Errorf("%+v: want %q, and not %q", all, c.want, c.not)
		}
	}
}

func TestARefusedHandoverGetsTheRemedyOfItsCause(t *testing.T) {
	c := pair()
	if got := HandoverRemedy(c, "", ""); got != "" {
		t.Errorf("without a cause: %q", got)
	}
	c.Nodes[1].Status.Maint = time.Unix(1, 0)
	if got := HandoverRemedy(c, "", "lb2"); got != "tandem maint off, on lb2" {
		t.Errorf("to a balancer in maintenance: %q", got)
	}
}
