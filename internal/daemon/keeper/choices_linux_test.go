package keeper

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
)

// chooser is a balancer with one pool, whose ordinary server is "a". It has the keeper's poolViews, and a model of a proxy.
type chooser struct {
	loop
	id      peers.ID
	active  bool
	up      []string
	present string
	clock   time.Duration // how far it is ahead
}

func startChooser(name string, boot uint64, stored map[string]ipc.Choice) *chooser {
	c := &chooser{id: peers.ID{Node: name, Boot: boot}, up: []string{"a", "b"}}
	c.log = slog.New(slog.DiscardHandler)
	c.poolViews.restore(time.Now(), maps.Clone(stored), false)
	return c
}

func (c *chooser) restarted() *chooser {
	return startChooser(c.id.Node, c.id.Boot+1, c.poolViews.choices.byPool)
}

// settleChoosers lets balancers that hear each other exchange their views a few times, and checks their present server.
func settleChoosers(t *testing.T, want string, all ...*chooser) {
	t.Helper()
	for range 5 {
		for _, c := range all {
			var others []election.Peer
			for _, o := range all {
				if o == c {
					continue
				}
				p := election.Peer{Node: o.id.Node, Boot: o.id.Boot, Fitness: 255}
				if o.active {
					p.State = election.Active
				}
				others = append(others, p)
				c.handlePoolViews(o.id, o.poolViews.encode())
			}
			now := time.Now().Add(c.clock)
			c.poolViews.updateChoices(now, others, c.active)
			if told := c.poolViews.merged(now, others, c.active, true)["db"]; told.Follow || c.present == "" {
				c.present = told.Present
			} else if !slices.Contains(c.up, c.present) {
				c.present = ""
			}
			if c.present == "" {
				c.present = c.up[0]
			}
			c.poolViews.setOwn(map[string]ipc.PoolView{"db": {Up: c.up, Present: c.present, Stays: true, OnBackup: c.present != "a"}})
		}
	}
	for _, c := range all {
		if stored := c.poolViews.choices.byPool["db"].Server; c.present != want || stored != want {
			t.Fatalf("%s uses %q and stores %q, want %q", c.id.Node, c.present, stored, want)
		}
	}
}

// failOver makes "b" the present server of an active balancer that is alone, and lets "a" return.
func (c *chooser) failOver(t *testing.T) {
	t.Helper()
	c.active, c.up = true, []string{"b"}
	settleChoosers(t, "b", c)
	c.up = []string{"a", "b"}
	settleChoosers(t, "b", c)
}

func TestWhoseChoiceOfThePresentServerCounts(t *testing.T) {
	for name, scene := range map[string]func(t *testing.T, lb1, lb2 *chooser){
		"the newer one, if its balancer starts first": func(t *testing.T, lb1, lb2 *chooser) {
			lb1.failOver(t)
			lb1 = lb1.restarted()
			lb1.active = true
			settleChoosers(t, "b", lb1)
			settleChoosers(t, "b", lb1, lb2.restarted())
		},
		"the newer one, if its balancer starts last": func(t *testing.T, lb1, lb2 *chooser) {
			lb1.failOver(t)
			lb2 = lb2.restarted()
			lb2.active = true
			settleChoosers(t, "a", lb2)
			settleChoosers(t, "b", lb1.restarted(), lb2)
		},
		"the newer one, although the clock was set back": func(t *testing.T, lb1, lb2 *chooser) {
			lb1.poolViews.choices.set("db", ipc.Choice{Server: "a", At: time.Now().Add(time.Hour).UnixMilli()})
			settleChoosers(t, "a", lb1, lb2)
			lb1.failOver(t)
			lb2.active = true
			settleChoosers(t, "b", lb2, lb1.restarted())
		},
		"a stored one, and not the guess of a new machine": func(t *testing.T, lb1, _ *chooser) {
			lb1.failOver(t)
			fresh := startChooser("lb2", 7, nil)
			fresh.active, fresh.clock = true, time.Second
			settleChoosers(t, "a", fresh)
			settleChoosers(t, "b", fresh, lb1.restarted())
		},
		"not a newer one whose server is down": func(t *testing.T, lb1, lb2 *chooser) {
			lb1.failOver(t)
			lb2.active, lb2.up = true, []string{"a"}
			settleChoosers(t, "a", lb2)
			settleChoosers(t, "a", lb2, lb1.restarted())
		},
		"after a split, that of the balancer that stays active": func(t *testing.T, lb1, lb2 *chooser) {
			lb2.failOver(t)
			lb2.active = false
			settleChoosers(t, "a", lb1, lb2)
			lb2 = lb2.restarted()
			lb2.active = true
			settleChoosers(t, "a", lb2, lb1.restarted())
		},
		"not that of a backup that does not reach the server": func(t *testing.T, lb1, lb2 *chooser) {
			lb2.up = []string{"b"}
			lb2.poolViews.setOwn(map[string]ipc.PoolView{"db": {Up: lb2.up, Present: "b", Stays: true}})
			lb2.poolViews.updateChoices(time.Now(), nil, false)
			settleChoosers(t, "a", lb1, lb2.restarted())
		},
		"a stored one whose server answers late, but only for a time": func(t *testing.T, lb1, _ *chooser) {
			lb1.failOver(t)
			lb1 = lb1.restarted()
			lb1.active, lb1.up = true, []string{"a"}
			settleChoosers(t, "b", lb1)
			lb1.clock = choicePatience
			settleChoosers(t, "a", lb1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			lb1, lb2 := startChooser("lb1", 1, nil), startChooser("lb2", 1, nil)
			lb1.active = true
			settleChoosers(t, "a", lb1, lb2)
			scene(t, lb1, lb2)
		})
	}
}

