package control

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/discovery"
)

// A backend with a host name gets its addresses in the lists, follows the name server's answers, and stays when the
// name server is silent.
func TestBackendsThatAreCalledByNameAreFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answer := new(atomic.Value)
		answer.Store("10.0.0.1 10.0.0.2")
		var woken atomic.Int32
		changed := func() { woken.Add(1) }
		var source polled = func(name string) (a discovery.Answer, err error) {
			if answer.Load() == "" || name != "app.test" {
				return a, errors.New("timeout")
			}
			for s := range strings.FieldsSeq(answer.Load().(string)) {
				a.Targets = append(a.Targets, discovery.Target{Addr: netip.MustParseAddr(s)})
			}
			a.TTL = 5 * time.Second
			return a, nil
		}
		r := newResolver(map[string]discovery.Source{"": source}, changed, slog.New(slog.DiscardHandler))
		defer r.names.Close()
		static := []settings.Members{{Name: "web", Backends: []settings.StaticBackend{
			{Host: "app.test", Port: 80, Weight: 100}, {Host: "app.test", Port: 81, Addresses: 1, Weight: 50}, {Host: "gone.test", Port: 80, Weight: 100},
		}}}
		ids := func() string {
			r.watch(static)
			time.Sleep(6 * time.Second) // longer than the answer's time to live
			synctest.Wait()
			resolved, missing := r.resolve(static)
			lists, _ := poolLists(resolved, nil, nil, func(string) bool { return true }, time.Now())
			var all []string
			for _, b := range lists.Pools[0].Backends {
				all = append(all, strings.TrimPrefix(b.ID, staticPrefix))
			}
			for _, m := range missing {
				all = append(all, "missing "+m.App)
			}
			return strings.Join(all, ", ")
		}
		const first = "app.test:80/10.0.0.1:80, app.test:80/10.0.0.2:80, app.test:81/10.0.0.1:81, missing gone.test:80"
		if got := ids(); got != first {
			t.Errorf("got  %s\nwant %s", got, first)
		}
		if woken.Load() != 1 {
			t.Errorf("the lists were to be made anew %d times, want 1", woken.Load())
		}
		answer.Store("")
		if got := ids(); got != first {
			t.Errorf("the name server is silent, and there are %s", got)
		}
		answer.Store("10.0.0.2 10.0.0.3")
		time.Sleep(time.Minute) // longer than any pause
		const later = "app.test:80/10.0.0.2:80, app.test:80/10.0.0.3:80, app.test:81/10.0.0.2:81, missing gone.test:80"
		if got := ids(); got != later {
			t.Errorf("got  %s\nwant %s", got, later)
		}
		answer.Store("0.0.0.0 10.0.0.3 fe80::1%eth0")
		time.Sleep(time.Minute)
		const last = "app.test:80/10.0.0.3:80, app.test:81/10.0.0.3:81, missing app.test:80/0.0.0.0:80, missing app.test:80/[fe80::1%eth0]:80, " +
			"missing app.test:81/0.0.0.0:81, missing app.test:81/[fe80::1%eth0]:81, missing gone.test:80"
		if got := ids(); got != last {
			t.Errorf("got  %s\nwant %s", got, last)
		}
	})
}

// A new control process learns the addresses from the proxy, for as long as the name servers are silent.
func TestARestartWithoutNameServersTakesNoBackendAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		changed := func() {}
		var source polled = func(string) (discovery.Answer, error) {
			return discovery.Answer{}, errors.New("timeout")
		}
		r := newResolver(map[string]discovery.Source{"": source}, changed, slog.New(slog.DiscardHandler))
		defer r.names.Close()
		static := []settings.Members{{Name: "web", Backends: []settings.StaticBackend{
			{Host: "app.test", Port: 80, Weight: 70, CheckPort: 9000}, {Host: "_http._tcp.app.test", Weight: 100},
		}}}
		r.watch(static)
		reported := []status.Pool{{Name: "web", Backends: []status.Backend{
			{ID: staticPrefix + "app.test:80/10.0.0.1:80", State: "up", Weight: 100},
			{ID: staticPrefix + "app.test:80/10.0.0.2:80", State: "down", Weight: 100},
			{ID: staticPrefix + "_http._tcp.app.test/10.0.0.3:8080", State: "up", Weight: 7},
			{ID: staticPrefix + "10.0.0.4:80", State: "up", Weight: 100},
			{ID: "app.test:80", State: "up", Weight: 100},
		}}}
		r.recall(static, reported)
		time.Sleep(24 * time.Hour)
		synctest.Wait()
		resolved, missing := r.resolve(static)
		want := []settings.StaticBackend{
			{Host: "app.test", Addr: netip.MustParseAddrPort("10.0.0.1:80"), Port: 80, Weight: 70, CheckPort: 9000},
			{Host: "app.test", Addr: netip.MustParseAddrPort("10.0.0.2:80"), Port: 80, Weight: 70, CheckPort: 9000},
			{Host: "_http._tcp.app.test", Addr: netip.MustParseAddrPort("10.0.0.3:8080"), Weight: 7},
		}
		if got := resolved[0].Backends; !reflect.DeepEqual(got, want) || len(missing) != 0 {
			t.Errorf("got  %+v\nwant %+v\nmissing %v", got, want, missing)
		}
	})
}

// polled is a source that asks a function.
type polled func(name string) (discovery.Answer, error)

func (p polled) Watch(ctx context.Context, name string, report func(discovery.Answer, error)) {
	discovery.Poll(ctx, func() (discovery.Answer, error) { return p(name) }, report)
}

func TestAReloadAwaitsOnlyTheNamesThatItBrings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answer := make(chan struct{})
		var source polled = func(string) (discovery.Answer, error) {
			<-answer
			return discovery.Answer{}, errors.New("timeout")
		}
		r := newResolver(map[string]discovery.Source{"": source}, func() {}, slog.New(slog.DiscardHandler))
		defer r.names.Close()
		defer close(answer)
		pool := func(name, host string) settings.Members {
			return settings.Members{Name: name, Backends: []settings.StaticBackend{{Host: host, Port: 80}}}
		}
		old := []settings.Members{pool("web", "old.test")}
		for host, want := range map[string]bool{"": false, "new.test": true, "old.test": true} {
			next := []settings.Members{old[0], pool("api", host)}
			r.watch(old, next)
			synctest.Wait()
			if !r.pending(old, nil) {
				t.Error("a start does not wait for its name")
			}
			if got := r.pending(next, old); got != want {
				t.Errorf("a new pool with the name %q: the reload waits: %v, want %v", host, got, want)
			}
		}
	})
}
