package control

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/membership"
)

func TestOnlyABalancerThatMayBeOfAReleasedVersionSendsUnsignedOverrides(t *testing.T) {
	addr := netip.MustParseAddr("192.0.2.12")
	for name, c := range map[string]struct {
		peer status.Peer
		want bool
	}{
		"it has shown nothing":   {status.Peer{Node: "lb2", Addr: addr}, true},
		"it signs its commands":  {status.Peer{Node: "lb2", Addr: addr, SignsCommands: true}, false},
		"it has another address": {status.Peer{Node: "lb2", Addr: addr.Next()}, false},
		"it is silent":           {status.Peer{Node: "lb2", Addr: addr, HeardAgo: time.Hour}, false},
	} {
		if got := mayBeLegacy([]status.Group{{Peers: []status.Peer{c.peer}}}, membership.Member{Name: "lb2", Addr: addr}); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
