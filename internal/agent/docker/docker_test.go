package docker

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// An engine's answer about a container, with only the fields that are read.
const answer = `{"Id": "1339a45afe35", "Name": "/shop-web-1",
	"State": {"Status": "running", "Running": true, "Paused": false, "Health": {"Status": "starting", "FailingStreak": 1}},
	"Config": {"Labels": {"tandem.pool": "web"}, "ExposedPorts": {"3000/tcp": {}, "5353/udp": {}}, "StopSignal": "SIGQUIT", "StopTimeout": 30},
	"HostConfig": {"NetworkMode": "shop_default"},
	"NetworkSettings": {
		"Ports": {"3000/tcp": [{"HostIp": "0.0.0.0", "HostPort": "49153"}, {"HostIp": "::", "HostPort": "49153"}], "9000/tcp": null},
		"Networks": {"shop_default": {"IPAddress": "172.20.0.3", "IPPrefixLen": 16, "GlobalIPv6Address": "", "GlobalIPv6PrefixLen": 0}, "none": null}}}`

func TestAContainerIsReadFromTheEnginesAnswer(t *testing.T) {
	got, err := parseContainer([]byte(answer))
	if err != nil {
		t.Fatal(err)
	}
	want := Container{
		ID: "1339a45afe35", Name: "shop-web-1", Labels: map[string]string{"tandem.pool": "web"}, Running: true, Health: "starting",
		StopSignal: "SIGQUIT", StopTimeout: 30e9, Exposed: []uint16{3000, 9000},
		Published: []Published{{netip.MustParseAddrPort("0.0.0.0:49153"), 3000}, {netip.MustParseAddrPort("[::]:49153"), 3000}},
		Networks:  []Network{{Name: "shop_default", Subnet: netip.MustParsePrefix("172.20.0.3/16")}},
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{}, netip.Prefix{})); diff != "" {
		t.Error(diff)
	}
}

