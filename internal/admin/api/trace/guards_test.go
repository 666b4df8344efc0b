package trace_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/api/trace"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestProtectionOfOtherSpellingsIsExplained(t *testing.T) {
	routes := []settings.Routes{{
		Frontend: "f", Listen: ":80", Pool: "web",
		Rules: []route.Rule{
			{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/"},
			{Name: "admin", Prefixes: []string{"/admin"}, Auth: "staff"},
			{Name: "git", Prefixes: []string{"/.git"}, Status: 404},
			{Name: "login", Prefixes: []string{"/staff"}, NotHeaders: [][2]string{{"Cookie", ""}}, Redirect: "/login"},
			{Name: "upload", Prefixes: []string{"/upload"}, BodyLimit: 10},
			{Name: "api", Prefixes: []string{"/api"}, ReplacePrefix: "/", Pool: "api"},
		},
		Filters: []route.Filter{{
			Name: "office", Prefixes: []string{"/office"}, Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		}},
	}}
	for path, want := range map[string]string{
		"/Office":     "refused 403",
		"/v2/office":  "refused 403",
		"/Admin":      "pool 0 /Admin [rule admin also demands a password of staff,",
		"/v2/admin":   "pool 0 /admin [rule admin also demands a password of staff,",
		"/v2/.GIT":    "answer 404  [rule git refuses the request,",
		"/Staff":      "redirect 302  [rule login redirects the request,",
		"/Upload":     "pool 0 /Upload [rule upload also limits the body to 10 bytes",
		"/api/office": "pool 0 /office []",
		"/.git":       "answer 404  []",
		"/v2/shop":    "pool 0 /shop []",
	} {
		a, err := trace.Explain(routes, trace.Query{URL: "http://www" + path, From: "192.0.2.1"})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%s %d %s %v", a.Outcome, a.Status, a.Sends, a.Warnings); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
}

func TestAnotherSpellingShowsOnlyTheEffectsThatProtect(t *testing.T) {
	const widened = "[{static [demands a password of staff adds response header X-Frame-Options]}]"
	const whole = "[{static [demands a password of staff sets response header X-Frame-Options sets response header Cache-Control]}]"
	for _, attached := range []bool{false, true} {
		static := route.Filter{
			Name: "static", Prefixes: []string{"/static"}, Auth: "staff", Attached: attached,
			SetResponse: [][2]string{{"X-Frame-Options", "DENY"}, {"Cache-Control", "public"}},
		}
		rules := []route.Rule{{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/"}}
		if attached {
			rules = append(rules, route.Rule{Name: "static", Prefixes: static.Prefixes, Filters: []string{"static"}})
		}
		routes := []settings.Routes{{Frontend: "f", Listen: ":80", Pool: "web", Rules: rules, Filters: []route.Filter{static}}}
		for path, want := range map[string]string{"/static/a": whole, "/Static/me": widened, "/v2/static/a": whole, "/v2/Static/me": widened} {
			a, err := trace.Explain(routes, trace.Query{URL: "http://www" + path})
			if err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(a.Filters); got != want {
				t.Errorf("%s, attached %v: %s, want %s", path, attached, got, want)
			}
		}
	}
}
