package lbcore_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestAnAttachedFilterAppliesOnlyToItsRules(t *testing.T) {
	l := withFilters(t,
		route.Filter{Attached: true, Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}},
		route.Filter{Attached: true, ForwardAuth: &route.ForwardAuth{Pool: "none", Path: "/", Headers: []string{"X-User"}, Timeout: time.Second}},
	)
	l.fe.Rules = []route.Rule{
		{Name: "office", Prefixes: []string{"/office"}, Filters: []string{"0"}},
		{Name: "signin", Prefixes: []string{"/signin"}, Filters: []string{"1"}},
		{Name: "lost", Prefixes: []string{"/lost"}, Filters: []string{"2"}},
		{Name: "api", Hosts: []string{"api"}, Pool: "api"},
	}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	for path, want := range map[string]int{"/office": 403, "//office": 400, "/signin": 503, "/lost": 503} {
		l.expectStatus(t, want, "www", path, "")
	}
	if h, _ := l.expectStatus(t, 200, "api", "/", "X-User: ann\r\n"); h.Get("X-User") != "ann" {
		t.Errorf("the filter of a rule for another pool has removed a header: %v", h)
	}
	if h, _ := l.expectStatus(t, 200, "www", "/", "X-User: ann\r\n"); h.Get("X-User") != "" {
		t.Errorf("a client has named itself to the pool of the sign-in: %v", h)
	}
}

func TestAURLRedirectComesBeforeThePassword(t *testing.T) {
	l := withFilters(t)
	l.fe.Rules = []route.Rule{{Name: "all", Auth: "staff", URLRedirects: []route.URLRedirect{
		{Pattern: `/same$`, Replacement: "/same"},
		{Pattern: `^http://www\.([^/]*)`, Replacement: "https://$1", Permanent: true},
	}}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	if h, _ := l.expectStatus(t, 308, "www.example.com", "/a%20b?c", "X-Forwarded-Proto: https\r\n"); h.Get("Location") != "https://example.com/a%20b?c" {
		t.Errorf("redirected to %q", h.Get("Location"))
	}
	l.expectStatus(t, 401, "example.com", "/same", "")
}
