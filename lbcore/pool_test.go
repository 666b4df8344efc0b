package lbcore

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// testProxy returns a proxy that is not run; the parts tested with it are
// portable.
func testProxy(t *testing.T) *Proxy {
	cfg, err := Config{Loops: 1, Log: slog.New(slog.NewTextHandler(io.Discard, nil))}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	p := newProxy(cfg)
	p.engine = &engine{}
	return p
}

func testPool(t *testing.T) *Pool {
	p := testProxy(t)
	if err := p.SetPools([]PoolConfig{{Name: "web"}}); err != nil {
		t.Fatal(err)
	}
	return p.Pool("web")
}

func at(id string, port uint16) BackendConfig {
	return BackendConfig{ID: id, Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port)}
}

// allUp pretends that every backend was checked.
func allUp(p *Pool) {
	for _, b := range p.backends {
		b.status.Store(&healthStatus{up: true})
	}
	p.refresh()
}

func set(t *testing.T, p *Pool, list ...BackendConfig) {
	t.Helper()
	if err := p.Set(list); err != nil {
		t.Fatal(err)
	}
}

func TestSetKeepsHealthAndCountersOfTheSameID(t *testing.T) {
	p := testPool(t)
	set(t, p, at("a", 1), at("b", 2))
	allUp(p)
	lease, err := p.Acquire(0)
	if err != nil {
		t.Fatal(err)
	}
	lease.Done(nil)
	heavier := at("a", 1)
	heavier.Weight = 7
	set(t, p, at("c", 3), heavier)
	s := p.snapshot()
	if s.Up != 1 || len(s.Backends) != 2 || s.Backends[1].ID != "a" || s.Backends[1].State != StateUp || s.Backends[1].Weight != 7 || s.Backends[1].Counters.Requests != 1 {
		t.Errorf("%+v", s)
	}
	set(t, p, at("a", 9))
	if s := p.snapshot(); s.Up != 0 || s.Backends[0].State != StateDown || s.Backends[0].Counters.Requests != 0 {
		t.Errorf("a new address is a new app, but: %+v", s)
	}
}

func TestSetRefusesAWholeListThatHasAnError(t *testing.T) {
	p := testPool(t)
	set(t, p, at("a", 1))
	bad := at("x", 4)
	bad.Weight = 300
	zoned := BackendConfig{ID: "z", Addr: netip.MustParseAddrPort("[fe80::1%eth0]:80")}
	err := p.Set([]BackendConfig{at("b", 2), at("b", 3), {ID: "y"}, bad, at("", 5), zoned})
	wantError(t, err, `"b" is given twice`, `"y"`, `weight 300`, "no id", "zone")
	if s := p.snapshot(); len(s.Backends) != 1 || s.Backends[0].ID != "a" {
		t.Errorf("the set was changed: %+v", s.Backends)
	}
}

func TestAcquireLeavesOutTriedDrainedAndDownBackends(t *testing.T) {
	p := testPool(t)
	drained := at("d", 4)
	drained.Drain = true
	set(t, p, at("a", 1), at("b", 2), at("c", 3), drained)
	allUp(p)
	p.backends[2].status.Store(&healthStatus{})
	p.refresh()
	for range 10 {
		l, err := p.Acquire(0, p.backends[0])
		if err != nil || l.Backend().ID() != "b" {
			t.Fatalf("%v, %v", l, err)
		}
		l.Done(nil)
	}
	if _, err := p.Acquire(0, p.backends[0], p.backends[1]); !errors.Is(err, ErrNoBackend) {
		t.Errorf("error %v, want ErrNoBackend", err)
	}
}

func TestLeaseIsCountedUntilDone(t *testing.T) {
	p := testPool(t)
	set(t, p, at("a", 1))
	allUp(p)
	l, _ := p.Acquire(0)
	if n := p.snapshot().Backends[0].Counters; n.Current != 1 || n.Requests != 1 {
		t.Errorf("%+v", n)
	}
	l.Done(&net.OpError{Op: "dial", Err: errors.New("refused")})
	l.Done(context.DeadlineExceeded)
	if n := p.snapshot().Backends[0].Counters; n.Current != 0 || n.Errors != (BackendErrors{Connect: 1}) {
		t.Errorf("%+v", n)
	}
	if p.backends[0].failure.Load() == nil {
		t.Error("the checker was not told of the failed connection")
	}
}

func TestSetPoolsKeepsPoolsByName(t *testing.T) {
	p := testPool(t)
	set(t, p, at("a", 1))
	allUp(p)
	if err := p.proxy.SetPools([]PoolConfig{{Name: "web", MaxIdle: 7}, {Name: "api"}}); err != nil {
		t.Fatal(err)
	}
	if p.proxy.Pool("web") != p || p.view.Load().cfg.MaxIdle != 7 || len(p.view.Load().avail) != 1 {
		t.Error("the pool was not kept, or not changed")
	}
	if err := p.proxy.SetPools([]PoolConfig{{Name: "api"}, {Name: "api"}, {Name: "x", Policy: "y"}}); err == nil || p.proxy.Pool("web") == nil {
		t.Errorf("a bad set was taken: %v", err)
	}
	if err := p.proxy.SetPools([]PoolConfig{{Name: "api"}}); err != nil {
		t.Fatal(err)
	}
	if err := p.Set([]BackendConfig{at("b", 1)}); err == nil || p.proxy.Pool("web") != nil {
		t.Error("a removed pool still works")
	}
}

