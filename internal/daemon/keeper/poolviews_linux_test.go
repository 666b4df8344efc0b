package keeper

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
)

func TestWhatAProxyLearnsOfThePeersPools(t *testing.T) {
	at, up := time.Unix(1000, 0), []string{"b"}
	v := poolViews{peers: map[peers.ID]peerPools{{Node: "lb2"}: {pools: map[string]ipc.PoolView{"db": {Up: up, Present: "b"}}, at: at}}}
	v.setOwn(map[string]ipc.PoolView{"db": {Present: "a"}})
	v.setOwn(map[string]ipc.PoolView{"db": {}}) // a restarted proxy
	for name, tc := range map[string]struct {
		peer            election.Peer
		age             time.Duration
		active, serving bool
		want            ipc.PoolView
	}{
		"the active chooses":      {election.Peer{Fitness: 255}, 0, true, true, ipc.PoolView{Up: up, Present: "a"}},
		"a retired proxy follows": {election.Peer{Fitness: 255}, 0, true, false, ipc.PoolView{Up: up, Present: "a", Follow: true}},
		"a backup follows":        {election.Peer{Fitness: 255, State: election.Active}, 0, false, true, ipc.PoolView{Up: up, Present: "b", Follow: true}},
		"a peer in maintenance":   {election.Peer{}, 0, true, true, ipc.PoolView{Present: "a"}},
		"a silent peer":           {election.Peer{Fitness: 255, State: election.Active, Silent: true}, 0, false, true, ipc.PoolView{Present: "a"}},
		"an old message":          {election.Peer{Fitness: 255}, poolViewLife + 1, true, true, ipc.PoolView{Present: "a"}},
	} {
		tc.peer.Node = "lb2"
		if got := v.merged(at.Add(tc.age), []election.Peer{tc.peer}, tc.active, tc.serving)["db"]; !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%s: %+v, want %+v", name, got, tc.want)
		}
	}
}

func TestAnImpliedFailbackSharesOnlyCommonServers(t *testing.T) {
	const a, b, c, loopback, loopback6, socket = "10.0.0.1:7", "10.0.0.2:7", "10.0.0.3:7", "127.0.0.1:7", "[::1]:7", "unix:/run/db"
	// view is the report of a proxy that lists these servers, and sees only the present one up.
	view := func(implied bool, servers []string, present string) map[string]ipc.PoolView {
		v := ipc.PoolView{Complete: true, Present: "static " + present, Up: []string{"static " + present}}
		for _, s := range servers {
			v.Servers = append(v.Servers, ipc.ServerOf("static "+s))
		}
		if v.Local = ipc.IsLocal(v.Servers[0]); implied {
			first := crc32.ChecksumIEEE([]byte(servers[0]))
			v.Listing = settings.Listing{First: first, All: first + crc32.ChecksumIEEE([]byte(servers[1]))}
		}
		return map[string]ipc.PoolView{"db": v}
	}
	for name, tc := range map[string]struct {
		ours, theirs    []string
		present         string // the peer's
		follows, seesUp bool
	}{
		"the same servers":          {[]string{a, b}, []string{a, b}, b, true, true},
		"a common first server":     {[]string{a, loopback}, []string{a, loopback}, a, true, true},
		"another first server":      {[]string{a, c}, []string{b, c}, b, false, true},
		"only a common backup":      {[]string{a, c}, []string{b, c}, c, false, true},
		"another order":             {[]string{a, b}, []string{b, a}, b, true, true},
		"another address of a name": {[]string{a, b}, []string{a, b}, c, true, true},
		"another backup":            {[]string{a, b}, []string{a, c}, c, false, true},
		"loopback":                  {[]string{loopback, b}, []string{loopback, b}, loopback, false, false},
		"the backup of loopback":    {[]string{loopback, b}, []string{loopback, b}, b, false, true},
		"a backup on loopback":      {[]string{a, loopback6}, []string{a, loopback6}, loopback6, false, false},
		"a socket":                  {[]string{socket, b}, []string{socket, b}, socket, false, false},
	} {
		for _, implied := range []bool{true, false} {
			l, peer := &loop{log: slog.New(slog.DiscardHandler)}, poolViews{own: view(implied, tc.theirs, tc.present)}
			l.poolViews.setOwn(view(implied, tc.ours, tc.ours[0]))
			l.handlePoolViews(peers.ID{Node: "lb2"}, peer.encode())
			got := l.poolViews.merged(time.Now(), []election.Peer{{Node: "lb2", Fitness: 255, State: election.Active}}, false, true)["db"]
			if got.Follow != (tc.follows || !implied) || len(got.Up) > 0 != (tc.seesUp || !implied) {
				t.Errorf("%s, implied %v: the proxy is told %+v", name, implied, got)
			}
		}
	}
}

func TestListingsDisplaceNoPoolFromTheReport(t *testing.T) {
	v := poolViews{own: map[string]ipc.PoolView{}}
	for i := range 140 {
		const a, b = "static 192.168.42.21:7000", "static 192.168.42.22:7000"
		v.own[fmt.Sprint("p", i)] = ipc.PoolView{Up: []string{a, b}, Present: a, Listing: settings.Listing{First: 1 << 31, All: 1 << 31}}
	}
	var sent map[string]ipc.PoolView
	if err := json.Unmarshal(v.encode(), &sent); err != nil || len(sent) != len(v.own) {
		t.Errorf("the report has %d of %d pools: %v", len(sent), len(v.own), err)
	}
}

// Whatever a peer sends, it changes only the pools that this balancer has, and cannot make the active one follow.
func FuzzPeerPools(f *testing.F) {
	for _, seed := range []string{`{"db":{"up":["b","a"],"present":"b","follow":true},"other":{}}`, `{"db":null}`, `{"db":{"up":7}}`, "null", ""} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		l := &loop{log: slog.New(slog.DiscardHandler)}
		l.poolViews.setOwn(map[string]ipc.PoolView{"db": {Present: "a"}})
		l.handlePoolViews(peers.ID{Node: "lb2"}, b)
		got := l.poolViews.merged(time.Now(), []election.Peer{{Node: "lb2", Fitness: 255, State: election.Active}}, true, true)
		if len(got) != 1 || got["db"].Present != "a" || got["db"].Follow {
			t.Errorf("the proxy is told %+v", got)
		}
	})
}
