package proxy

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestConfiguredFeaturesHaveTheirCountersBeforeTheFirstClient(t *testing.T) {
	all := settings.Frontend{
		Name: "all", TLS: new(settings.TLS), Compression: new(settings.Compression),
		HTTP2: settings.HTTP2{Enabled: true}, HTTP3: new(settings.HTTP3),
	}
	s := newSetup(&ipc.ProxyStart{
		Frontends: []settings.Frontend{all, {Name: "plain"}, all.Beside()},
		Pools:     []settings.Pool{{Name: "all", Sticky: new(settings.Sticky)}, {Name: "plain"}},
	})
	for name, want := range map[string]bool{"all": true, "plain": false} {
		f, p := status.Frontend{Name: name}, status.Pool{Name: name}
		s.describeFrontend(&f)
		s.describePool(&p)
		for i, has := range []bool{f.TLS != nil, f.HTTP2 != nil, f.HTTP3 != nil, f.Compression != nil, p.Sticky != nil} {
			if has != want {
				t.Errorf("%s has the counters of feature %d: %v", name, i, has)
			}
		}
	}
}
