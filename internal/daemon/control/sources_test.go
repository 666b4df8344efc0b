package control

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/discovery"
)

// silentSource never answers.
type silentSource struct{}

func (silentSource) Watch(context.Context, string, func(discovery.Answer, error)) {}

func TestADiscoveredBackupStaysOneAfterARestartOfControl(t *testing.T) {
	r := newResolver(map[string]discovery.Source{"": silentSource{}}, func() {}, slog.New(slog.DiscardHandler))
	defer r.names.Close()
	b := settings.StaticBackend{Host: "_http._tcp.app.test"}
	pools := []settings.Members{{Name: "web", Backends: []settings.StaticBackend{b}}}
	r.watch(pools)
	r.recall(pools, []status.Pool{{Name: "web", Backends: []status.Backend{{ID: namedID(b) + "10.0.0.1:80"}, {ID: namedID(b) + "10.0.0.2:80", Backup: true}}}})
	resolved, _ := r.resolve(pools)
	lists, _ := poolLists(resolved, nil, nil, nil, time.Now())
	if got := lists.Pools[0].Backends; len(got) != 2 || got[0].Backup || !got[1].Backup {
		t.Errorf("%+v", got)
	}
}

func TestTheProxyGetsTheNameForABackendsCertificate(t *testing.T) {
	for host, want := range map[string]string{"": "", "app.test.": "app.test", "_https._tcp.app.test": "app.test", "consul:web": ""} {
		b := settings.StaticBackend{Host: host, Addr: netip.MustParseAddrPort("10.0.0.1:443")}
		lists, _ := poolLists([]settings.Members{{Name: "web", Backends: []settings.StaticBackend{b}}}, nil, nil, nil, time.Now())
		if got := lists.Pools[0].Backends[0].Host; got != want {
			t.Errorf("%q: %q, want %q", host, got, want)
		}
	}
}
