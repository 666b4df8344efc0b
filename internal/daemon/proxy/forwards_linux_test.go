package proxy

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestForwardedBackendsStartSlowlyInSteps(t *testing.T) {
	for name, tc := range map[string]struct {
		backend lbcore.BackendSnapshot
		want    int
	}{
		"whole":               {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 100, Share: 100}, 100},
		"just up":             {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 100, Share: 1}, 12},
		"a moment later":      {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 100, Share: 12}, 12},
		"half way":            {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 100, Share: 50}, 50},
		"of little weight":    {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 1, Share: 1}, 1},
		"of no weight":        {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 0, Share: 1}, 0},
		"of the weight 0":     {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 100, Share: 100, StickyOnly: true}, 0},
		"drains":              {lbcore.BackendSnapshot{State: lbcore.StateDrain, Weight: 100, Share: 100}, 0},
		"a backup that rests": {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 100, Share: 100, Backup: true, InReserve: true}, 0},
		"a backup that works": {lbcore.BackendSnapshot{State: lbcore.StateUp, Weight: 100, Share: 100, Backup: true}, 100},
	} {
		tc.backend.Addr = netip.MustParseAddrPort("192.0.2.1:80")
		snapshot := lbcore.Snapshot{Pools: []lbcore.PoolSnapshot{{Name: "db", Backends: []lbcore.BackendSnapshot{tc.backend}}}}
		all := forwards([]settings.Frontend{{Listen: ":80", Pool: "db"}}, snapshot)
		if len(all) != 1 || len(all[0].Backends) != 1 || all[0].Backends[0].Weight != tc.want {
			t.Errorf("%s: %+v, want the weight %d", name, all, tc.want)
		}
	}
}

func TestOnlyABackendThatAwaitsNothingButItsCheckIsPending(t *testing.T) {
	for name, tc := range map[string]struct {
		backend lbcore.BackendSnapshot
		present string
		want    bool
	}{
		"unchecked":                 {want: true},
		"the present server":        {present: "a", want: true},
		"another server is present": {present: "b"},
		"drained":                   {backend: lbcore.BackendSnapshot{Drain: true}},
		"failed":                    {backend: lbcore.BackendSnapshot{CheckedAt: time.Unix(1, 0), BadChecks: 1}},
	} {
		tc.backend.ID, tc.backend.State = "a", lbcore.StateDown
		snapshot := lbcore.Snapshot{Pools: []lbcore.PoolSnapshot{{Name: "db", Present: tc.present, Backends: []lbcore.BackendSnapshot{tc.backend}}}}
		if got := forwards([]settings.Frontend{{Listen: ":80", Pool: "db"}}, snapshot)[0].Backends[0].Pending; got != tc.want {
			t.Errorf("%s: pending is %v", name, got)
		}
	}
}

// The keeper ends the sessions of a server that a single report calls replaced.
func TestAServerThatGetsAnotherIDIsNeverReportedAsReplaced(t *testing.T) {
	b := newHeldHarness(t, time.Minute, func(s *ipc.ProxyStart) {
		s.Frontends[0].Mode, s.Pools[0].Failback, s.Pools[0].CloseOnDown = "nat", "never", true
		for i := range 200 { // so that a report takes a while
			s.Pools = append(s.Pools, settings.Pool{Name: fmt.Sprint("other-", i)})
		}
	})
	b.serve()
	server := app(t, "").Pools[0].Backends[0]
	renamed := func(n int) *ipc.Pools {
		server.ID = fmt.Sprint("name-", n)
		return &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{server}}}}
	}
	toControl := b.control(renamed(0))
	limit := time.After(testTimeout)
	for names, reports := 1, 0; reports < 100; {
		select {
		case m := <-b.received:
			if s, ok := m.(*ipc.ProxyState); ok && len(s.Forwards[0].Backends) > 0 {
				if reports++; s.Forwards[0].Backends[0].Replaced {
					t.Fatalf("report %d: %+v", reports, s.Forwards[0].Backends)
				}
			}
		case <-toControl:
		case <-limit:
			t.Fatalf("only %d reports came", reports)
		default:
			if err := b.controller.Send(renamed(names)); err != nil {
				t.Fatal(err)
			}
			names++
		}
	}
}

func TestTheKernelKeepsTheSessionsOfAFinishingServer(t *testing.T) {
	for _, state := range []lbcore.State{lbcore.StateDown, lbcore.StateUp} {
		b := lbcore.BackendSnapshot{ID: "a", State: state, Weight: 100, Share: 100, CheckedAt: time.Unix(1, 0), BadChecks: 3, Finishing: true}
		pool := lbcore.PoolSnapshot{Name: "db", Present: "b", KeepPresent: true, Backends: []lbcore.BackendSnapshot{b}}
		got := forwards([]settings.Frontend{{Listen: ":80", Pool: "db"}}, lbcore.Snapshot{Pools: []lbcore.PoolSnapshot{pool}})[0].Backends[0]
		if !got.Spared || got.Replaced || got.Weight+got.Vacant > 0 {
			t.Errorf("%s: %+v", state, got)
		}
	}
}

func TestTheKernelSparesOnlyThePresentServerOfAPoolThatKeepsIt(t *testing.T) {
	failed := lbcore.BackendSnapshot{ID: "a", State: lbcore.StateDown, CheckedAt: time.Unix(1, 0), BadChecks: 3}
	for _, tc := range []struct {
		present      string
		keep, spared bool
	}{{"a", true, true}, {"a", false, false}, {"b", true, false}} {
		pool := lbcore.PoolSnapshot{Name: "db", Present: tc.present, KeepPresent: tc.keep, Backends: []lbcore.BackendSnapshot{failed}}
		got := forwards([]settings.Frontend{{Listen: ":80", Pool: "db"}}, lbcore.Snapshot{Pools: []lbcore.PoolSnapshot{pool}})[0].Backends[0]
		if !got.Failed || got.Spared != tc.spared {
			t.Errorf("%+v: %+v", tc, got)
		}
	}
}
