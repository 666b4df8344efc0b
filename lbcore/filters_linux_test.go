package lbcore_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// withFilters is a bed whose only rule sends the host "api" to the pool of that name.
func withFilters(t *testing.T, filters ...route.Filter) *testbed {
	l := withRules(t, "web", route.Rule{Name: "api", Hosts: []string{"api"}, Pool: "api", SetRequest: [][2]string{{"X-Seen", "rule"}}})
	for i := range filters {
		filters[i].Name = fmt.Sprint(i)
	}
	l.fe.Filters = filters
	l.fe.Auth = []lbcore.Auth{
		{Name: "staff", Users: map[string]string{"ann": secretHash, "bob": secretHash}},
		{Name: "root", Users: map[string]string{"ann": secretHash}},
	}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	return l
}

func below(prefix string) route.Rule { return route.Rule{Prefixes: []string{prefix}} }

// expectStatus sends a POST on a new connection.
func (l *testbed) expectStatus(t *testing.T, want int, host, path, header string) (http.Header, string) {
	t.Helper()
	c := l.dial()
	c.send(fmt.Sprintf("POST %s HTTP/1.1\r\nHost: %s\r\nContent-Length: 2\r\n%s\r\nhi", path, host, header))
	resp, body := c.response(t, "POST")
	if resp.StatusCode != want {
		t.Errorf("%s%s with %.60q: %d, want %d", host, path, header, resp.StatusCode, want)
	}
	return resp.Header, body
}

func TestEveryFilterThatFitsApplies(t *testing.T) {
	loopback, other := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	l := withFilters(t,
		route.Filter{Prefixes: []string{"/admin"}, NotPrefixes: []string{"/admin/public"}, Auth: "staff"},
		route.Filter{Prefixes: []string{"/admin/root"}, Auth: "root"},
		route.Filter{Rule: below("/denied"), Allow: loopback, Deny: loopback},
		route.Filter{Rule: below("/office"), Allow: other},
		route.Filter{Rule: below("/local"), Allow: loopback},
		route.Filter{Paths: []string{"/login"}, Rate: &route.Rate{Count: 1, Per: time.Hour, Burst: 1}},
	)
	l.expectStatus(t, 401, "api", "/admin/root", basic("bob", "secret")) // the first filter suspends, and the second still applies
	for _, host := range []string{"www", "api"} {
		for path, want := range map[string]int{
			"/": 200, "/admin": 401, "/%61dmin/x": 401, "/admin;x": 401, "/admin/public/a": 200, "/denied": 403, "/office": 403, "/local": 200,
			"//admin": 400, "/admin%2Fx": 400, "/%2561dmin": 400, "/admin/public/../x": 400, "/admin/public/..;/x": 400, "/;/denied": 400,
			"//other": 200, "/style.css;jsessionid=1": 200, "/100%25": 200,
		} {
			l.expectStatus(t, want, host, path, "")
		}
		l.expectStatus(t, 401, host, "/admin", basic("ann", "wrong"))
		l.expectStatus(t, 200, host, "/admin", basic("bob", "secret"))
		l.expectStatus(t, 401, host, "/admin/root", basic("bob", "secret"))
	}
	if _, body := l.expectStatus(t, 200, "api", "/admin/root", basic("ann", "secret")); body != "api POST api /admin/root" {
		t.Errorf("the rule did not route it: %q", body)
	}
	l.expectStatus(t, 200, "api", "/login", "")
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe})) // a reload keeps the counts
	l.expectStatus(t, 429, "www", "/login", "")
}

func TestFiltersChangeHeadersInOrder(t *testing.T) {
	l := withFilters(t,
		route.Filter{AddRequest: [][2]string{{"X-Seen", "first"}}, SetResponse: [][2]string{{"X-From", "filter"}}},
		route.Filter{Prefixes: []string{"/set"}, SetRequest: [][2]string{{"X-Seen", "second"}}, RemoveRequest: []string{"X-User"}, RemoveResponse: []string{"Server"}},
		route.Filter{
			Rule:         below("/edit"),
			EditRequest:  []route.HeaderEdit{{Name: "X-User", Pattern: "^https://([a-z]+)", Replacement: "http://$1:80"}},
			EditResponse: []route.HeaderEdit{{Name: "Server", Pattern: "p", Replacement: "m"}},
		},
		route.Filter{Prefixes: []string{"/closed"}, Auth: "staff"},
	)
	for path, want := range map[string]string{
		"/":     "rule|first https://a/b|other app [filter]",
		"/set":  "second   [filter]",
		"/edit": "rule|first http://a:80/b|other amp [filter]",
	} {
		h, _ := l.expectStatus(t, 200, "api", path, "X-Seen: client\r\nX-User: https://a/b\r\nX_User: other\r\n")
		if got := fmt.Sprint(h.Get("X-Seen"), " ", h.Get("X-User"), " ", h.Get("Server"), " ", h.Values("X-From")); got != want {
			t.Errorf("%s: %q, want %q", path, got, want)
		}
	}
	if h, _ := l.expectStatus(t, 401, "api", "/closed", ""); h.Get("X-From") != "filter" || h.Get("WWW-Authenticate") == "" {
		t.Errorf("a local reply has %v", h)
	}
}

