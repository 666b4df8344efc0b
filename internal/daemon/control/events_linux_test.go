package control

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook/template"
	"github.com/tandem-lb/tandem/membership"
)

func proxyWith(backends ...status.Backend) *ipc.ProxyState {
	return &ipc.ProxyState{Listed: true, Pools: []status.Pool{{Name: "web", Backends: backends}}}
}

func backendIn(id, state string) status.Backend {
	return status.Backend{ID: id, State: status.BackendState(state), Addr: netip.MustParseAddrPort("10.0.0.1:80")}
}

func TestABackendIsUpOrDownWhenThatIsNews(t *testing.T) {
	was := proxyWith(backendIn("stays", "up"), backendIn("falls", "up"), backendIn("rises", "down"), backendIn("drains", "up"),
		backendIn("drained", "drain"), backendIn("left", "up"), backendIn("left-down", "down"))
	is := proxyWith(backendIn("stays", "up"), backendIn("falls", "down"), backendIn("rises", "up"), backendIn("drains", "drain"),
		backendIn("drained", "down"), backendIn("fresh", "down"), backendIn("fresh-up", "up"))
	var got []string
	for _, e := range backendEvents(allBackends(was), allBackends(is), time.Now()) {
		got = append(got, e.Name+" "+e.Backend)
	}
	want := []string{"backend-down falls", "backend-up rises", "backend-down drained", "backend-up fresh-up", "backend-down left"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
	if got := backendEvents(allBackends(is), allBackends(is), time.Now()); len(got) != 0 {
		t.Errorf("nothing has changed, and %v is raised", got)
	}
}

func TestAShortageIsRaisedOnceTheProxyAndTheSeedsAreKnown(t *testing.T) {
	p := quietProcess()
	p.observed.latest.keeper = &ipc.KeeperState{Groups: []status.Group{{Name: "a", State: "active"}, {Name: "b", State: "backup"}}}
	if _, _, known := p.upNow(); known {
		t.Error("nothing has been heard of the proxy, and the pools' backends are known")
	}
	p.observed.latest.proxy = proxyWith(
		status.Backend{ID: "a", State: "up", Weight: 1}, status.Backend{ID: "b", State: "down", Weight: 1},
		status.Backend{ID: "c", State: "drain", Weight: 1}, status.Backend{ID: "d", State: "up", Weight: 0},
	)
	p.observed.latest.seedsTried = true
	if up, active, known := p.upNow(); !known || !active || up["web"] != 1 {
		t.Errorf("up %v, active %v, known %v", up, active, known)
	}
	p.observed.latest.proxy.Listed = false
	if _, _, known := p.upNow(); known {
		t.Error("the proxy has no lists yet, and the pools' backends are known")
	}
	p.observed.latest.keeper.Groups[0].State = "backup"
	if _, active, _ := p.upNow(); active {
		t.Error("the active one of another group raises")
	}
}

func TestATemplateSeesWhoIsInThePoolsAndNoCounters(t *testing.T) {
	web := membership.Member{
		Name: "web1", State: membership.StateAlive, Addr: netip.MustParseAddr("10.0.0.1"),
		Meta: membership.Meta{
			Role: membership.RoleAgent, Tags: map[string]string{"zone": "a"},
			Apps: []membership.App{{Pool: "web", Addr: netip.MustParseAddrPort("10.0.0.1:80"), Weight: 7}},
		},
	}
	gone := web
	gone.Name, gone.State = "web2", membership.StateFailed
	up := backendIn(web.AppID(0), "up")
	up.Requests = 99
	seen := snapshot{
		members: []membership.Member{web, gone}, proxy: proxyWith(up),
		keeper: &ipc.KeeperState{Groups: []status.Group{{State: "active", VIPs: []netip.Addr{netip.MustParseAddr("10.0.0.42")}}}},
	}
	stats := settings.Members{Name: settings.StatsPool, Backends: []settings.StaticBackend{{Addr: netip.MustParseAddrPort("127.0.0.1:40001"), Weight: 100}}}
	lists, _ := poolLists([]settings.Members{stats, {Name: "web", Backends: []settings.StaticBackend{{Addr: netip.MustParseAddrPort("10.0.0.9:80"), Weight: 100}}}}, nil, seen.members, func(string) bool { return true }, time.Now())
	got := templateData("lb1", seen, lists)
	want := template.Data{
		Node: "lb1", Active: true, VIPs: []netip.Addr{netip.MustParseAddr("10.0.0.42")},
		Members: []template.Member{{Name: "web1", Role: "agent", Host: "10.0.0.1", Tags: web.Meta.Tags}},
		Pools: []template.Pool{{Name: "web", Backends: []template.Backend{
			{Name: "10.0.0.9:80", Host: "10.0.0.9", Port: 80, Weight: 100, State: "down"},
			{Name: web.AppID(0), Host: "10.0.0.1", Port: 80, Weight: 7, State: "up", Tags: web.Meta.Tags},
		}}},
	}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
		t.Errorf("data (-want +got):\n%s", diff)
	}
	seen.proxy.Pools[0].Backends[0].Requests = 100
	if diff := cmp.Diff(got, templateData("lb1", seen, lists), cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
		t.Errorf("a request is news to a template:\n%s", diff)
	}
}
