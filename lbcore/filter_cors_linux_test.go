package lbcore_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

const appOrigin = "https://app.example"

// corsOf describes the status, Vary and the headers of CORS.
func corsOf(resp *http.Response) string {
	var all []string
	for name, values := range resp.Header {
		if short, is := strings.CutPrefix(name, "Access-Control-"); is || name == "Vary" {
			all = append(all, short+"="+strings.Join(values, "|"))
		}
	}
	slices.Sort(all)
	return strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", strings.Join(all, " ")))
}

func TestCORS(t *testing.T) {
	var at string
	l := newTestbed(t, one(httpBackend(t, "b", asAsked)), withHTTP3(t, &at), filtering(
		route.Filter{Prefixes: []string{"/closed"}, Auth: "staff"},
		route.Filter{Rule: below("/app"), ForwardAuth: &route.ForwardAuth{Pool: "web", Path: "/?status=401&Access-Control-Allow-Origin=*", Timeout: time.Minute}},
		route.Filter{Rule: below("/denied"), Deny: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}},
		route.Filter{Rule: below("/down"), RequireBackends: []route.Required{{Pool: "web", Count: 2}}},
		route.Filter{NotPrefixes: []string{"/own"}, AllowOrigins: []string{appOrigin}, AllowCredentials: true},
		route.Filter{
			Rule:         below("/public"),
			AllowOrigins: []string{"*"}, AllowMethods: []string{"PUT", "DELETE"}, AllowHeaders: []string{"X-A"}, ExposeHeaders: []string{"X-B"}, PreflightMaxAge: time.Minute,
		},
		route.Filter{Prefixes: []string{"/vary"}, SetResponse: [][2]string{{"Vary", "Cookie"}}},
	))
	const (
		allowed   = " Allow-Credentials=true Allow-Origin=" + appOrigin + " Vary="
		varies    = " Vary=Origin, Access-Control-Request-Method, Access-Control-Request-Headers"
		preflight = "204 Allow-Credentials=true Allow-Headers=authorization,x-a Allow-Methods=PATCH Allow-Origin=" + appOrigin + varies
		appsOwn   = "?Access-Control-Allow-Origin=*&Access-Control-Allow-Credentials=true&Vary=Accept,+origin"
	)
	eachVersion(t, l, at, func(t *testing.T, c *http.Client, url string) {
		for _, tc := range [][4]string{
			{"GET", "/", appOrigin, "200" + allowed + "Origin"},
			{"GET", "/", "", "200 Vary=Origin"},
			{"GET", "/" + appsOwn, appOrigin, "200" + allowed + "Accept, origin"},
			{"GET", "/" + appsOwn, "https://evil.example", "200 Vary=Accept, origin"},
			{"GET", "/?Vary=Accept", appOrigin, "200" + allowed + "Accept|Origin"},
			{"GET", "/vary" + appsOwn, appOrigin, "200" + allowed + "Cookie|Origin"},
			{"GET", "/own?Access-Control-Allow-Origin=*", appOrigin, "200 Allow-Origin=*"},
			{"GET", "/public", "", "200 Allow-Origin=* Expose-Headers=X-B"},
			{"GET", "/public" + appsOwn, appOrigin, "200 Allow-Origin=* Expose-Headers=X-B Vary=Accept, origin"},
			{"GET", "/closed", appOrigin, "401" + allowed + "Origin"},
			{"GET", "/app", appOrigin, "401" + allowed + "Origin"},
			{"GET", "/denied", appOrigin, "403" + allowed + "Origin"},
			{"GET", "/down", appOrigin, "503" + allowed + "Origin"},
			{"OPTIONS", "/", appOrigin, "200" + allowed + "Origin"},
			{"preflight", "/closed", appOrigin, preflight},
			{"preflight", "/app", appOrigin, preflight},
			{"preflight", "/denied", appOrigin, preflight},
			{"preflight", "/", "null", "403 Vary=Origin"},
			{"preflight", "/own", appOrigin, "200"},
			{"preflight", "/public", appOrigin, "204 Allow-Headers=X-A Allow-Methods=PUT, DELETE Allow-Origin=* Max-Age=60" + varies},
		} {
			method, header := tc[0], []string(nil)
			if method == "preflight" {
				method, header = "OPTIONS", []string{"Access-Control-Request-Method", "PATCH", "Access-Control-Request-Headers", "authorization,x-a"}
			}
			if tc[2] != "" {
				header = append(header, "Origin", tc[2])
			}
			if got := corsOf(headOf(t, c, method, url+tc[1], header...)); got != tc[3] {
				t.Errorf("%q:\n got %s\nwant %s", tc[:3], got, tc[3])
			}
		}
	})
}