func TestAFilterSetsTheTimeoutAndTurnsCompressionOff(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery == "slow" {
			<-r.Context().Done()
		}
		w.Header().Set("ETag", `"1"`)
		fmt.Fprint(w, strings.Repeat("text ", 100))
	})), longChecks, compressing, distinctTimeouts, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Filters = []route.Filter{{Name: "poll", Prefixes: []string{"/poll"}, NoCompression: true, ServerTimeout: 2 * serverTimeout}}
	})
	for path, want := range map[string]string{"/": `gzipW/"1"`, "/poll": `"1"`, "//poll": `"1"`} {
		if h, _ := l.expectStatus(t, 200, "x", path, "Accept-Encoding: gzip\r\n"); h.Get("Content-Encoding")+h.Get("ETag") != want {
			t.Errorf("%s: %v", path, h)
		}
	}
	for path, timeout := range map[string]time.Duration{"/?slow": serverTimeout, "/poll?slow": 2 * serverTimeout} {
		c := l.send(path)
		l.after(timeout, path+" is answered", c.readable)
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 504 {
			t.Errorf("%s: status %d", path, resp.StatusCode)
		}
	}
}

func TestAFilterAsksASignInService(t *testing.T) {
	ask := &route.ForwardAuth{Pool: "api", Path: "/check?a=b", Headers: []string{"X-User"}, Timeout: time.Minute}
	hasty, silent := *ask, make(chan struct{})
	hasty.Timeout = 10 * time.Millisecond
	l := withFilters(t, route.Filter{Rule: below("/app"), ForwardAuth: ask}, route.Filter{Rule: below("/hasty"), ForwardAuth: &hasty})
	must(t, l.Pool("api").Set(one(httpBackend(t, "sign-in", func(w http.ResponseWriter, r *http.Request) {
		switch h := r.Header; h.Get("Cookie") {
		case "ann":
			w.Header().Set("X-User", "ann")
			w.Header().Set("X-Seen", "not named")
			w.Header().Set("Set-Cookie", "fresh=1")
		case "nameless":
		case "broken":
			w.WriteHeader(500)
		case "silent":
			close(silent)
			<-r.Context().Done()
		case "mallory":
			http.Error(w, "not you", http.StatusForbidden)
		default:
			w.Header()["Set-Cookie"] = []string{"a=1", "b=2"}
			w.Header().Set("Location", fmt.Sprint("/login/", r.Method, r.RequestURI, h["X-Forwarded-Method"], h["X-Forwarded-Host"], h["X-Forwarded-Uri"], h["X-Forwarded-For"], h["X-User"]))
			w.WriteHeader(http.StatusFound)
		}
	}))))
	testenv.Until(t, "both up", func() bool { s := l.Snapshot(); return s.Pools[0].Up == 1 && s.Pools[1].Up == 1 })
	const forged = "X-User: root\r\nX_User: root\r\nX-Forwarded-Uri: /public\r\nX-Forwarded-For: 10.0.0.1\r\n"
	h, _ := l.expectStatus(t, 302, "www", "/app?q", forged)
	if h.Get("Location") != "/login/GET/check?a=b[POST] [www] [/app?q] [127.0.0.1] []" || len(h["Set-Cookie"]) != 2 {
		t.Errorf("the redirect has %v", h)
	}
	h, body := l.expectStatus(t, 200, "www", "/app", forged+"Cookie: ann\r\nConnection: X-User\r\n")
	if h.Get("X-User") != "ann" || h.Get("X-Seen") != "" || h.Get("Set-Cookie") != "fresh=1" || body != "web POST www /app" {
		t.Errorf("signed in: %v %q", h, body)
	}
	for _, path := range []string{"/app", "/public"} {
		if h, _ := l.expectStatus(t, 200, "www", path, forged+"Cookie: nameless\r\n"); h.Get("X-User") != "" {
			t.Errorf("%s: the app got the client's X-User: %q", path, h.Get("X-User"))
		}
	}
	if _, body := l.expectStatus(t, 403, "www", "/app", "Cookie: mallory\r\n"); body != "not you\n" {
		t.Errorf("the refusal says %q", body)
	}
	l.expectStatus(t, 503, "www", "/app", "Cookie: broken\r\n")
	c := l.dial()
	c.send("GET /hasty HTTP/1.1\r\nHost: www\r\nCookie: silent\r\n\r\n")
	<-silent
	l.after(hasty.Timeout, "the sign-in is given up", c.readable)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 {
		t.Errorf("a silent service: %s", resp.Status)
	}
	must(t, l.Pool("api").Set(nil))
	l.expectStatus(t, 503, "www", "/app", "Cookie: ann\r\n")
}

