package lbcore_test

import (
	"net/netip"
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

func TestIdentityHeadersAreRemovedOnEveryWayToTheirPool(t *testing.T) {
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
	l.expectSeen(t, "api", forged, all) // nobody vouches for them to this pool

	l.fe.Filters = []route.Filter{{Name: "password", Auth: "staff"}} // which parses the head anew
	set()
	l.expectSeen(t, "www", forged+basic("ann", "secret"), "")

	l.fe.Filters, l.fe.Trusted = nil, loopbackProxies // a CDN passes on the X-User of its visitors
	set()
	l.expectSeen(t, "www", forged, "X-Client-Address: 10.0.0.1")

	l.fe.Filters = []route.Filter{{Name: "own", FormatRequest: [][2]string{{"X-User", "%[req.hdr(x-user)]"}}}}
	set()
	l.expectSeen(t, "www", "X-User: ann\r\n", "X-User: ann")

	l.fe.Filters = nil
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectSeen(t, "www", forged, all)
}
