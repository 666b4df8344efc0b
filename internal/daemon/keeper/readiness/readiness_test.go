package readiness

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

var (
	start   = time.Unix(1000, 0)
	healthy = Backends{Up: 2, Total: 2, LivePools: 1, Pools: 1}
	dead    = Backends{Total: 2, Pools: 1}
	fitPeer = []Peer{{Name: "lb2", Fitness: 255, LivePools: 1}}
)

func TestVerdicts(t *testing.T) {
	for name, c := range map[string]struct {
		facts    Facts
		fitness  uint8
		reason   string
		excluded bool
	}{
		"all is well":             {Facts{Backends: healthy, Peers: fitPeer}, 255, "", false},
		"half of the backends":    {Facts{Backends: Backends{Up: 1, Total: 2, LivePools: 1, Pools: 1}, Peers: fitPeer}, 191, "", false},
		"only an address":         {Facts{Peers: fitPeer}, 128, "", false},
		"no balancer has any":     {Facts{Backends: dead, Peers: []Peer{{Name: "lb2", Fitness: 128}}}, 128, "", false},
		"only the peer has any":   {Facts{Backends: dead, Peers: fitPeer}, NoBackend, "no backend up, but lb2 does", true},
		"maintenance":             {Facts{Maintenance: true, Active: true}, Unable, InMaintenance, true},
		"no proxy":                {Facts{ProxyFault: "the proxy is starting", Active: true}, Unable, "the proxy is starting", true},
		"no interface":            {Facts{ClaimFault: "no such interface"}, Unable, "no such interface", true},
		"a dead port":             {Facts{SilentInterface: "eth0", Backends: healthy, Peers: fitPeer}, Unreachable, "on eth0", true},
		"a blocked port":          {Facts{Blocked: "its host drops", Backends: healthy, Peers: fitPeer}, LastResort, "its host drops", true},
		"all ports blocked":       {Facts{Blocked: "its host drops", AllBlocked: true, Backends: healthy}, Unreachable, "its host drops", false},
		"no session":              {Facts{Unrouted: netip.MustParseAddr("203.0.113.7"), Peers: fitPeer}, Unreachable, "203.0.113.7", true},
		"no session, and alone":   {Facts{Unrouted: netip.MustParseAddr("203.0.113.7")}, Unreachable, "no BGP session", false},
		"the link to backends":    {Facts{Active: true, LostLink: "eth1", Backends: healthy, Peers: fitPeer}, NoBackend, "eth1, is down", true},
		"no table for layer 4":    {Facts{ForwardFault: "too long", Backends: healthy, Peers: fitPeer}, NoBackend, "too long", true},
		"an old version":          {Facts{Outdated: "it lacks version 2", Backends: healthy, Peers: fitPeer}, LastResort, "lacks version 2", true},
		"an old version, active":  {Facts{Outdated: "it lacks version 2", Active: true, Backends: healthy, Peers: fitPeer}, 255, "", false},
		"no copies yet":           {Facts{Copying: true, Backends: healthy, Peers: fitPeer}, LastResort, "still copying", true},
		"a light track":           {Facts{Backends: healthy, FailingTracks: []Track{{Name: "a", Weight: 64}}}, 191, "", false},
		"two tracks, no frontend": {Facts{FailingTracks: []Track{{Name: "a", Weight: 64}, {Name: "b", Weight: 64}}, Peers: []Peer{{Fitness: TracksFail}}}, TracksFail, "tracks a, b fail", false},
		"a track of 254":          {Facts{FailingTracks: []Track{{Name: "a", Weight: 254}}}, TracksFail, "track a fails", false},
		"a track of 255":          {Facts{Backends: healthy, FailingTracks: []Track{{Name: "a", Weight: 1}, {Name: "b", Weight: 255}}}, Unable, "track b fails", true},
		"the same on the active":  {Facts{Active: true, FailingTracks: []Track{{Name: "b", Weight: 255}}}, Unable, "track b fails", false},
	} {
		v := new(Evaluator).Evaluate(start, c.facts)
		if v.Fitness != c.fitness || !strings.Contains(v.Reason, c.reason) || (v.Reason == "") != (c.reason == "") || (v.Excluded != "") != c.excluded {
			t.Errorf("%s: %+v; want fitness %d, %q, excluded: %v", name, v, c.fitness, c.reason, c.excluded)
		}
	}
}

