package loops

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// sift returns the backends that are removed, and those that are marked. Each is "POOL ADDRESS".
func sift(t *testing.T, frontends string, backends ...string) (_, _ string) {
	t.Helper()
	text := "vip = [{ address = '10.0.0.42' }]\nfrontend = [" + frontends + "]\n[pool.a]\n[pool.b]\n[pool.c]\n"
	cfg, err := config.Parse("tandem.toml", []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	site := Site{
		Shared: []netip.Addr{cfg.VIPs[0].Address, netip.MustParseAddr("10.0.0.12")},
		Own: func() []netip.Prefix {
			return []netip.Prefix{netip.MustParsePrefix("127.0.0.1/8"), netip.MustParsePrefix("10.0.0.11/24")}
		},
	}
	for _, f := range cfg.Frontends {
		if f.Mode == "http" {
			site.Routes = append(site.Routes, f.Routes())
		}
	}
	lists := new(ipc.Pools)
	for _, p := range cfg.Pools {
		site.Pools, lists.Pools = append(site.Pools, p.Members), append(lists.Pools, ipc.PoolBackends{Name: p.Name})
	}
	for _, text := range backends {
		words := strings.Fields(text)
		b := ipc.Backend{ID: "static/" + words[1], Addr: netip.MustParseAddrPort(words[1])}
		pool := &lists.Pools[words[0][0]-'a']
		pool.Backends = append(pool.Backends, b)
	}
	var removed, marked []string
	for _, l := range Guard(lists, site) {
		removed = append(removed, fmt.Sprint(l.Pool, " ", l.Backend.Addr))
	}
	if left := len(lists.Pools[0].Backends) + len(lists.Pools[1].Backends) + len(lists.Pools[2].Backends); left+len(removed) != len(backends) {
		t.Errorf("%d backends are left, and these removed: %v", left, removed)
	}
	for _, p := range lists.Pools {
		for _, b := range p.Backends {
			if b.OwnFrontend {
				marked = append(marked, fmt.Sprint(p.Name, " ", b.Addr))
			}
		}
	}
	return strings.Join(removed, ", "), strings.Join(marked, ", ")
}

func TestWhichAddressesAreFrontends(t *testing.T) {
	for _, c := range []struct {
		listen, backend string
		loops           bool
	}{
		{":80", "10.0.0.42:80", true},
		{":80", "10.0.0.11:80", true},
		{":80", "10.0.0.12:80", true},
		{":80", "127.0.0.2:80", true},
		{":80", "[::1]:80", true},
		{":80", "[::ffff:10.0.0.42]:80", true},
		{":80", "10.0.0.21:80", false},
		{":80", "10.0.0.42:81", false},
		{"10.0.0.42:80", "10.0.0.42:80", true},
		{"10.0.0.42:80", "10.0.0.11:80", false},
		{"10.0.0.42:80", "127.0.0.1:80", false},
		{"0.0.0.0:80", "[::1]:80", false},
	} {
		for _, mode := range []string{"http", "tcp", "udp"} {
			frontend := fmt.Sprintf("{ listen = %q, mode = %q, pool = 'a' }", c.listen, mode)
			var wantRemoved, wantMarked string
			if c.loops && mode == "http" {
				wantMarked = "a " + c.backend
			} else if c.loops {
				wantRemoved = "a " + c.backend
			}
			if removed, marked := sift(t, frontend, "a 10.0.0.22:80", "a "+c.backend); removed != wantRemoved || marked != wantMarked {
				t.Errorf("%s with the backend %s: %q is removed, and %q marked", frontend, c.backend, removed, marked)
			}
		}
	}
}

func TestOnlyCertainLoopsAreCut(t *testing.T) {
	const (
		vip   = "a 10.0.0.42:80"
		bySNI = "{ listen = ':80', mode = 'tcp', pool = 'b', sni_pools = ['*.example.com=a'] }"
		two   = "{ listen = ':80', mode = 'tcp', pool = 'a' }, { listen = ':81', mode = 'tcp', pool = 'b' }"
	)
	for _, c := range []struct {
		name, frontends string
		backends        []string
		removed         string
	}{
		{"a server name", bySNI, []string{vip, "b 10.0.0.21:80"}, vip},
		{"a circle", two, []string{"a 127.0.0.1:81", "b 10.0.0.42:80"}, "a 127.0.0.1:81, b 10.0.0.42:80"},
		{"the end of a chain", two, []string{"a 127.0.0.1:81", "b 10.0.0.42:80", "b 10.0.0.21:80"}, "b 10.0.0.42:80"},
		{"a chain into a loop", two, []string{"a 127.0.0.1:81", "b 10.0.0.42:81"}, "b 10.0.0.42:81"},

		{"a chain", two, []string{"a 127.0.0.1:81", "b 10.0.0.21:80"}, ""},
		{"each other's backup", two, []string{"a 127.0.0.1:81", "a 10.0.0.22:80", "b 10.0.0.42:80", "b 10.0.0.21:80"}, ""},
		{"through HTTP", "{ listen = ':81', mode = 'tcp', pool = 'a' }, { listen = ':80', pool = 'a' }", []string{vip}, ""},
		{"also for HTTP", bySNI + ", { listen = ':81', pool = 'a' }", []string{vip, "b 10.0.0.21:80"}, ""},
		{"another protocol", "{ listen = ':80', mode = 'udp', pool = 'a' }, { listen = ':81', mode = 'tcp', pool = 'b' }", []string{"a 127.0.0.1:81", "b 127.0.0.1:80"}, ""},
	} {
		if removed, _ := sift(t, c.frontends, c.backends...); removed != c.removed {
			t.Errorf("%s: %q is removed, want %q", c.name, removed, c.removed)
		}
	}
}

// The work is counted in allocations. It must not grow with the product of backends and rules.
func TestManySecondPassesAreCheap(t *testing.T) {
	const n = 1000
	site := Site{Routes: []settings.Routes{{Listen: ":80"}}}
	lists := new(ipc.Pools)
	for i := range n {
		name := fmt.Sprint("p", i)
		site.Routes[0].Rules = append(site.Routes[0].Rules, route.Rule{Name: name, Hosts: []string{name}, Pool: name})
		self := ipc.Backend{Addr: netip.MustParseAddrPort("127.0.0.1:80")}
		lists.Pools = append(lists.Pools, ipc.PoolBackends{Name: name, Backends: []ipc.Backend{self}})
	}
	if allocs := testing.AllocsPerRun(1, func() { Guard(lists, site) }); allocs > 5*n || !lists.Pools[n-1].Backends[0].OwnFrontend {
		t.Errorf("%v allocations, and the last pool is %+v", allocs, lists.Pools[n-1])
	}
}
