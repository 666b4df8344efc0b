package lbcore_test

import (
	"fmt"
	"io"
	"maps"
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

var loopbackProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// identityBed has the pools web and api, whose app shows the headers with "client" or "user" in their names.
func identityBed(t *testing.T) *testbed {
	l := newTestbed(t, one(httpBackend(t, "web", showIdentity)))
	other := l.pool
	other.Name = "api"
	must(t, l.SetPools([]lbcore.PoolConfig{l.pool, other}))
	must(t, l.Pool("api").Set(one(httpBackend(t, "api", showIdentity))))
	testenv.Until(t, "both up", func() bool { s := l.Snapshot(); return s.Pools[0].Up == 1 && s.Pools[1].Up == 1 })
	l.fe.Rules = []route.Rule{{Name: "api", Hosts: []string{"api"}, Pool: "api"}}
	l.fe.Auth = []lbcore.Auth{{Name: "staff", Users: map[string]string{"ann": secretHash}}}
	return l
}

func (l *testbed) expectSeen(t *testing.T, host, header, want string) {
	t.Helper()
	if _, got := l.expectStatus(t, 200, host, "/", header); got != want {
		t.Errorf("%s with %q: the app has seen %q, want %q", host, header, got, want)
	}
}

func TestOnlyTrustedProxiesNameTheClientsAddress(t *testing.T) {
	l := identityBed(t)
	const forged = "X-Client-IP: 10.0.0.1\r\nx_client_ip: 10.0.0.2\r\nX-Cluster-Client-Ip: 10.0.0.3\r\nX-Client-Name: kept\r\n"
	l.fe.TrustedHeader = "X-Client-Visitor"
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectSeen(t, "www", forged+"X-Client-Visitor: 10.0.0.4\r\n", "X-Client-Name: kept")

	l.fe.Filters = []route.Filter{{
		Name: "own", AddRequest: [][2]string{{"X-Cluster-Client-IP", "from the file"}},
		EditRequest: []route.HeaderEdit{{Name: "X-Client-IP", Pattern: "x", Replacement: "y"}},
	}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectSeen(t, "www", forged, "X-Client-Name: kept\nX-Cluster-Client-Ip: from the file")

	l.fe.Filters, l.fe.Trusted = nil, loopbackProxies
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectSeen(t, "www", forged+"X-Client-Visitor: 10.0.0.4\r\n",
		"X-Client-Ip: 10.0.0.1\nX-Client-Name: kept\nX-Client-Visitor: 10.0.0.4\nX-Cluster-Client-Ip: 10.0.0.3")
}

func TestIdentityHeadersAreRemovedOnEveryFrontendAndPool(t *testing.T) {
	l := identityBed(t)
	vouching := lbcore.FrontendConfig{Name: "other", Pool: "web", ClientAddressHeader: "X-Client-Address", Filters: []route.Filter{
		{Name: "user", FormatRequest: [][2]string{{"X-User", "%[user]"}}},
		{Name: "sign-in", ForwardAuth: &route.ForwardAuth{Pool: "api", Path: "/", Timeout: time.Second, Headers: []string{"X-User-Groups"}}},
	}}
	vouching.Listeners, _ = listenAt(t, "127.0.0.1:0", len(l.fds))
	const forged = "X-User: root\r\nX_User_Groups: admins\r\nX-Client-Address: 10.0.0.1\r\n"
	const all = "X-Client-Address: 10.0.0.1\nX-User: root\nX_user_groups: admins"
	set := func() { must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe, vouching})) }
	set()
	l.expectSeen(t, "www", forged, "")
	l.expectSeen(t, "api", forged, "") // this pool may have the same servers

	l.fe.Filters = []route.Filter{{Name: "password", Auth: "staff"}} // which parses the head anew
	set()
	l.expectSeen(t, "www", forged+basic("ann", "secret"), "")

	l.fe.Filters, l.fe.Trusted = nil, loopbackProxies // a CDN passes on the X-User of its visitors
	set()
	l.expectSeen(t, "www", forged, "X-Client-Address: 10.0.0.1")

	l.fe.Filters = []route.Filter{{Name: "own", FormatRequest: [][2]string{{"X-User", "%[req.fhdr(x-user)]"}}}}
	set()
	l.expectSeen(t, "www", "X-User: CN=Ann,O=Acme\r\n", "X-User: CN=Ann,O=Acme")

	l.fe.Filters = nil
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectSeen(t, "www", forged, all)
}

