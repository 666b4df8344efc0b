package lbcore_test

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// asAsked responds with the status in the query, and with its other parameters as headers.
func asAsked(w http.ResponseWriter, r *http.Request) {
	status := 200
	for name, values := range r.URL.Query() {
		if name == "status" {
			status, _ = strconv.Atoi(values[0])
		} else {
			w.Header()[name] = values
		}
	}
	w.WriteHeader(status)
}

// filtering gives the frontend these filters, and the user list "staff".
func filtering(filters ...route.Filter) testbedOption {
	return func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		for i := range filters {
			filters[i].Name = strconv.Itoa(i)
		}
		f.Filters, f.Auth = filters, []lbcore.Auth{{Name: "staff", Users: map[string]string{"ann": secretHash}}}
	}
}

// headOf sends a request with these names and values of headers, and follows no redirect.
func headOf(t *testing.T, c *http.Client, method, url string, header ...string) *http.Response {
	t.Helper()
	req, err := http.NewRequest(method, url, nil)
	must(t, err)
	for i := 0; i < len(header); i += 2 {
		req.Header.Add(header[i], header[i+1])
	}
	resp, err := c.Transport.RoundTrip(req)
	must(t, err)
	resp.Body.Close()
	return resp
}

func marks(value string) route.Rule { return route.Rule{AddResponse: [][2]string{{"X-Mark", value}}} }

func TestAFilterDependsOnTheStatus(t *testing.T) {
	var at string
	l := newTestbed(t, one(httpBackend(t, "b", asAsked)), withHTTP3(t, &at), filtering(
		route.Filter{Rule: marks("good"), ResponseStatus: []string{"2xx", "304"}},
		route.Filter{Rule: marks("refused"), ResponseStatus: []string{"401"}},
		route.Filter{Prefixes: []string{"/closed"}, Auth: "staff"},
		route.Filter{Rule: below("/app"), ForwardAuth: &route.ForwardAuth{Pool: "web", Path: "/?status=302", Timeout: time.Minute}},
	))
	eachVersion(t, l, at, func(t *testing.T, c *http.Client, url string) {
		for path, want := range map[string]string{
			"/": "good", "/?status=206": "good", "/?status=304": "good", "/?status=302": "", "/?status=404": "", "/?status=500": "",
			"/?status=401": "refused", "/closed": "refused", "/app": "",
		} {
			if got := headOf(t, c, "GET", url+path).Header["X-Mark"]; strings.Join(got, " ") != want {
				t.Errorf("%s: %q, want %q", path, got, want)
			}
		}
	})
}

func TestAFilterDependsOnHeadersAndTheirAbsence(t *testing.T) {
	var at string
	anonymous := marks("anonymous")
	anonymous.NotHeaders = [][2]string{{"X-Key", ""}}
	l := newTestbed(t, one(httpBackend(t, "b", asAsked)), withHTTP3(t, &at), filtering(
		route.Filter{RemoveResponse: []string{"X-Kind"}}, // conditions still see it
		route.Filter{Rule: marks("a"), ResponseHeaders: [][2]string{{"X-Kind", "a"}}},
		route.Filter{Rule: marks("text"), ResponseHeaderRegex: [][2]string{{"Content-Type", "^text/"}}, ResponseStatus: []string{"4xx"}},
		route.Filter{Rule: marks("default"), NotResponseHeaders: [][2]string{{"Cache-Control", ""}}},
		route.Filter{Rule: anonymous},
		route.Filter{Prefixes: []string{"/closed"}, Auth: "staff"},
		route.Filter{Rule: below("/app"), ForwardAuth: &route.ForwardAuth{Pool: "web", Path: "/?status=302&X-Kind=a", Timeout: time.Minute}},
	))
	eachVersion(t, l, at, func(t *testing.T, c *http.Client, url string) {
		for path, want := range map[string]string{
			"/": "default", "/?Cache-Control=": "", "/?X-Kind=b&X-Kind=a": "a default", "/?X-Kind=ab&Content-Type=text/css": "default",
			"/?status=404&Content-Type=text/css&Cache-Control=private": "text", "/closed": "text", "/app": "a default",
		} {
			if got := headOf(t, c, "GET", url+path, "X-Key", "").Header["X-Mark"]; strings.Join(got, " ") != want {
				t.Errorf("%s: %q, want %q", path, got, want)
			}
		}
		if got := headOf(t, c, "GET", url).Header["X-Mark"]; strings.Join(got, " ") != "default anonymous" {
			t.Errorf("without a header: %q", got)
		}
	})
}
