package reload

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

func TestWhatOneConfigurationLacksToServeTheClientsOfAnother(t *testing.T) {
	now := time.Unix(2e9, 0)
	type change func(*config.Config, *status.Certificate)
	describe := func(change change) Service {
		c := &config.Config{
			VIPs: []config.VIP{{Address: netip.MustParseAddr("192.0.2.1"), Group: "default"}, {Address: netip.MustParseAddr("2001:db8::1"), Group: "default"}},
			Frontends: []settings.Frontend{
				{Name: "http", Listen: ":80", Mode: "http", Pool: "web"},
				{Name: "https", Listen: ":443", Mode: "http", Pool: "web", TLS: &settings.TLS{}},
				{Name: "dns", Listen: "192.0.2.1:53/udp", Mode: "udp", Pool: "web"},
				{Name: "local", Listen: "127.0.0.1:8404", Mode: "http", Pool: "unused"},
			},
		}
		c.Frontends[0].Rules = slices.Grow(c.Frontends[0].Rules, 1)[:1]
		c.Frontends[0].Rules[0].Pool = "api"
		for _, name := range []string{"web", "api", "unused"} {
			c.Pools = append(c.Pools, config.Pool{Name: name})
		}
		cert := status.Certificate{Frontend: "https", Names: []string{"www.example.com"}, NotAfter: now.Add(time.Hour)}
		change(c, &cert)
		return serviceOf(c, []status.Certificate{cert})
	}
	own := describe(func(*config.Config, *status.Certificate) {})
	for what, c := range map[string]struct {
		change change
		want   []string
	}{
		"nothing":         {func(*config.Config, *status.Certificate) {}, nil},
		"another name":    {func(c *config.Config, _ *status.Certificate) { c.Frontends[0].Name = "plain" }, nil},
		"not on a VIP":    {func(c *config.Config, _ *status.Certificate) { c.Frontends, c.Pools = c.Frontends[:3], c.Pools[:2] }, nil},
		"a wider address": {func(c *config.Config, _ *status.Certificate) { c.Frontends[2].Listen = ":53/udp" }, nil},
		"a wildcard":      {func(_ *config.Config, c *status.Certificate) { c.Names = []string{"*.Example.com"} }, nil},
		"an ordered name": {func(c *config.Config, cert *status.Certificate) {
			c.Frontends[1].TLS.Names, cert.Names = cert.Names, nil
		}, nil},
		"TLS passed on": {func(c *config.Config, _ *status.Certificate) { c.Frontends[1].TLS, c.Frontends[1].Mode = nil, "tcp" }, nil},

		"no port":   {func(c *config.Config, _ *status.Certificate) { c.Frontends[1].Listen = ":444" }, []string{"has no frontend :443"}},
		"only IPv4": {func(c *config.Config, _ *status.Certificate) { c.Frontends[0].Listen = "0.0.0.0:80" }, []string{"has no frontend :80"}},
		"TCP, and not UDP": {func(c *config.Config, _ *status.Certificate) {
			c.Frontends[2].Listen, c.Frontends[2].Mode = ":53", "tcp"
		}, []string{"has no frontend 192.0.2.1:53/udp"}},
		"no TLS":   {func(c *config.Config, _ *status.Certificate) { c.Frontends[1].TLS = nil }, []string{"has no TLS on :443"}},
		"only TLS": {func(c *config.Config, _ *status.Certificate) { c.Frontends[0].TLS = &settings.TLS{} }, []string{"has no plain HTTP on :80"}},
		"no name":  {func(_ *config.Config, c *status.Certificate) { c.Names = []string{"example.com"} }, []string{"has no certificate for www.example.com on :443"}},
		"expired":  {func(_ *config.Config, c *status.Certificate) { c.NotAfter = now }, []string{"has only an expired certificate for www.example.com on :443"}},
		"no pool":  {func(c *config.Config, _ *status.Certificate) { c.Pools = c.Pools[:1] }, []string{"has no pool api"}},
		"a typo":   {func(c *config.Config, _ *status.Certificate) { c.VIPs[0].Address = netip.MustParseAddr("192.0.2.7") }, []string{"has no VIP 192.0.2.1"}},
	} {
		facts := readiness.Facts{Group: "default", Needs: own.Needs, Peers: []readiness.Peer{{Name: "lb2", Offer: describe(c.change).Offer}}}
		var got []string
		for _, g := range new(readiness.Evaluator).Evaluate(now, facts).Gaps {
			got = append(got, g.Lacks...)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", what, got, c.want)
		}
	}
}

func TestABalancerOffersItsLabelHosts(t *testing.T) {
	var b serviceBuilder
	at := netip.MustParseAddrPort("192.0.2.1:80")
	b.labels(&settings.Frontend{}, "g", at)
	b.labels(&settings.Frontend{Labels: &settings.FrontendLabels{Hosts: []string{"a.example"}}}, "g", at)
	if len(b.offered) != 1 || fmt.Sprint(b.needs[0].AnyOf) != "[labels 80 a.example labels 80 *.example labels 80 *]" {
		t.Errorf("%+v", b)
	}
}