// showForged names the headers and trailers whose value is "forged" or "kept".
func showForged(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	var names []string
	for _, fields := range []http.Header{r.Header, r.Trailer} {
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			if values := strings.Join(fields[name], " "); strings.Contains(values, "forged") || strings.Contains(values, "kept") {
				names = append(names, strings.ToLower(name))
			}
		}
	}
	fmt.Fprint(w, strings.Join(names, " "))
}

// signingFrontend returns a frontend whose sign-in service sets these headers, for a pool of its own.
func signingFrontend(t *testing.T, l *testbed, headers ...string) lbcore.FrontendConfig {
	f := lbcore.FrontendConfig{Name: "other", Pool: "elsewhere", Filters: []route.Filter{
		{Name: "sign-in", ForwardAuth: &route.ForwardAuth{Pool: "service", Path: "/", Timeout: time.Second, Headers: headers}},
	}}
	f.Listeners, _ = listenAt(t, "127.0.0.1:0", len(l.fds))
	return f
}

func TestAForgedHeaderIsRemovedInEverySpellingAndFromTrailers(t *testing.T) {
	var quic string
	l := newTestbed(t, one(h2Backend(t, "b", showForged)), withHTTP2, toHTTP2)
	overQUIC := newTestbed(t, one(h2Backend(t, "b", showForged)), toHTTP2, withHTTP3(t, &quic))
	for _, l := range []*testbed{l, overQUIC} {
		l.fe.ClientAddressHeader, l.fe.RequestIDHeader, l.fe.HostHeader, l.fe.TrustedHeader = "X-Peer", "X-Id", "X-Site", "X-Visitor"
		l.fe.Rules = []route.Rule{{Name: "all", SetRequest: [][2]string{{"X-Rule", "own"}}}}
		l.fe.Filters = []route.Filter{{
			Name: "own", SetRequest: [][2]string{{"X-Role", "guest"}}, RemoveRequest: []string{"X-Internal"},
			RemoveRequestRegex: []string{"^x-secret-"}, FormatRequest: [][2]string{{"X-User", "%[user]"}, {"X-Port", "%cp"}},
			EditRequest: []route.HeaderEdit{{Name: "X-Edited", Pattern: ".+", Replacement: "own"}},
		}}
		must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe, signingFrontend(t, l, "Remote-Groups")}))
	}
	for protocol, to := range map[string]struct {
		url    string
		client *http.Client
	}{"HTTP/1.1": {l.url("/"), h1Client(t)}, "HTTP/2": {l.url("/"), h2Client(t)}, "HTTP/3": {"https://" + quic, h3Client(t)}} {
		for _, punctuation := range "-_.!#$%&'*+^`|~" {
			own := "x" + string(punctuation) + "sum"
			fields := http.Header{own: {"kept"}}
			for name := range strings.FieldsSeq(`X-Real-IP X-Forwarded-For X-Forwarded-Proto X-Forwarded-Host X-Peer X-Id X-Site X-Visitor
				X-Rule X-Role X-Internal X-Secret-Key X-User X-Port X-Edited Remote-Groups`) {
				fields.Set(strings.ReplaceAll(name, "-", string(punctuation)), "forged")
			}
			req, _ := http.NewRequest("POST", to.url, io.MultiReader(strings.NewReader("of unknown length")))
			req.Header, req.Trailer = fields, fields.Clone()
			resp, err := to.client.Do(req)
			must(t, err)
			seen, err := io.ReadAll(resp.Body)
			must(t, err)
			want := own + " " + own
			if protocol == "HTTP/3" { // its requests lose all their trailers
				want = own
			}
			if resp.Body.Close(); string(seen) != want {
				t.Errorf("%s with %c: %d, and the app has seen %q", protocol, punctuation, resp.StatusCode, seen)
			}
		}
	}
}

