package control

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/control/overrides"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestABackendIsFoundByNameOrAddressAndNotByGuess(t *testing.T) {
	at := func(id, addr string) ipc.Backend { return ipc.Backend{ID: id, Addr: netip.MustParseAddrPort(addr)} }
	lists := &ipc.Pools{Pools: []ipc.PoolBackends{
		{Name: "web", Backends: []ipc.Backend{at("web1", "10.0.0.1:80"), at(staticPrefix+"10.0.0.9:80", "10.0.0.9:80"), at(staticPrefix+"app.example.com:80/10.0.0.8:80", "10.0.0.8:80")}},
		{Name: "api", Backends: []ipc.Backend{at("web1", "10.0.0.1:81")}},
	}}
	for name, want := range map[string]string{
		"web/web1": "web 10.0.0.1:80", "10.0.0.1:81": "api 10.0.0.1:81", "10.0.0.9:80": "web 10.0.0.9:80", "web/10.0.0.9:80": "web 10.0.0.9:80",
		"app.example.com:80/10.0.0.8:80": "web 10.0.0.8:80", "web/app.example.com:80/10.0.0.8:80": "web 10.0.0.8:80",
		"web1": "is web/web1 and api/web1", "web": "no backend", "": "no backend",
	} {
		pool, b, err := find(lists, name)
		got := pool + " " + b.Addr.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: %q, want %q", name, got, want)
		}
	}
}

func backend(id string, drain bool) ipc.Backend {
	return ipc.Backend{ID: id, Addr: netip.MustParseAddrPort("10.0.0.1:80"), Weight: 100, Drain: drain}
}

func TestEveryBackendCanHaveAnOverride(t *testing.T) {
	const addressesInAFile = (1 << 20) / len(`"1.1.1.1:1",`)
	if overrides.Max < addressesInAFile+maxBackends {
		t.Errorf("a limit of %d is less than a configuration may have", overrides.Max)
	}
}
