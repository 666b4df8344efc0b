package control

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

func TestWithKeysAPoolThatListsItsServersTakesAgentsOnlyByAllow(t *testing.T) {
	server := settings.StaticBackend{Addr: netip.MustParseAddrPort("10.0.0.5:5432")}
	sorry := settings.StaticBackend{Addr: server.Addr, Backup: true}
	allow := func(network string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(network)} }
	for name, c := range map[string]struct {
		pool settings.Members
		why  string
	}{
		"no list":         {settings.Members{}, ""},
		"only a backup":   {settings.Members{Backends: []settings.StaticBackend{sorry}}, ""},
		"a server":        {settings.Members{Backends: []settings.StaticBackend{server}}, "lists its servers"},
		"allowed":         {settings.Members{Backends: []settings.StaticBackend{server}, Allow: allow("10.9.0.0/24")}, ""},
		"another network": {settings.Members{Backends: []settings.StaticBackend{server}, Allow: allow("10.8.0.0/24")}, "networks that the pool allows"},
	} {
		c.pool.Name = "db"
		pools, members := []settings.Members{c.pool}, []membership.Member{agent("web1", "db", "10.9.0.21:3000")}
		sifted, closed := siftApps(pools, members, nil)
		lists, refused := poolLists(pools, nil, sifted, noneUp, time.Now())
		told := admissions(outside(members, append(closed, refused...), lists))["web1"].Refused["web1"]
		taken := len(lists.Pools[0].Backends) > len(c.pool.Backends)
		if taken != (c.why == "") || taken != (told == "") || !strings.Contains(told, c.why) {
			t.Errorf("%s: taken is %v, and the agent is told %q", name, taken, told)
		}
	}
}