func TestATrustedProxyPassesOnlyTheExactSpelling(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", showForged)))
	l.fe.Trusted, l.fe.TrustedHeader = loopbackProxies, "X-Visitor"
	l.fe.Rules = []route.Rule{{Name: "admins", Headers: [][2]string{{"X-Forwarded-User", "forged"}}, Status: 204}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	for _, name := range []string{"x-forwarded-proto", "x-forwarded-user", "x-real-ip", "x-visitor"} {
		for _, punctuation := range []string{"_", "."} {
			other := strings.ToUpper(strings.ReplaceAll(name, "-", punctuation))
			l.expectSeen(t, "www", name+": kept\r\n"+other+": forged\r\n", name)
		}
	}
}

func TestATrustedProxyMayNameTheRequestButNotTheUser(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", showForged)))
	other := signingFrontend(t, l, "X-Request-Id", "X-Real-IP", "Traceparent", "Remote-User", "X-Tenant")
	other.Pool = l.fe.Pool
	const sent = "X-Request-Id: kept\r\nX-Real-IP: kept\r\nTraceparent: kept\r\nRemote-User: forged\r\nX-Tenant: forged\r\n"
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe, other}))
	l.expectSeen(t, "www", sent, "")
	l.fe.Trusted = loopbackProxies
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe, other}))
	l.expectSeen(t, "www", sent, "traceparent x-real-ip x-request-id")
}

func TestOnlyARefusalReadsEverySpellingOfAHeader(t *testing.T) {
	l := withFilters(t,
		route.Filter{Headers: [][2]string{{"X-Internal", ""}}, Deny: everybody},
		route.Filter{Prefixes: []string{"/admin"}, NotHeaders: [][2]string{{"X-Role", "admin"}}, Deny: everybody},
	)
	l.fe.Rules = []route.Rule{
		{Name: "debug", HeaderRegex: [][2]string{{"X-Debug", "."}}, Status: 410},
		{Name: "staff", Headers: [][2]string{{"X-Role", "staff"}}, Status: 204},
	}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectStatus(t, 403, "www", "/", "X.Internal: 1\r\n")
	l.expectStatus(t, 410, "www", "/", "X.Debug: 1\r\n")
	l.expectStatus(t, 403, "www", "/admin", "X.Role: admin\r\n")
	l.expectStatus(t, 200, "www", "/", "X.Role: staff\r\n")
}

func TestASignInServiceGetsNoForgedHeader(t *testing.T) {
	l := identityBed(t)
	service := l.pool
	service.Name = "auth"
	must(t, l.SetPools([]lbcore.PoolConfig{l.pool, service}))
	must(t, l.Pool("auth").Set(one(httpBackend(t, "auth", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
		showForged(w, r)
	}))))
	testenv.Until(t, "both up", func() bool { s := l.Snapshot(); return s.Pools[0].Up == 1 && s.Pools[1].Up == 1 })
	l.fe.Rules, l.fe.Trusted = nil, loopbackProxies
	l.fe.Filters = []route.Filter{{Name: "sign-in", ForwardAuth: &route.ForwardAuth{Pool: "auth", Path: "/", Timeout: time.Minute}}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe, signingFrontend(t, l, "X-User")}))
	const sent = "X.Original.Url: forged\r\nX.Forwarded.Uri: forged\r\nTrue.Client.IP: forged\r\nX-User: forged\r\nTrue-Client-IP: kept\r\n"
	if _, seen := l.expectStatus(t, 401, "www", "/", sent); seen != "true-client-ip" {
		t.Errorf("the service has seen %q", seen)
	}
}
