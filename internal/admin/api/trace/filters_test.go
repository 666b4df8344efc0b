package trace_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api/trace"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestFiltersAndHiddenRulesAreListed(t *testing.T) {
	admin := []string{"/admin"}
	routes := []settings.Routes{{
		Frontend: "f", Listen: ":80", Pool: "web",
		Rules: []route.Rule{{Name: "api", Hosts: []string{"api"}, Pool: "api"}, {Name: "admin", Prefixes: admin, Auth: "staff"}},
		Filters: []route.Filter{
			{Name: "office", Prefixes: admin, Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}},
			{Name: "key", SetRequest: [][2]string{{"X-Key", "secret"}}},
		},
	}}
	const both = "[{office [allows only 10.0.0.0/8]} {key [sets request header X-Key]}]"
	for _, tc := range []struct{ url, from, want string }{
		{"http://api/", "", "pool 0 [{key [sets request header X-Key]}] []"},
		{"http://api/admin", "10.0.0.1", "pool 0 " + both + " [rule api hides the password of rule admin"},
		{"http://www/admin", "10.0.0.1", "pool 0 " + both + " []"},
		{"http://www/admin", "192.0.2.1", "refused 403 " + both},
		{"http://api//admin", "", "refused 400"},
	} {
		a, err := trace.Explain(routes, trace.Query{URL: tc.url, From: tc.from})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%s %d %v %v", a.Outcome, a.Status, a.Filters, a.Warnings); !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s from %q: %s, want %s", tc.url, tc.from, got, tc.want)
		}
	}
}

func TestWhatDependsOnTheClientsIdentityIsSaid(t *testing.T) {
	routes := []settings.Routes{{
		Frontend: "f", Listen: ":443", TLS: true, Pool: "web", CertificateHosts: []string{"admin"},
		Filters: []route.Filter{{Name: "staff", NotUsers: []string{"ann"}, Deny: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}}},
	}}
	const filter = `pool [{staff [applies only if the user is not "ann" denies 0.0.0.0/0]}] `
	for host, want := range map[string]string{"www": "[]", "admin": "[clients of this host are asked for a certificate]"} {
		a, err := trace.Explain(routes, trace.Query{URL: "https://" + host, From: "192.0.2.1"})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(a.Outcome, " ", a.Filters, " ", a.Warnings); got != filter+want {
			t.Errorf("%s: %s", host, got)
		}
	}
}

func TestAPreflightGetsTandemsOwnResponse(t *testing.T) {
	routes := []settings.Routes{{Frontend: "f", Listen: ":80", Pool: "web", Filters: []route.Filter{
		{Name: "staff", Auth: "staff"},
		{Name: "cors", Prefixes: []string{"/api"}, AllowOrigins: []string{"https://app"}},
	}}}
	const put = "Access-Control-Request-Method: PUT"
	for _, tc := range []struct{ path, origin, header, want string }{
		{"/api", "https://app", put, "answer 204 cors"},
		{"/api", "https://other", put, "refused 403 cors"},
		{"/api", "https://app", "A: b", "pool 0 staff"},
		{"/", "https://app", put, "pool 0 staff"},
	} {
		a, err := trace.Explain(routes, trace.Query{URL: "http://api" + tc.path, Method: "OPTIONS", Headers: []string{"Origin: " + tc.origin, tc.header}})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%s %d %s", a.Outcome, a.Status, a.Filters[0].Name); got != tc.want {
			t.Errorf("%v: %s", tc, got)
		}
	}
}

func TestARequestWhoseTLSAProxyHasEnded(t *testing.T) {
	for want, f := range map[string]settings.Routes{
		"redirect 301 []":                 {},
		"refused 503 [this is the way of": {BehindProxy: true},
		"pool 0 [this is the way of":      {BehindProxy: true, Pool: "web"},
	} {
		f.Frontend, f.Listen, f.HTTPS = "f", ":80", 443
		a, err := trace.Explain([]settings.Routes{f}, trace.Query{URL: "http://www/", Headers: []string{"X-Forwarded-Proto: https"}})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%s %d %v", a.Outcome, a.Status, a.Warnings); !strings.HasPrefix(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestAGuardRefusesAForgerWhoseAddressIsNotGiven(t *testing.T) {
	everybody := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	routes := []settings.Routes{{Frontend: "f", Listen: ":80", Pool: "web", Filters: []route.Filter{
		{Name: "in", ForwardAuth: &route.ForwardAuth{Pool: "sso", Path: "/", Headers: []string{"X-User"}, Timeout: time.Second}},
		{Name: "guard", Headers: [][2]string{{"X-User", ""}}, Deny: everybody},
	}}}
	for header, want := range map[string]string{"X-User: ann": "refused", "X-Other: ann": "pool"} {
		a, err := trace.Explain(routes, trace.Query{URL: "http://www/", Headers: []string{header}})
		if err != nil || a.Outcome != want {
			t.Errorf("with %s: got %+v, %v; want %s", header, a, err, want)
		}
	}
}