func TestASignInServiceCanBeAskedByItsOwnName(t *testing.T) {
	l := withFilters(t, route.Filter{ForwardAuth: &route.ForwardAuth{Pool: "api", Host: "sso.example:9091", Path: "/", Timeout: time.Minute}})
	must(t, l.Pool("api").Set(one(httpBackend(t, "sign-in", func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, r.Host+" for "+r.Header.Get("X-Forwarded-Host"), http.StatusForbidden)
	}))))
	c := l.dial()
	c.send("GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n")
	if _, body := c.response(t, "GET"); body != "sso.example:9091 for shop.example\n" {
		t.Errorf("the service was asked as %q", body)
	}
}

func TestAFilterRequiresBackendsOnlyForItsPools(t *testing.T) {
	require := func(pool string, count int) []route.Required { return []route.Required{{Pool: pool, Count: count}} }
	l := withFilters(t,
		route.Filter{Rule: below("/one"), RequireBackends: require("api", 1)},
		route.Filter{Rule: below("/two"), RequireBackends: require("api", 2)},
		route.Filter{Rule: below("/none"), RequireBackends: require("missing", 1), Pools: []string{"api"}},
	)
	testenv.Until(t, "both up", func() bool { s := l.Snapshot(); return s.Pools[0].Up == 1 && s.Pools[1].Up == 1 })
	l.expectStatus(t, 200, "www", "/one", "")
	l.expectStatus(t, 503, "www", "/two", "")
	l.expectStatus(t, 200, "www", "/none", "")
	l.expectStatus(t, 503, "api", "/none", "")
}

func TestARuleSplitsByWeightAndKeepsStickyClients(t *testing.T) {
	l := withRules(t, "", route.Rule{Name: "canary", Split: []route.Share{{Pool: "web", Weight: 3}, {Pool: "api", Weight: 1}}})
	web := l.pool
	web.Sticky = &lbcore.StickyConfig{Cookie: "lb", Secrets: [][]byte{[]byte("0123456789abcdef")}}
	api := web
	api.Name = "api"
	must(t, l.SetPools([]lbcore.PoolConfig{web, api}))
	c, cookie := l.dial(), ""
	count := func(n int, header string) (canary int) {
		for range n {
			c.send("GET / HTTP/1.1\r\nHost: x\r\n" + header + "\r\n")
			if resp, body := c.response(t, "GET"); resp.StatusCode != 200 {
				t.Fatal(resp.Status)
			} else if strings.HasPrefix(body, "api") {
				canary++
				cookie, _, _ = strings.Cut(resp.Header.Get("Set-Cookie"), ";")
			}
		}
		return canary
	}
	if n := count(600, ""); n < 90 || n > 210 { // more than 5 standard deviations
		t.Errorf("the canary got %d of 600, want about 150", n)
	}
	header := "Cookie: " + cookie + "\r\n"
	if n := count(30, header); n != 30 {
		t.Errorf("%d of 30 requests with its cookie reached the canary", n)
	}
	l.fe.Rules = []route.Rule{{Name: "canary", Split: []route.Share{{Pool: "web", Weight: 3}, {Pool: "api"}}}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	if n := count(30, header); n != 0 {
		t.Errorf("%d requests reached a pool of weight 0", n)
	}
}

func TestTheNumberOfHeaderFieldsCanBeRaised(t *testing.T) {
	l, many := withFilters(t), strings.Repeat("A: b\r\n", 150)
	l.expectStatus(t, 431, "x", "/", many)
	l.fe.Limits.Fields = 200
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectStatus(t, 200, "x", "/", many)
}

func TestAmbiguousPathsAreRefusedOnlyWhereProtectionDiffers(t *testing.T) {
	l := withRules(t, "web",
		route.Rule{Name: "closed", Prefixes: []string{"/closed"}, Status: 403},
		route.Rule{Name: "api", Prefixes: []string{"/api"}, Pool: "api"},
		route.Rule{Name: "css", Regex: `\.css$`, Pool: "api"},
	)
	for path, want := range map[string]int{
		"/style.css;jsessionid=1": 200, "//api/x": 200, "/100%25": 200,
		"//closed": 400, "/secret;.css": 400, "/api/../closed": 400,
		"/100%": 200,
	} {
		l.expectStatus(t, want, "x", path, "")
	}
}

func TestAStrayPercentSignIsEscapedWherePathsAreProtected(t *testing.T) {
	l := withFilters(t, route.Filter{Prefixes: []string{"/admin", "/50%25"}, Auth: "staff"})
	for path, want := range map[string]int{
		"/admin/%": 401, "/50%": 401, "/%%36%31dmin": 400, "/%6%31dmin": 400, "/%25%36%31dmin": 400, "/a/%2%65%2%65/admin": 400,
	} {
		l.expectStatus(t, want, "api", path, "")
	}
	for path, want := range map[string]string{
		"/sale-50%.png?a=%":             "/sale-50%25.png?a=%",
		"/%u0061dmin":                   "/%25u0061dmin",
		"/admin/%41%":                   "/admin/%41%25", // it waits for the password's check
		"/" + strings.Repeat("%", 3000): "/" + strings.Repeat("%25", 3000),
	} {
		if _, got := l.expectStatus(t, 200, "api", path, basic("ann", "secret")); got != "api POST api "+want {
			t.Errorf("%.40s reaches the backend as %.60q", path, got)
		}
	}
}