func TestABackupStoresThePresentServerOfAnActiveThatSendsNoChoice(t *testing.T) {
	c := startChooser("lb2", 1, map[string]ipc.Choice{"db": {Server: "a", At: 5}})
	c.handlePoolViews(peers.ID{Node: "lb1"}, []byte(`{"db":{"up":["a","b"],"present":"b"}}`))
	c.poolViews.updateChoices(time.Now(), []election.Peer{{Node: "lb1", State: election.Active}}, false)
	if got := c.poolViews.choices.byPool["db"]; got.Server != "b" || got.At <= 5 {
		t.Errorf("it stores %+v", got)
	}
}

func TestAStoredServerThatHasLeftTheFileIsNotAwaited(t *testing.T) {
	const stored, listed = "static 10.0.0.2:7", "static 10.0.0.1:7"
	v := &startChooser("lb1", 1, map[string]ipc.Choice{"db": {Server: stored, At: 5}}).poolViews
	for _, complete := range []bool{false, true} {
		v.setOwn(map[string]ipc.PoolView{"db": {Up: []string{listed}, Present: stored, Servers: []string{ipc.ServerOf(listed)}, Stays: true, Complete: complete}})
		v.updateChoices(time.Now(), nil, true)
		if awaited := v.merged(time.Now(), nil, true, true)["db"].Follow; awaited == complete {
			t.Errorf("the list is complete: %v; the server is awaited: %v", complete, awaited)
		}
	}
}

func TestManyOtherPoolsDoNotCrowdOutAChoice(t *testing.T) {
	var v poolViews
	pools := map[string]ipc.PoolView{"db": {Present: "b", Stays: true}}
	for i := range peers.MaxPools {
		pools[strconv.Itoa(i)] = ipc.PoolView{Present: "a"}
	}
	v.setOwn(pools)
	if got, want := string(v.encode()), `{"db":{"present":"b"}}`; got != want {
		t.Errorf("the peers get %.100s, want %s", got, want)
	}
}

// The file in testdata was written by version 1.7, and every later one must read it.
func TestThePresentServersAreStored(t *testing.T) {
	want := map[string]ipc.Choice{"db": {Server: "static 192.168.42.22:5432", At: 1799168400000}}
	if got, err := newChoiceFile("testdata/choices-1").read(); err != nil || !maps.Equal(got, want) {
		t.Errorf("the file of format 1 has %v, %v", got, err)
	}

	f := newChoiceFile(t.TempDir())
	if got, err := f.read(); err != nil || got != nil {
		t.Errorf("a missing file has %v, %v", got, err)
	}
	f.save(map[string]ipc.Choice{"db": {Server: "earlier"}})
	f.save(want)
	stopped, stop := context.WithCancel(t.Context())
	stop()
	f.run(stopped, slog.New(slog.DiscardHandler))
	if got, err := f.read(); err != nil || !maps.Equal(got, want) {
		t.Errorf("after a stop the file has %v, %v", got, err)
	}

	for _, text := range []string{"", `{"version":1,"pools":{"db":{"ser`, `{"version":2,"pools":{"db":{"server":"b"}}}`} {
		if err := os.WriteFile(f.path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := f.read(); err == nil || got != nil {
			t.Errorf("%q is read as %v, %v", text, got, err)
		}
	}
}