func manyConfigs(n int) []BackendConfig {
	list := make([]BackendConfig, n)
	for i := range list {
		list[i] = at("app"+strconv.Itoa(i), uint16(1+i))
	}
	return list
}

// In a pool of many backends, all changes within two milliseconds are published together, and none is
// forgotten.
func TestChangesInAPoolOfManyAreShownTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := testPool(t)
		set(t, p, manyConfigs(manyBackends+1)...)
		before := p.view.Load()
		for _, b := range p.backends {
			b.status.Store(&healthStatus{up: true})
			p.refresh()
		}
		if p.view.Load() != before {
			t.Error("each change was shown by itself")
		}
		waitFor(p)
		if n := len(p.view.Load().avail); n != manyBackends+1 {
			t.Errorf("%d are shown as up", n)
		}
		p.backends[7].status.Store(&healthStatus{})
		p.refresh()
		waitFor(p)
		if n := len(p.view.Load().avail); n != manyBackends {
			t.Errorf("%d are shown as up after one went down", n)
		}
	})
}

func waitFor(p *Pool) {
	for {
		p.mu.Lock()
		done := p.publishTimer == nil
		p.mu.Unlock()
		if done {
			return
		}
		time.Sleep(publishDelay)
	}
}

// The cost of adding one backend to a pool.
func BenchmarkPoolSet(b *testing.B) {
	for _, n := range []int{3, 300, 5000} {
		list := manyConfigs(n + 1)
		b.Run(strconv.Itoa(n), func(b *testing.B) {
			cfg, err := Config{Loops: 2}.withDefaults()
			if err != nil {
				b.Fatal(err)
			}
			p := newProxy(cfg)
			p.engine = &engine{}
			if err := p.SetPools([]PoolConfig{{Name: "web"}}); err != nil {
				b.Fatal(err)
			}
			for i := 0; b.Loop(); i++ {
				if err := p.Pool("web").Set(list[:n+i%2]); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// inStates returns a backend for each letter: u up, d down, n not checked yet, D draining. Letters after a
// slash are for backups.
func inStates(letters string) (list []*Backend) {
	primary, backup, _ := strings.Cut(letters, "/")
	list = named(len(primary)+len(backup), nil)
	for i, l := range primary + backup {
		list[i].backup.Store(i >= len(primary))
		list[i].drain.Store(l == 'D')
		st := healthStatus{up: l == 'u' || l == 'D', checked: time.Unix(1, 0)}
		if l == 'n' {
			st.checked = time.Time{}
		}
		list[i].status.Store(&st)
	}
	return list
}

func TestWhoIsGivenRequests(t *testing.T) {
	for _, tc := range []struct {
		states    string
		threshold int
		want      string // by number
		kind      string
	}{
		{"uuu", 0, "012", ""},
		{"udu", 0, "02", ""},
		{"uD", 0, "0", ""},
		{"ddd", 0, "", ""},
		{"", 50, "", ""},
		{"du/uu", 0, "1", ""},
		{"dd/ud", 0, "2", "spare"},
		{"dD/ud", 0, "2", "spare"},
		{"dd/dd", 0, "", ""},
		{"uudd", 50, "01", ""},
		{"uddd", 50, "0123", "panic"},
		{"dddd", 50, "0123", "panic"},
		{"uddd", 0, "0", ""},
		{"uddd/uu", 50, "0123", "panic"}, // backups are only for when no other backend is up
		{"dddd/u", 50, "4", "spare"},     // backends that are up go before those that are down
		{"dddd/d", 50, "0123", "panic"},
		{"nnnn", 50, "", ""},    // at the start, no backend was checked yet
		{"nnnu", 50, "3", ""},   // and unchecked backends do not lower the share of those that are up
		{"uDDDD", 100, "0", ""}, // draining backends do not count for the threshold
	} {
		list := inStates(tc.states)
		got := tiersOf(list, tc.threshold)
		var who strings.Builder
		for _, b := range got.avail {
			who.WriteString(strings.TrimPrefix(b.ID(), "s"))
		}
		kind := map[[2]bool]string{{true, false}: "spare", {false, true}: "panic"}[[2]bool{got.onBackups, got.panicMode}]
		if who.String() != tc.want || kind != tc.kind {
			t.Errorf("%s, threshold %d: %s %s, want %s %s", tc.states, tc.threshold, who.String(), kind, tc.want, tc.kind)
		}
	}
}

func TestASummaryAndTheBackendsMakeASnapshot(t *testing.T) {
	p := testPool(t)
	set(t, p, at("a", 1), at("b", 2))
	p.backends[0].slots.at(0).count.latency.observe(time.Second)
	got := p.proxy.Summary()
	for b := range p.Backends() {
		got.Pools[0].Backends = append(got.Pools[0].Backends, *b)
	}
	if want := p.proxy.Snapshot(); !reflect.DeepEqual(got, want) || want.Pools[0].Backends[0].Counters.Latency.Count() != 1 {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
