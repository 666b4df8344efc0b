package lbcore_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestAcquireChoosesTheBackendOfAClientsConnections(t *testing.T) {
	l := newTestbed(t, namedBackends(t, 5), policy("hash", lbcore.HashConfig{}), longChecks, noRetries)
	for i := range 30 {
		client := fmt.Sprintf("127.0.0.%d", i+2)
		c := l.from(client)
		c.send(get)
		_, who := c.response(t, "GET")
		lease, err := l.Pool(l.pool.Name).Acquire(lbcore.SourceKey(netip.MustParseAddr(client)))
		must(t, err)
		if lease.Backend().ID() != who {
			t.Errorf("%s is answered by %s, and its key leads to %s", client, who, lease.Backend().ID())
		}
		lease.Done(nil)
	}
}

func TestADrainOrTheWeightZeroMovesNoClientOfAnotherBackendOnTheSameHost(t *testing.T) {
	var backends []lbcore.BackendConfig
	for i := range 8 {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, byte(1 + i/4)}), uint16(1+i))
		backends = append(backends, lbcore.BackendConfig{ID: at.String(), Addr: at, Unchecked: true})
	}
	l := newTestbed(t, backends, policy("hash", lbcore.HashConfig{}))
	pool := l.Pool(l.pool.Name)
	owners := func() (ids []string) {
		for i := range 250 {
			lease, err := pool.Acquire(lbcore.SourceKey(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})))
			must(t, err)
			ids = append(ids, lease.Backend().ID())
			lease.Done(nil)
		}
		return ids
	}
	before := owners()
	added := lbcore.BackendConfig{ID: "added", Addr: netip.MustParseAddrPort("127.0.0.1:99"), Unchecked: true, StickyOnly: true}
	backends = append(backends, added)
	must(t, pool.Set(backends))
	if !slices.Equal(owners(), before) {
		t.Error("clients have moved, although the added backend has the weight 0")
	}
	for _, weightZero := range []bool{false, true} {
		backends[0].Drain, backends[0].StickyOnly, backends[0].KeepShare = !weightZero, weightZero, weightZero
		must(t, pool.Set(backends))
		for i, id := range owners() {
			if moved := id != before[i]; moved != (before[i] == backends[0].ID) {
				t.Errorf("weight 0: %v: client %d was with %s, and is with %s", weightZero, i, before[i], id)
			}
		}
	}
}

// pathOf returns a path that the pool hashes to a backend.
func (l *testbed) pathOf(id string) string {
	for i := 0; ; i++ {
		if path := fmt.Sprint("/", i); l.backendFor(path, "") == id {
			return path
		}
	}
}

func TestAStrictHashWaitsForItsFullBackend(t *testing.T) {
	release := make(chan struct{})
	busy := httpBackend(t, "busy", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery == "hold" {
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}
		fmt.Fprint(w, "busy")
	})
	busy.MaxConn = 1
	l := newTestbed(t, append(namedBackends(t, 1), busy), policy("hash", lbcore.HashConfig{On: lbcore.HashPath, Strict: true}), longChecks, oneLoop,
		func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.QueueTimeout = time.Minute })
	path, other, first, second := l.pathOf("busy"), l.pathOf("s0"), l.dial(), l.dial()
	first.send("GET " + path + "?hold HTTP/1.1\r\nHost: a\r\n\r\n")
	second.send("GET " + path + "?hold HTTP/1.1\r\nHost: a\r\n\r\n")
	testenv.Until(t, "one request waits", func() bool { return l.poolState().Waiting == 1 })
	if who := l.backendFor(other, ""); who != "s0" { // it passes the one that waits
		t.Errorf("%s has answered", who)
	}
	close(release)
	for _, c := range []*rawConn{first, second} {
		if _, who := c.response(t, "GET"); who != "busy" {
			t.Errorf("%s has answered", who)
		}
	}
}
