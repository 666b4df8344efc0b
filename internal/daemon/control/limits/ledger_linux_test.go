package limits

import (
	"encoding/json"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// carrier is a model of one balancer: the bucket in its proxy, and its ledger.
type carrier struct {
	ledger
	proxy time.Duration // when its bucket is full
	taken time.Duration // not reported yet
}

// The error that the package comment states holds for random rates, loads, delays and numbers of balancers.
func TestBalancersKeepOneLimitWithinTheStatedError(t *testing.T) {
	const (
		step     = time.Millisecond
		interval = 250 * time.Millisecond
		transit  = 250 * time.Millisecond // at most
		length   = 30 * time.Second
	)
	refusals := 0
	for range 100 {
		seed := rand.Uint64()
		random := rand.New(rand.NewPCG(seed, 0))
		every := []time.Duration{10 * time.Millisecond, 100 * time.Millisecond, 12 * time.Second}[random.IntN(3)]
		room := every * time.Duration(1+random.IntN(50))
		carriers, load := make([]carrier, 2+random.IntN(3)), []float64{0.5, 0.95, 3, 1000}[random.IntN(4)]
		arrivals := map[time.Duration][]func(){}
		var single, allowed time.Duration // single is one bucket that has seen all that was allowed
		for now := time.Duration(0); now < length; now += step {
			for _, arrive := range arrivals[now] {
				arrive()
			}
			for i := range carriers {
				c := &carriers[i]
				switch asks := random.Float64() < load*float64(step)/float64(every)/float64(len(carriers)); {
				case !asks:
				case max(c.proxy, now)+every <= now+room:
					c.proxy, c.taken, single, allowed = max(c.proxy, now)+every, c.taken+every, max(single, now)+every, allowed+every
				case max(single, now)+every <= now+room:
					t.Fatalf("seed %d: at %v a request is refused that a single balancer would allow", seed, now)
				default:
					refusals++
				}
				if (now+time.Duration(i)*60*step)%interval != 0 || c.taken == 0 {
					continue
				}
				spent := ipc.SourceCounts{{Value: int64(c.taken)}}
				c.spend(spent, now)
				c.taken = 0
				for j := range carriers {
					at, other := now+step*time.Duration(1+random.IntN(int(transit/step))), &carriers[j]
					if j != i {
						arrivals[at] = append(arrivals[at], func() {
							for _, b := range other.spend(spent, at) {
								other.proxy = max(other.proxy, at+time.Duration(b.Value)+other.taken)
							}
						})
					}
				}
			}
			if most := room + now + countsDelay + time.Duration(len(carriers)-1)*(room+interval+transit); allowed > most {
				t.Fatalf("seed %d: %d requests by %v, want %d at most", seed, allowed/every, now, most/every)
			}
		}
	}
	if refusals == 0 {
		t.Error("no limit was ever reached")
	}
}

func TestAFloodOfSourcesPushesOnlyItsOwnKindOutOfTheLedger(t *testing.T) {
	var l ledger
	l.spend(ipc.SourceCounts{{Limit: 0, Value: int64(time.Hour)}}, 0)
	for i := range uint64(2 * maxLedger) {
		l.spend(ipc.SourceCounts{{Limit: i + 1, Value: int64(time.Minute)}}, 0)
	}
	if all := l.buckets(0); len(l.full) > maxLedger || len(all) != ipc.MaxBuckets || all[0].Limit != 0 {
		t.Errorf("%d buckets are known, %d are passed on, and the first is %+v", len(l.full), len(all), all[0])
	}
	if l.spend(nil, 2*time.Hour); l.full != nil {
		t.Errorf("%d full buckets are kept", len(l.full))
	}
}

func TestConnectionsOfAPeerCountOnlyWhileItGetsNewClients(t *testing.T) {
	group := func(own, peer string, change func(*status.Group)) status.Group {
		g := status.Group{State: status.GroupState(own), Peers: []status.Peer{{Node: "lb2", State: status.GroupState(peer), Priority: 100}}}
		if change != nil {
			change(&g)
		}
		return g
	}
	ecmp := func(g *status.Group) { g.Routes = &status.Routes{All: true, State: "announced"} }
	spread := func(percent int) func(*status.Group) {
		return func(g *status.Group) {
			g.Spread = &status.Spread{On: true, Carriers: []status.Carrier{{Node: "lb2", Percent: percent}}}
		}
	}
	for what, c := range map[string]struct {
		groups []status.Group
		want   bool
	}{
		"a backup":        {[]status.Group{group("backup", "active", nil)}, false},
		"a takeover":      {[]status.Group{group("active", "active", nil)}, false},
		"a group each":    {[]status.Group{group("active", "backup", nil), group("backup", "active", nil)}, true},
		"one group moves": {[]status.Group{group("active", "draining", nil), group("backup", "active", nil)}, false},
		"ECMP":            {[]status.Group{group("backup", "active", ecmp)}, true},
		"it is silent":    {[]status.Group{group("backup", "active", func(g *status.Group) { ecmp(g); g.Peers[0].HeardAgo = 2 * time.Second })}, false},
		"spread":          {[]status.Group{group("active", "backup", spread(50))}, true},
		"it has no share": {[]status.Group{group("active", "backup", spread(0))}, false},
	} {
		if got := carriesBeside(c.groups, "lb2"); got != c.want {
			t.Errorf("%s: %v", what, got)
		}
	}
}

func FuzzCountsOfAPeer(f *testing.F) {
	seed, _ := json.Marshal(ipc.Counts{Spent: ipc.SourceCounts{{Value: 1<<63 - 1}, {Value: 1<<63 - 1}, {Value: -1}}})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, b []byte) {
		var (
			m ipc.Counts
			l ledger
		)
		if json.Unmarshal(b, &m) != nil {
			return
		}
		for _, c := range append(l.merge(m.Buckets, time.Hour), l.spend(m.Spent, time.Hour)...) {
			if c.Value <= 0 || c.Value > int64(longestFill) {
				t.Errorf("a bucket is full in %v", time.Duration(c.Value))
			}
		}
	})
}

func TestMadeUpKeysOfOneLimitDoNotDisplaceTheCountsOfAnother(t *testing.T) {
	var l ledger
	victim := ipc.SourceCount{Limit: 1, Value: int64(time.Minute)}
	l.merge(ipc.SourceCounts{victim}, 0)
	for i := range maxLedger + 1 {
		l.spend(ipc.SourceCounts{{Limit: 2, Source: [16]byte{byte(i), byte(i >> 8), byte(i >> 16)}, Value: int64(time.Hour)}}, 0)
	}
	if all := l.buckets(0); len(l.full) > maxLedger || all[len(all)-1] != victim {
		t.Errorf("%d buckets, and the last is %v", len(l.full), all[len(all)-1])
	}
}
