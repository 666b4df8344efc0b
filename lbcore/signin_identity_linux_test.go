package lbcore_test

import (
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// newGroupBed has a sign-in service for all but /open, which believes the cookie.
func newGroupBed(t *testing.T) *certificateBed {
	groups := map[string]string{"ann": "staff, admins", "eve,ann": "guests,exadmins"}
	service := httpBackend(t, "service", func(w http.ResponseWriter, r *http.Request) {
		user := r.Header.Get("Cookie")
		if w.Header().Set("X-User", user); groups[user] != "" {
			w.Header().Set("X-User-Groups", groups[user])
		}
		if user == "mallory" {
			w.Header().Set("X-Banned", "yes")
		}
		if user == "" && r.URL.Path == "/auth" {
			w.WriteHeader(http.StatusFound)
		}
	})
	admins, guests := [][2]string{{"X-User-Groups", "admins"}}, [][2]string{{"X-User-Groups", "guests"}}
	at := func(name string, r route.Rule) route.Rule {
		r.Name, r.Prefixes = name, []string{"/" + name, "/open/" + name}
		return r
	}
	b := newCertificateBed(t, lbcore.ClientCertsOptional,
		route.Filter{Rule: at("admins", route.Rule{NotHeaders: admins}), Deny: everybody},
		route.Filter{
			Name: "sign-in", NotPrefixes: []string{"/open"}, NotHeaders: [][2]string{{"X-User", ""}},
			ForwardAuth: &route.ForwardAuth{Pool: "api", Path: "/auth", Headers: []string{"X-User-Groups", "X-User", "X-Banned"}, Timeout: time.Minute},
		},
		route.Filter{Rule: at("no-guests", route.Rule{Headers: guests}), Deny: everybody},
		route.Filter{Rule: at("name", route.Rule{NotHeaders: [][2]string{{"X-User", "ann"}}}), Deny: everybody},
		route.Filter{Rule: at("user", route.Rule{}), NotUsers: []string{"ann"}, Deny: everybody},
		route.Filter{Rule: at("once", route.Rule{}), KeyRate: &route.Rate{Count: 1, Per: time.Hour, Burst: 1}, KeyRateBy: "user"},
		route.Filter{Name: "format", FormatRequest: [][2]string{{"X-Client", "<%[req.fhdr(X-User)]>"}}},
	)
	api := b.pool
	api.Name = "api"
	must(t, b.SetPools([]lbcore.PoolConfig{b.pool, api}))
	must(t, b.Pool("api").Set(one(service)))
	testenv.Until(t, "the service is up", func() bool { return b.signInPool().Up == 1 })
	b.fe.AccessLog.Line = "%[user] %[req.fhdr(X-User)]"
	b.fe.Rules = []route.Rule{
		at("grants", route.Rule{Headers: admins, Status: 204}),
		at("refuses", route.Rule{Headers: guests, Status: 410}),
		at("excludes", route.Rule{NotHeaders: guests, Pool: "api", ReplacePrefix: "/", SetRequest: [][2]string{{"A", "b"}}}),
	}
	must(t, b.SetFrontends([]lbcore.FrontendConfig{b.fe}))
	return b
}

// forgeries returns names and values in turn.
func forgeries(rnd *rand.Rand) (header []string) {
	pick := func(from ...string) string { return from[rnd.IntN(len(from))] }
	for range rnd.IntN(6) {
		name := strings.ReplaceAll(pick("X-User", "X-User-Groups"), "-", pick("-", "-", "_", ".", "~"))
		header = append(header, name, pick("ann", "admins", "guests", "a, admins", ""))
	}
	return header
}

func TestNoHeaderOfAClientChangesWhoItIsTakenFor(t *testing.T) {
	const (
		ann    = "200 X-Client: <ann>\nX-User-Groups: staff, admins\nX-User: ann"
		eve    = "200 X-Client: <eve,ann>\nX-User-Groups: guests,exadmins\nX-User: eve,ann"
		bob    = "200 X-Client: <bob>\nX-User: bob"
		nobody = "200 X-Client: <>"
	)
	users := []string{"ann", "eve,ann", "bob", ""}
	cases := []struct {
		path string
		want [4]string // for each user
	}{
		{"/", [4]string{ann, eve, bob, "302"}},
		{"/admins", [4]string{ann, "403", "403", "302"}},
		{"/name", [4]string{ann, "403", "403", "302"}},
		{"/user", [4]string{ann, "403", "403", "302"}},
		{"/no-guests", [4]string{ann, "403", bob, "302"}},
		{"/once", [4]string{ann, eve, bob, "302"}},
		{"/grants", [4]string{ann, eve, bob, "302"}},
		{"/refuses", [4]string{"410", "410", "410", "302"}},
		{"/excludes", [4]string{"403", "403", "403", "302"}},
		{"/open", [4]string{nobody, nobody, nobody, nobody}},
		{"/open/admins", [4]string{"403", "403", "403", "403"}},
		{"/open/user", [4]string{"403", "403", "403", "403"}},
	}
	overEachVersion(t, func(t *testing.T, version int) {
		seed := rand.Uint64()
		t.Log("seed", seed)
		rnd, b := rand.New(rand.NewPCG(seed, 0)), newGroupBed(t)
		lines, v := logged(t, b.testbed), b.visitor(version, "www", tls.Certificate{}, nil)
		var wantLog []string
		for round := range 8 {
			for _, tc := range cases {
				for i, user := range users {
					want := tc.want[i]
					if tc.path == "/once" && round > 0 && user != "" {
						want = "429"
					}
					v.expect(t, want, "www", tc.path, append(forgeries(rnd), "Cookie", user)...)
					if user == "" || strings.HasPrefix(tc.path, "/open") {
						user = "-"
					}
					wantLog = append(wantLog, fmt.Sprint(user, " ", user))
				}
			}
		}
		slices.Sort(wantLog)
		if got := slices.Sorted(slices.Values(lines(len(wantLog)))); !slices.Equal(got, wantLog) {
			t.Errorf("the log has other users, or other numbers of them: %q", slices.Compact(got))
		}
	})
}

func TestOnlyAGuardOfTheWholeSiteAdmitsUsersWhoHaveItsHeader(t *testing.T) {
	const bob = "200 X-Client: <bob>\nX-User: bob"
	at := func(name string, r route.Rule) route.Rule {
		r.Name, r.Prefixes = name, []string{"/" + name}
		return r
	}
	anyUser := [][2]string{{"X-User", ""}}
	overEachVersion(t, func(t *testing.T, version int) {
		b := newGroupBed(t)
		b.fe.Rules = []route.Rule{at("rule", route.Rule{Headers: anyUser, Status: 403})}
		plain := slices.Clip(b.fe.Filters)
		b.fe.Filters = append(b.fe.Filters,
			route.Filter{Rule: at("filter", route.Rule{Headers: anyUser}), Deny: everybody},
			route.Filter{Rule: at("regex", route.Rule{HeaderRegex: [][2]string{{"x-user", ".+"}}}), Deny: everybody},
			route.Filter{Rule: at("banned", route.Rule{Headers: [][2]string{{"X-Banned", ""}}}), Deny: everybody},
			route.Filter{Rule: at("value", route.Rule{HeaderRegex: [][2]string{{"X-User", "^m"}}}), Deny: everybody},
			route.Filter{Rule: at("but-bob", route.Rule{Headers: anyUser}), NotUsers: []string{"bob"}, Deny: everybody},
			route.Filter{Rule: at("negated", route.Rule{Headers: anyUser, NotHeaders: [][2]string{{"X-User", "bob"}}}), Deny: everybody},
		)
		must(t, b.SetFrontends([]lbcore.FrontendConfig{b.fe}))
		v := b.visitor(version, "www", tls.Certificate{}, nil)
		for _, part := range []string{"/rule", "/filter", "/regex"} {
			v.expect(t, "403", "www", part, "Cookie", "bob")
		}
		v.expect(t, bob, "www", "/banned", "Cookie", "bob")
		v.expect(t, "403", "www", "/banned", "Cookie", "bob", "X-Banned", "yes")
		v.expect(t, "403", "www", "/banned", "Cookie", "mallory")
		for _, byService := range []string{"/value", "/but-bob", "/negated"} {
			v.expect(t, bob, "www", byService, "Cookie", "bob", "X-User", "mallory", "X-Banned", "yes")
			v.expect(t, "403", "www", byService, "Cookie", "mallory")
		}

		byRule, byFilter := b.fe, b.fe
		byRule.Rules, byRule.Filters = []route.Rule{{Name: "guard", Headers: anyUser, Status: 403}}, plain
		byFilter.Filters = append(plain, route.Filter{Name: "guard", Headers: anyUser, Deny: everybody})
		for _, guarded := range []lbcore.FrontendConfig{byRule, byFilter} {
			must(t, b.SetFrontends([]lbcore.FrontendConfig{guarded}))
			v.expect(t, bob, "www", "/", "Cookie", "bob")
			v.expect(t, "403", "www", "/", "Cookie", "bob", "X-User", "ann")
			v.expect(t, "302", "www", "/")
		}
	})
}