func FuzzAnswers(f *testing.F) {
	f.Add([]byte(answer))
	f.Add([]byte(`{"Type": "container", "Action": "kill", "Actor": {"ID": "1339", "Attributes": {"signal": "15"}}}`))
	f.Add([]byte(`{"Type": "network", "Action": "connect", "Actor": {"ID": "eb29", "Attributes": {"container": "1339"}}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if ev, ok := parseEvent(data); ok && ev.ID == "" {
			t.Error("an event about no container")
		}
		c, err := parseContainer(data)
		if err != nil {
			return
		}
		if len(c.Labels) > 0 {
			Apps(c, Traefik(c, nil))
		}
		if at, err := Place(c, 3000, "", netip.MustParseAddr("10.0.0.1")); err == nil && !at.IsValid() {
			t.Errorf("%+v is placed nowhere", c)
		}
	})
}

func TestTheAPIVersionIsOneThatTheEngineKnows(t *testing.T) {
	for _, tc := range [][3]string{{"1.12", "1.41", "1.41"}, {"1.24", "1.51", "1.44"}, {"1.50", "1.60", "1.50"}, {"", "", "1.44"}} {
		if got := apiVersion(tc[0], tc[1]); got != tc[2] {
			t.Errorf("%s to %s: %s is asked for, want %s", tc[0], tc[1], got, tc[2])
		}
	}
}

func TestTraefiksLabelsMeanTheSame(t *testing.T) {
	for _, tc := range []struct {
		name   string
		labels map[string]string
		want   string
	}{
		{"the shortest", map[string]string{"traefik.http.routers.whoami.rule": "Host(`whoami.localhost`)"}, "pool=c@docker port=80"},
		{"a service is called like a pool", map[string]string{
			"traefik.http.services.web.loadbalancer.server.port": "3000", "tandem.weight": "7",
		}, "pool=web@docker port=3000 weight=7"},
		{"a router is called like a pool", map[string]string{"traefik.http.routers.web.rule": "Host(`a`)"}, "pool=c@docker port=80"},
		{"switched off", map[string]string{"traefik.enable": "False", "traefik.http.routers.whoami.rule": "Host(`whoami.localhost`)"}, ""},
		{"switched on alone", map[string]string{"traefik.enable": "true"}, ""},
		{"a service with a port and a check", map[string]string{
			"traefik.enable": "true", "traefik.http.routers.Web.rule": "Host(`a`)", "traefik.http.routers.Web.service": "Shop",
			"traefik.http.services.Shop.loadBalancer.server.port": "3000", "traefik.http.services.Shop.loadbalancer.healthcheck.path": "/healthz",
		}, "check.http=/healthz pool=Shop@docker port=3000"},
		{"ours count first", map[string]string{
			"tandem.pool": "web", "Tandem.Check": "tcp", "traefik.http.services.shop.loadbalancer.server.port": "3000",
			"traefik.http.services.shop.loadbalancer.healthcheck.path": "/healthz",
		}, "check=tcp pool=web port=3000"},
		{"two services", map[string]string{
			"traefik.http.routers.a.service": "console", "traefik.http.routers.b.service": "s3", "tandem.weight": "7",
			"traefik.http.services.s3.loadbalancer.server.port": "9000", "traefik.http.services.console.loadbalancer.server.port": "9001",
		}, "pool=console@docker port=9001 weight=7; pool=s3@docker port=9000 weight=7"},
		{"ours are about one of them", map[string]string{
			"tandem.pool": "web", "tandem.port": "9000",
			"traefik.http.services.s3.loadbalancer.server.port": "9000", "traefik.http.services.console.loadbalancer.server.port": "9001",
		}, "pool=console@docker port=9001; pool=web port=9000"},
	} {
		c := Container{Name: "c", Labels: tc.labels, Exposed: []uint16{80, 443}}
		var got []string
		for _, app := range Apps(c, Traefik(c, nil)) {
			got = append(got, strings.TrimSuffix(strings.TrimPrefix(fmt.Sprint(app.Labels), "map["), "]"))
		}
		text := strings.ReplaceAll(strings.Join(got, "; "), "tandem.", "")
		if want := strings.ReplaceAll(tc.want, "=", ":"); text != want {
			t.Errorf("%s: %s, want %s", tc.name, text, want)
		}
	}
}

func TestWhereAContainerIsReached(t *testing.T) {
	bridge := []Network{{Name: "back", Subnet: netip.MustParsePrefix("10.9.0.2/24")}, {Name: "shop_site", Subnet: netip.MustParsePrefix("172.30.42.130/24")}}
	published := func(host string) []Published { return []Published{{netip.MustParseAddrPort(host), 3000}} }
	for _, tc := range []struct {
		name          string
		c             Container
		network, self string
		want          string
	}{
		{"a port of the host", Container{Networks: bridge, Published: published("0.0.0.0:49153")}, "", "192.168.1.5", "192.168.1.5:49153"},
		{"a port of one of its addresses", Container{Networks: bridge, Published: published("192.168.1.6:80")}, "", "192.168.1.5", "192.168.1.6:80"},
		{"on the agent's own network", Container{Networks: bridge, Published: published("0.0.0.0:49153")}, "", "172.30.42.129", "172.30.42.130:3000"},
		{"on a network that is named", Container{Networks: bridge}, "site", "192.168.1.5", "172.30.42.130:3000"},
		{"without a network of its own", Container{HostNetwork: true}, "", "192.168.1.5", "192.168.1.5:3000"},
		{"for the host alone", Container{Networks: bridge, Published: published("127.0.0.1:80")}, "", "192.168.1.5", "port 3000 of it is not published"},
		{"another port", Container{Networks: bridge, Published: []Published{{netip.MustParseAddrPort("0.0.0.0:80"), 80}}}, "", "192.168.1.5", "port 3000 of it is not published"},
		{"not on that network", Container{Networks: bridge}, "front", "192.168.1.5", "it is not on the network front"},
	} {
		at, err := Place(tc.c, 3000, tc.network, netip.MustParseAddr(tc.self))
		got := at.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestTraefiksNetworkCountsWhereTheBalancersCanReachIt(t *testing.T) {
	addr := netip.MustParseAddr
	networks := []Network{
		{"back", netip.MustParsePrefix("10.9.0.2/24"), addr("10.9.0.1")},
		{"shop_proxy", netip.MustParsePrefix("10.8.0.2/24"), addr("10.8.0.1")},
	}
	published := []Published{{netip.MustParseAddrPort("0.0.0.0:49153"), 80}}
	host, beside := []netip.Addr{addr("192.168.1.5"), addr("10.9.0.1"), addr("10.8.0.1")}, []netip.Addr{addr("10.9.0.7"), addr("10.8.0.7")}
	for _, tc := range []struct {
		published     []Published
		own           []netip.Addr
		network, want string
	}{
		{published, beside, "proxy", "10.8.0.2:80"},
		{published, host, "proxy", "192.168.1.5:49153"},
		{nil, host, "proxy", "10.8.0.2:80"},
		{nil, host, "", "port 80 of it is not published"},
		{nil, host, "front", "it is not on the network front"},
		{nil, []netip.Addr{addr("10.7.0.7"), addr("10.8.0.7")}, "", "10.8.0.2:80"},
	} {
		at, err := PlaceAsTraefik(Container{Networks: networks, Published: tc.published}, 80, tc.network, tc.own[0], tc.own)
		if got := fmt.Sprint(at, err); !strings.Contains(got, tc.want) {
			t.Errorf("%v: %s", tc, got)
		}
	}
}

func TestAStoppedTraefikShowsWhereItsEntrypointIsPublished(t *testing.T) {
	for bindings, want := range map[string]string{
		`"80/tcp": [{"HostIp": "127.0.0.1"}], "80/udp": [{"HostIp": ""}]`: "127.0.0.1",
		`"80/tcp": [{"HostIp": "127.0.0.1"}, {"HostIp": "10.8.0.1"}]`:     "10.8.0.1",
		`"80/tcp": [{"HostIp": "127.0.0.1"}, {"HostIp": ""}]`:             "",
		`"8080/tcp": [{"HostIp": "127.0.0.1"}]`:                           "",
	} {
		c, err := parseContainer([]byte(`{"Args": ["--entrypoints.web.address=:80"], "HostConfig": {"PortBindings": {` + bindings + `}}}`))
		if err != nil {
			t.Fatal(err)
		}
		if got := c.static().Entrypoints[0].Bound; got != want {
			t.Errorf("%s: it is bound to %q, want %q", bindings, got, want)
		}
	}
}
