package keeper

import (
	"reflect"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
)

func TestWhatAProxyLearnsOfThePeersPools(t *testing.T) {
	at, up := time.Unix(1000, 0), []string{"b"}
	v := poolViews{peers: map[peers.ID]peerPools{{Node: "lb2"}: {map[string]ipc.PoolView{"db": {Up: up, Present: "b"}}, at}}}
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