func TestAnActiveMayLagBehindItsPeerForAWhile(t *testing.T) {
	twoPools := func(live int) Backends { return Backends{Up: live, Total: 2, LivePools: live, Pools: 2} }
	both := []Peer{{Name: "lb2", Fitness: 255, LivePools: 2}}
	for name, c := range map[string]struct {
		before, after Facts
		want          time.Duration
	}{
		"it loses all backends":  {Facts{Backends: healthy, Peers: fitPeer}, Facts{Backends: dead, Peers: fitPeer}, lagAfterLoss},
		"the peer finds one":     {Facts{Backends: dead}, Facts{Backends: dead, Peers: fitPeer}, lagAfterRecovery},
		"it loses one pool":      {Facts{Backends: twoPools(2), Peers: both}, Facts{Backends: twoPools(1), Peers: both}, lagOfSomePools},
		"and then the other":     {Facts{Backends: twoPools(1), Peers: both}, Facts{Backends: twoPools(0), Peers: both}, lagAfterLoss},
		"a lost link came first": {Facts{Backends: twoPools(1), Peers: both, LostLink: "eth1"}, Facts{Backends: twoPools(1), Peers: both}, 0},
	} {
		var e Evaluator
		c.before.Active, c.after.Active = true, true
		e.Evaluate(start, c.before)
		var waited time.Duration
		for ; e.Evaluate(start.Add(waited), c.after).Reason == "" && waited < time.Minute; waited += 50 * time.Millisecond {
		}
		if waited != c.want {
			t.Errorf("%s: it counts after %v, want %v", name, waited, c.want)
		}
		if v := e.Evaluate(start.Add(waited), Facts{Active: true, Backends: twoPools(2), Peers: both}); v.Reason != "" {
			t.Errorf("%s: it has caught up, and %s", name, v.Reason)
		}
	}
}

// The election sees only the fitness, and people see only the reason.
func TestFitnessAndReasonAgree(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		fault := rapid.SampledFrom([]string{"", "", "", "x"})
		total := rapid.IntRange(0, 10000).Draw(t, "total")
		f := Facts{
			Active: rapid.Bool().Draw(t, "active"), SilentInterface: fault.Draw(t, "interface"), LostLink: fault.Draw(t, "link"),
			Backends: Backends{Up: rapid.IntRange(0, total).Draw(t, "up"), Total: total},
		}
		never := false
		for _, w := range rapid.SliceOfN(rapid.IntRange(1, 255), 0, 32).Draw(t, "weights") {
			f.FailingTracks, never = append(f.FailingTracks, Track{Name: "t", Weight: w}), never || w == 255
		}
		v := new(Evaluator).Evaluate(start, f)
		if (v.Fitness <= LastResort) != (v.Reason != "") || (v.Fitness == Unable) != never {
			t.Errorf("%+v", v)
		}
	})
}

func TestBackendsCountForPeersOnlyAfterACheckWhenAPeerHasLostThem(t *testing.T) {
	var e Evaluator
	lostThem := []Peer{{Name: "lb2", Fitness: 128}}
	for i, step := range []struct {
		peers     []Peer
		passedAt  int // in steps
		livePools int
		recheck   bool
	}{
		{fitPeer, 0, 1, false},
		{nil, 0, 1, false}, // a peer that is gone says nothing about the backends
		{fitPeer, 0, 1, false},
		{lostThem, 2, 0, true},
		{lostThem, 2, 0, false},
		{lostThem, 5, 1, false},
	} {
		at := func(step int) time.Time { return start.Add(time.Duration(step) * time.Minute) }
		backends := healthy
		backends.PassedAt = at(step.passedAt)
		if v := e.Evaluate(at(i), Facts{Backends: backends, Peers: step.peers}); v.LivePools != step.livePools || v.Recheck != step.recheck {
			t.Errorf("step %d: %+v; want %d live pools, recheck: %v", i, v, step.livePools, step.recheck)
		}
	}
}

func TestALinkThatIsDownIsNamedAsTheCause(t *testing.T) {
	for _, f := range []Facts{{SilentInterface: "eth0"}, {Backends: Backends{Pools: 1}, Peers: []Peer{{Name: "lb1", LivePools: 1}}}} {
		before := new(Evaluator).Evaluate(time.Unix(1, 0), f)
		f.DownInterface = "eth0"
		if v := new(Evaluator).Evaluate(time.Unix(1, 0), f); v.Reason != "its link to the clients, eth0, is down" || v.Fitness != before.Fitness {
			t.Errorf("%+v, and with the link %+v", v, before)
		}
	}
}