func TestCORSOnTheRefusalsOfTheFrontend(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", asAsked)), filtering(route.Filter{Rule: below("/api"), AllowOrigins: []string{appOrigin}}),
		func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.Limits.Body, f.Sources.Rate = 10, &route.Rate{Count: 1, Per: time.Hour, Burst: 1}
		})
	const allowed = " Allow-Origin=" + appOrigin + " Vary=Origin"
	for _, tc := range [][3]string{{"/api", "0", "200" + allowed}, {"/api", "0", "429" + allowed}, {"/", "0", "429"}, {"/api", "11", "413" + allowed}} {
		c := l.dial()
		c.send(fmt.Sprintf("POST %s HTTP/1.1\r\nHost: x\r\nOrigin: %s\r\nContent-Length: %s\r\n\r\n", tc[0], appOrigin, tc[1]))
		if resp, _ := c.response(t, "POST"); corsOf(resp) != tc[2] {
			t.Errorf("%s: %s, want %s", tc[0], corsOf(resp), tc[2])
		}
	}
}

func TestChromiumFollowsCORS(t *testing.T) {
	testenv.ForCI(t)
	const script = `<script>(async () => {
		const seen = [], password = {Authorization: "Basic " + btoa("ann:secret")};
		for (const [path, options] of [
			["/closed?X-B=b&X-C=c&X-D=d&Access-Control-Expose-Headers=X-C&Access-Control-Allow-Origin=*", {method: "PUT", credentials: "include", headers: password}],
			["/closed", {method: "DELETE", credentials: "omit"}],
			["/other?Access-Control-Allow-Origin=*", {}],
			["/public", {}],
			["/public", {credentials: "include"}],
		]) {
			seen.push(await fetch("%s" + path, options).then(r => r.status + ["X-B", "X-C", "X-D"].map(h => r.headers.get(h)).join(""), () => "blocked"));
		}
		fetch("/seen?" + seen);
	})()</script>`
	api, seen := make(chan string, 1), make(chan string, 1)
	site := "http://" + httpBackend(t, "site", func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/":
			fmt.Fprintf(w, script, <-api)
		case "/seen":
			seen <- r.URL.RawQuery
		}
	}).Addr.String()
	l := newTestbed(t, one(httpBackend(t, "b", asAsked)), filtering(
		route.Filter{
			Prefixes: []string{"/closed"}, Auth: "staff",
			AllowOrigins: []string{site}, AllowCredentials: true, ExposeHeaders: []string{"X-B"},
		},
		route.Filter{Rule: below("/other"), AllowOrigins: []string{appOrigin}},
		route.Filter{Rule: below("/public"), AllowOrigins: []string{"*"}},
	))
	api <- l.url("")
	startChromium(t, site)
	select {
	case got := <-seen:
		if got != "200bc,401,blocked,200,blocked" {
			t.Errorf("the page saw %s", got)
		}
	case <-time.After(testenv.Patience):
		t.Errorf("the page still waits, after %d requests", l.counters().Requests)
	}
}

func TestCORSAndConditionsAllocateNothing(t *testing.T) {
	l := newTestbed(t, one(fixed(t, "b", "HTTP/1.1 200 OK\r\nVary: Accept\r\nContent-Length: 0\r\n\r\n")), longChecks, filtering(
		route.Filter{AllowOrigins: []string{"https://*.example"}, ClientTimeout: time.Hour},
		route.Filter{Rule: marks("good"), ResponseStatus: []string{"2xx"}, NotResponseHeaders: [][2]string{{"Cache-Control", ""}}},
	))
	for _, method := range []string{"GET", "OPTIONS"} {
		request := method + " / HTTP/1.1\r\nHost: x\r\nOrigin: " + appOrigin + "\r\nAccess-Control-Request-Method: PUT\r\n\r\n"
		if n := allocsOf(t, l, request, "\r\n\r\n"); n >= 500 {
			t.Errorf("%d allocations for 1000 requests with %s", n, method)
		}
	}
}
