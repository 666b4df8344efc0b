package lbcore_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestLocalRepliesHaveEachConfiguredHeaderOnce(t *testing.T) {
	const hsts = "Strict-Transport-Security"
	l := withFilters(t,
		route.Filter{SetResponse: [][2]string{{"content-type", "text/x"}, {"Retry-After", "7"}, {"Cache-Control", "max-age=9"}}},
		route.Filter{Prefixes: []string{"/401"}, Auth: "staff"},
		route.Filter{Rule: below("/403"), Deny: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}},
		route.Filter{Prefixes: []string{"/429"}, Rate: &route.Rate{Count: 1, Per: time.Hour, Burst: 1}},
		route.Filter{Rule: below("/503"), RequireBackends: []route.Required{{Pool: "web", Count: 9}}},
		route.Filter{Rule: below("/407"), ForwardAuth: &route.ForwardAuth{Pool: "api", Path: "/", Timeout: time.Minute}},
	)
	l.fe.ResponseHeaders = [][2]string{{hsts, "max-age=1"}}
	l.fe.Rules = []route.Rule{
		{Name: "password", Prefixes: []string{"/rule"}, Auth: "staff"},
		{Name: "moved", Prefixes: []string{"/302"}, Redirect: "/a", SetResponse: [][2]string{{"Location", "/b"}}},
		{Name: "gone", Prefixes: []string{"/410"}, Status: 410},
		{Name: "text", Prefixes: []string{"/200"}, Status: 200, Body: "hello"},
	}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	must(t, l.Pool("api").Set(one(httpBackend(t, "sign-in", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(hsts, "max-age=0")
		http.Error(w, "no", http.StatusProxyAuthRequired)
	}))))
	testenv.Until(t, "both up", func() bool { s := l.Snapshot(); return s.Pools[0].Up == 1 && s.Pools[1].Up == 1 })
	l.expectStatus(t, 200, "www", "/429", "")
	for path, status := range map[string]int{"/401": 401, "/rule": 401, "/403": 403, "/429": 429, "/503": 503, "/407": 407, "/302": 302, "/410": 410, "/200": 200} {
		h, _ := l.expectStatus(t, status, "www", path, "")
		cache := "max-age=9"
		if status == 401 || status == 403 || status == 429 || status == 503 {
			cache = "no-store"
		}
		got := fmt.Sprint(h[hsts], h["Content-Type"], h["Retry-After"], h["Cache-Control"])
		if want := "[max-age=1] [text/x] [7] [" + cache + "]"; got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
		if status == 302 && fmt.Sprint(h["Location"]) != "[/b]" || status == 401 && len(h["Www-Authenticate"]) != 1 {
			t.Errorf("%s: %v", path, h)
		}
	}
}
