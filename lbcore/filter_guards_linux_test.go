package lbcore_test

import (
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// Each kind of protection for /admin must cover the other paths that reach the same page, and leave routing alone.
func TestProtectionCoversOtherCaseAndRewrittenPaths(t *testing.T) {
	office := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	once := &route.Rate{Count: 1, Per: time.Hour, Burst: 1}
	admin := func(change func(*route.Rule)) route.Rule {
		r := route.Rule{Name: "admin", Prefixes: []string{"/admin"}, NotPrefixes: []string{"/admin/public"}}
		change(&r)
		return r
	}
	plain := admin(func(*route.Rule) {})
	signIn := &route.ForwardAuth{Pool: "absent", Path: "/", Timeout: time.Second}
	for name, tc := range map[string]struct {
		rule   route.Rule
		filter route.Filter
		want   int
	}{
		"a filter's password":    {filter: route.Filter{Rule: admin(func(r *route.Rule) { r.Auth = "staff" })}, want: 401},
		"a filter's allow":       {filter: route.Filter{Rule: plain, Allow: office}, want: 403},
		"a filter's certificate": {filter: route.Filter{Rule: admin(func(r *route.Rule) { r.NotSubjects = []string{"*"} }), Deny: everybody}, want: 403},
		"a filter's API key":     {filter: route.Filter{Rule: admin(func(r *route.Rule) { r.NotHeaders = [][2]string{{"X-Key", "k"}} }), Deny: everybody}, want: 403},
		"a filter's sign-in":     {filter: route.Filter{Rule: plain, ForwardAuth: signIn}, want: 503},
		"a filter's rate":        {filter: route.Filter{Rule: admin(func(r *route.Rule) { r.Rate = once })}, want: 429},
		"a filter's rate by key": {filter: route.Filter{Rule: plain, KeyRate: once, KeyRateBy: "header:X-Key"}, want: 429},
		"a rule's password":      {rule: admin(func(r *route.Rule) { r.Auth = "staff" }), want: 401},
		"a rule's refusal":       {rule: admin(func(r *route.Rule) { r.Status = 410 }), want: 410},
		"a rule's rate":          {rule: admin(func(r *route.Rule) { r.Rate = once }), want: 429},
		"a rule's redirect":      {rule: admin(func(r *route.Rule) { r.NotSources, r.Redirect = office, "/login" }), want: 302},
		"a rule's own filter": {
			rule:   admin(func(r *route.Rule) { r.Filters = []string{"office"} }),
			filter: route.Filter{Rule: route.Rule{Name: "office"}, Attached: true, Allow: office}, want: 403,
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := withRules(t, "web")
			l.fe.Auth = []lbcore.Auth{{Name: "staff", Users: map[string]string{"ann": secretHash}}}
			l.fe.Rules = []route.Rule{
				{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/"},
				{Name: "old", Regex: `^/old/(.*)\.cgi$`, Rewrite: "/$1"},
				{Name: "api", Prefixes: []string{"/api"}, Pool: "api"},
			}
			if tc.rule.Name != "" {
				l.fe.Rules = append(l.fe.Rules, tc.rule)
			}
			if tc.filter.Name != "" {
				l.fe.Filters = []route.Filter{tc.filter}
			}
			must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
			if tc.want == 429 {
				l.expectStatus(t, 200, "www", "/admin", "")
			}
			for _, path := range []string{
				"/admin/users", "/Admin/users", "/ADMIN", "/%41dmin", "/adm%C4%B1n", "/Admin/public", "/admin/Public", "/Admin;x/users",
				"/v2/admin/users", "/v2/Admin", "/v2//admin", "/v2/%2Fadmin", "/v2/;x/admin", "/old/admin/users.cgi",
			} {
				l.expectStatus(t, tc.want, "www", path, "")
			}
			for path, want := range map[string]string{
				"/admin/public/a": "web POST www /admin/public/a", "/v2/admin/public": "web POST www /admin/public",
				"/Administrator": "web POST www /Administrator", "/API": "web POST www /API", "/V2/admin": "web POST www /V2/admin",
			} {
				if _, body := l.expectStatus(t, 200, "www", path, ""); body != want {
					t.Errorf("%s: %q, want %q", path, body, want)
				}
			}
			if tc.want == 401 {
				if _, body := l.expectStatus(t, 200, "www", "/v2/Admin/users", basic("ann", "secret")); body != "web POST www /Admin/users" {
					t.Errorf("after the password: %q", body)
				}
			}
		})
	}
}

func TestARequestMeetsThePasswordsOfAllRulesThatCoverIt(t *testing.T) {
	l := withFilters(t)
	l.fe.Rules = []route.Rule{
		{Name: "root", Prefixes: []string{"/root"}, Auth: "root", Pool: "api"},
		{Name: "rest", Auth: "staff"},
	}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectStatus(t, 401, "www", "/Root", basic("bob", "secret"))
	l.expectStatus(t, 200, "www", "/other", basic("bob", "secret"))
	if _, body := l.expectStatus(t, 200, "www", "/Root", basic("ann", "secret")); body != "web POST www /Root" {
		t.Errorf("routing is not exact: %q", body)
	}
}

func TestOnlyALowerLimitOfTheBodyCoversOtherSpellings(t *testing.T) {
	l := withRules(t, "web")
	l.fe.Limits.Body = 20
	l.fe.Rules = []route.Rule{
		{Name: "small", Prefixes: []string{"/small"}, BodyLimit: 10},
		{Name: "large", Prefixes: []string{"/large"}, BodyLimit: 30},
		{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/", BodyLimit: 40},
	}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	for _, tc := range []struct {
		path       string
		size, want int
	}{{"/Small", 10, 200}, {"/Small", 11, 413}, {"/v2/small", 11, 413}, {"/Large", 21, 413}, {"/v2/large", 40, 200}} {
		resp, err := http.Post("http://"+l.addr+tc.path, "text/plain", strings.NewReader(strings.Repeat("x", tc.size)))
		must(t, err)
		if resp.Body.Close(); resp.StatusCode != tc.want {
			t.Errorf("%d bytes to %s: %d, want %d", tc.size, tc.path, resp.StatusCode, tc.want)
		}
	}
	http.DefaultClient.CloseIdleConnections()
}

// On a server that tells letter case apart, /Static/me may be somebody's own page.
func TestOnlyTheKeysThatProtectCoverOtherPaths(t *testing.T) {
	for _, attached := range []bool{false, true} {
		l := identityBed(t)
		static := route.Filter{
			Name: "static", Prefixes: []string{"/static"}, Auth: "staff", Attached: attached,
			FormatRequest:  [][2]string{{"X-User", "%[user]"}},
			SetResponse:    [][2]string{{"Cache-Control", "public"}},
			AddResponse:    [][2]string{{"X-Frame-Options", "DENY"}},
			RemoveResponse: []string{"Content-Type"},
			FormatResponse: [][2]string{{"X-Server", "%s"}},
			AllowOrigins:   []string{"*"},
		}
		l.fe.Filters = []route.Filter{static}
		l.fe.Rules = []route.Rule{{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/"}}
		if attached {
			l.fe.Rules = append(l.fe.Rules, route.Rule{Name: "static", Prefixes: static.Prefixes, Filters: []string{"static"}})
		}
		must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
		for path, whole := range map[string]bool{"/static/a": true, "/%73tatic/a": true, "/Static/me": false, "/v2/static/a": true, "/v2/Static/me": false} {
			l.expectStatus(t, 401, "www", path, "")
			header, seen := l.expectStatus(t, 200, "www", path, "Origin: https://a.example\r\n"+basic("ann", "secret"))
			if seen != "X-User: ann" {
				t.Errorf("%s: the app has seen %q", path, seen)
			}
			if header.Get("X-Frame-Options") != "DENY" || header.Get("Content-Type") != "" {
				t.Errorf("%s, attached %v: the response is not restricted: %v", path, attached, header)
			}
			for _, name := range []string{"Cache-Control", "X-Server", "Access-Control-Allow-Origin"} {
				if _, has := header[name]; has != whole {
					t.Errorf("%s, attached %v: %s is %q", path, attached, name, header[name])
				}
			}
		}

		preflight, err := http.NewRequest("OPTIONS", "http://"+l.addr+"/v2/static/a", nil)
		must(t, err)
		preflight.Close, preflight.Header = true, http.Header{"Origin": {"https://a.example"}, "Access-Control-Request-Method": {"GET"}}
		resp, err := http.DefaultClient.Do(preflight)
		must(t, err)
		if resp.Body.Close(); resp.StatusCode != 204 {
			t.Errorf("attached %v: a rewritten preflight gets a %d", attached, resp.StatusCode)
		}

		static.RequireBackends = []route.Required{{Pool: "web", Count: 2}}
		l.fe.Filters = []route.Filter{static}
		must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
		l.expectStatus(t, 503, "www", "/static/a", basic("ann", "secret"))
		l.expectStatus(t, 200, "www", "/Static/me", basic("ann", "secret"))
	}
}
