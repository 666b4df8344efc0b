package apply

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
)

// Its peer would hand over to it, since a status without pools shows no pool without backends.
func TestABalancerIsNotReadyBeforeItsProcessesHaveReported(t *testing.T) {
	address := &outline{vips: make([]config.VIP, 1)}
	site := &outline{vips: address.vips, pools: map[string]string{":80": "web"}}
	groups, pools := []status.Group{{State: "backup"}}, []status.Pool{{Name: "web"}}
	for name, c := range map[string]struct {
		configured *outline
		reported   status.Status
		want       bool
	}{
		"only the keeper":   {site, status.Status{Groups: groups}, false},
		"only the proxy":    {site, status.Status{Pools: pools}, false},
		"both":              {site, status.Status{Groups: groups, Pools: pools}, true},
		"it has no pool":    {site, status.Status{Groups: groups, Frontends: make([]status.Frontend, 1)}, true},
		"it needs no proxy": {address, status.Status{Groups: groups}, true},
	} {
		if got := healthOf(&c.reported, c.configured, c.configured, time.Minute).Ready; got != c.want {
			t.Errorf("%s: ready is %v, want %v", name, got, c.want)
		}
	}
}
