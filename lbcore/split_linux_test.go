package lbcore_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// withCanary is a bed that splits its requests between the sticky pools "web" and "api".
func withCanary(t *testing.T, filters ...route.Filter) *testbed {
	l := withFilters(t, filters...)
	l.fe.Rules = []route.Rule{{Name: "split", Split: []route.Share{{Pool: "web", Weight: 1}, {Pool: "api", Weight: 1}}}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	web := l.pool
	web.Sticky = &lbcore.StickyConfig{Cookie: "lb", Secrets: [][]byte{[]byte("0123456789abcdef")}}
	api := web
	api.Name = "api"
	must(t, l.SetPools([]lbcore.PoolConfig{web, api}))
	testenv.Until(t, "both up", func() bool { s := l.Snapshot(); return s.Pools[0].Up == 1 && s.Pools[1].Up == 1 })
	return l
}

func TestASplitKeepsVisitorsWithAPoolThatHasABackend(t *testing.T) {
	l, cookie := withCanary(t), ""
	for cookie == "" {
		if h, body := l.expectStatus(t, 200, "x", "/", ""); strings.HasPrefix(body, "api") {
			cookie, _, _ = strings.Cut(h.Get("Set-Cookie"), ";")
		}
	}
	expectAll := func(what, want, header string, backends ...lbcore.BackendConfig) {
		t.Helper()
		must(t, l.Pool("api").Set(backends))
		testenv.Until(t, "the canary is ready", func() bool {
			for _, p := range l.Snapshot().Pools {
				if p.Name == "api" {
					return p.Up == min(1, len(backends))
				}
			}
			return false
		})
		for range 30 {
			if _, body := l.expectStatus(t, 200, "x", "/", header); !strings.HasPrefix(body, want) {
				t.Fatalf("%s: %q, want %s", what, body, want)
			}
		}
	}
	var own lbcore.BackendConfig
	for b := range l.Pool("api").Backends() {
		own = lbcore.BackendConfig{ID: b.ID, Addr: b.Addr, Drain: true}
	}
	second, header := httpBackend(t, "second", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "second") }), "Cookie: "+cookie+"\r\n"
	expectAll("its backend drains", "second", header, own, second)
	expectAll("its backend has left", "second", header, second)
	expectAll("its pool is empty", "web", header)
	expectAll("a new visitor", "web", "")
	must(t, l.Pool("web").Set(nil))
	l.expectStatus(t, 503, "x", "/", header)
}

func TestAFilterForOnePoolOfASplit(t *testing.T) {
	canary := []string{"api"}
	l := withCanary(t,
		route.Filter{SetRequest: [][2]string{{"X-Seen", "canary"}}, SetResponse: [][2]string{{"X-From", "canary"}}, Pools: canary},
		route.Filter{Prefixes: []string{"/admin"}, Auth: "staff", Pools: canary},
		route.Filter{Rule: below("/denied"), Deny: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, Pools: canary},
	)
	for range 30 {
		h, body := l.expectStatus(t, 200, "x", "/", "")
		if is := strings.HasPrefix(body, "api"); is != (h.Get("X-Seen") == "canary") || is != (h.Get("X-From") == "canary") {
			t.Fatalf("%q with %v", body, h)
		}
		l.expectStatus(t, 401, "x", "/admin", "") // otherwise a client could try again until it draws the other pool
		l.expectStatus(t, 403, "x", "/denied", "")
	}
}

func TestAPoolInMaintenanceKeepsItsShareOfASplit(t *testing.T) {
	l, cookie := withCanary(t), ""
	for cookie == "" {
		if h, body := l.expectStatus(t, 200, "x", "/", ""); strings.HasPrefix(body, "web") {
			cookie, _, _ = strings.Cut(h.Get("Set-Cookie"), ";")
		}
	}
	l.Pool("web").KeepShare(true)
	must(t, l.Pool("web").Set(nil))
	for range 30 {
		l.expectStatus(t, 503, "x", "/", "Cookie: "+cookie+"\r\n")
	}
	for _, want := range []int{503, 200} {
		testenv.Until(t, fmt.Sprint("a new visitor gets ", want), func() bool {
			resp, err := http.Get(l.url("/"))
			must(t, err)
			resp.Body.Close()
			return resp.StatusCode == want
		})
	}
	l.Pool("web").KeepShare(false)
	l.expectStatus(t, 200, "x", "/", "Cookie: "+cookie+"\r\n")
}
