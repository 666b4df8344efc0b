package loops

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// sift returns the backends that are removed. Each is "POOL ADDRESS" or "POOL ADDRESS NAME".
func sift(t *testing.T, f *Finder, frontends string, backends ...string) string {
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
		if len(words) > 2 {
			b.ID, b.Host = "static/"+words[2]+"/"+words[1], words[2]
		}
		pool := &lists.Pools[words[0][0]-'a']
		pool.Backends = append(pool.Backends, b)
	}
	var removed []string
	for _, l := range f.Remove(lists, site) {
		removed = append(removed, fmt.Sprint(l.Pool, " ", l.Backend.Addr))
	}
	if left := len(lists.Pools[0].Backends) + len(lists.Pools[1].Backends) + len(lists.Pools[2].Backends); left+len(removed) != len(backends) {
		t.Errorf("%d backends are left, and these removed: %v", left, removed)
	}
	return strings.Join(removed, ", ")
}

func TestWhichAddressesAreFrontends(t *testing.T) {
	var f Finder // one for all, which must not answer from memory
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
			for range 2 {
				if got := sift(t, &f, frontend, "a 10.0.0.22:80", "a "+c.backend); (got != "") != c.loops || strings.Contains(got, ".22") {
					t.Errorf("%s with the backend %s: %q is removed", frontend, c.backend, got)
				}
			}
		}
	}
}

func TestOnlyLoopsAreCutAndChainsStay(t *testing.T) {
	const vip = "a 10.0.0.42:80"
	rules := func(pool, list string) string {
		return fmt.Sprintf("{ listen = ':80', pool = %q, rule = [%s] }", pool, list)
	}
	signIn := func(more string) string {
		return "{ listen = ':80', pool = 'b', filter = [{ forward_auth = 'a', forward_auth_path = '/auth' " + more + " }] }"
	}
	const bySNI = "{ listen = ':443', mode = 'tcp', pool = 'b', sni_pools = ['*.example.com=a'] }"
	for _, c := range []struct {
		name, frontends string
		backends        []string
		want            string
	}{
		{"one site of two", rules("b", "{ host = ['*.example.com'], pool = 'a' }"), []string{vip}, vip},
		{"patterns", rules("b", `{ host_regex = '^w+\.(x|y)$', path_regex = '^/v\d{2}/[^/]+$', pool = 'a' }`), []string{vip}, vip},
		{"a header", rules("b", "{ method = ['PUT'], header = ['X-Canary: 1'], pool = 'a' }"), []string{vip}, vip},
		{"a share", rules("b", "{ split = ['a=1', 'b=99'] }"), []string{vip}, vip},
		{"a growing path", rules("b", "{ path_prefix = ['/x'], replace_prefix = '/x/x', pool = 'a' }"), []string{vip}, vip},
		{"a header without effect", rules("b", "{ host = ['x.test'], set_request_headers = ['X-A: 1'], pool = 'a' }"), []string{vip}, vip},
		{"a sign-in service", signIn(""), []string{vip}, vip},
		{"a server name", bySNI, []string{"a 10.0.0.42:443"}, "a 10.0.0.42:443"},
		{
			"two frontends", "{ listen = ':80', pool = 'a' }, { listen = ':81', pool = 'b' }",
			[]string{"a 127.0.0.1:81", "b 10.0.0.42:80 app.test"},
			"b 10.0.0.42:80",
		},
		{
			"one site behind a chain", "{ listen = ':81', mode = 'tcp', pool = 'a' }, " + rules("c", "{ host = ['x.test'], pool = 'b' }"),
			[]string{"a 127.0.0.1:80", "b 10.0.0.42:81 x.test"},
			"b 10.0.0.42:81",
		},
		{
			"one site that is named before a chain",
			rules("c", "{ host = ['x.test', 'y.test'], pool = 'a' }") + ", { listen = ':81', pool = 'b', rule = [{ host = ['y.test'], pool = 'c' }] }",
			[]string{"a 127.0.0.1:81", "b 10.0.0.42:80 x.test"},
			"b 10.0.0.42:80",
		},

		{"a chain", "{ listen = ':81', mode = 'tcp', pool = 'a' }, { listen = ':80', pool = 'b' }", []string{vip}, ""},
		{"another protocol", "{ listen = ':80', mode = 'udp', pool = 'a' }, { listen = ':81', pool = 'b' }", []string{"a 127.0.0.1:81", "b 127.0.0.1:80"}, ""},
		{"a chain to both protocols", "{ listen = ':80', mode = 'udp', pool = 'b' }, { listen = ':80', pool = 'b' }, { listen = ':81', pool = 'a' }", []string{vip}, ""},
		{"another host", rules("b", "{ host = ['x.test'], set_request_headers = ['Host: y.test'], pool = 'a' }"), []string{vip}, ""},
		{"a shorter path", rules("b", "{ path_prefix = ['/x'], replace_prefix = '/', pool = 'a' }"), []string{vip}, ""},
		{"a mark", rules("b", "{ not_header = ['X-Pass'], set_request_headers = ['X-Pass: 2'], pool = 'a' }"), []string{vip}, ""},
		{"the own address", rules("a", "{ source = ['10.0.0.11/32'], pool = 'b' }"), []string{vip}, ""},
		{"a sign-in service that is spared", signIn(", not_path = ['/auth']"), []string{vip}, ""},
		{
			"each way for another host", rules("c", "{ host = ['x.test'], pool = 'a' }") + ", { listen = ':81', pool = 'c', rule = [{ host = ['y.test'], pool = 'b' }] }",
			[]string{"a 127.0.0.1:81", "b 127.0.0.1:80"},
			"",
		},
		{"out again by a server name", bySNI + ", { listen = ':80', pool = 'c' }", []string{"b 127.0.0.1:80", "c 10.0.0.42:443 x.example.com"}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := sift(t, new(Finder), c.frontends, c.backends...); got != c.want {
				t.Errorf("%q is removed, want %q", got, c.want)
			}
		})
	}
}
