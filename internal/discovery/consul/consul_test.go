package consul

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/discovery"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// instance returns one entry of an answer: the fields that are read, and a few more.
func instance(address string, port int, passing, warning int, states ...string) string {
	checks := []string{`{"CheckID": "serfHealth", "Status": "passing"}`}
	for _, s := range states {
		checks = append(checks, fmt.Sprintf(`{"CheckID": "service:web", "Status": %q, "Output": "…"}`, s))
	}
	return fmt.Sprintf(`{"Node": {"Node": "n1", "Address": "10.0.0.9", "Datacenter": "dc1"}, "Service": {"ID": "web-1", "Service": "web", "Tags": ["prod"],
		"Address": %q, "Port": %d, "Weights": {"Passing": %d, "Warning": %d}}, "Checks": [%s]}`, address, port, passing, warning, strings.Join(checks, ", "))
}

func TestAHealthyInstanceIsABackendWithItsWeight(t *testing.T) {
	a, err := watchOf(t, "", false,
		instance("10.0.0.2", 3000, 10, 1, "passing"),
		instance("10.0.0.1", 3000, 10, 2, "warning"),
		instance("", 3001, 5, 1),
		instance("10.0.0.3", 3000, 1, 1, "critical"),
		instance("10.0.0.3", 3000, 1, 1, "passing", "critical"), // in maintenance
		instance("10.0.0.4", 0, 1, 1),
	).next(t.Context())
	if got, want := fmt.Sprint(a.Targets), "[{10.0.0.1 3000 20 false} {10.0.0.2 3000 100 false} {10.0.0.9 3001 50 false}]"; got != want || err != nil {
		t.Errorf("%s, %v, want %s", got, err, want)
	}
}

func FuzzAnswer(f *testing.F) {
	f.Add([]byte("[" + instance("10.0.0.2", 3000, 10, 1, "passing") + "]"))
	f.Fuzz(func(t *testing.T, data []byte) {
		targets, _ := parse(data)
		for _, one := range targets {
			if one.host == "" || one.Port == 0 || one.Weight < 1 || one.Weight > 100 {
				t.Errorf("%+v", one)
			}
		}
	})
}

// catalog answers as the documented API does: at once if the query has an old index, otherwise when something changes.
type catalog struct {
	mu      sync.Mutex // protects what follows
	index   int
	body    string
	changed chan struct{}
	asked   []string
}

func (c *catalog) set(body string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.body = body
	c.index++
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *catalog) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	c.asked = append(c.asked, r.URL.String()+" "+r.Header.Get("X-Consul-Token"))
	changed := c.changed
	if r.FormValue("index") != fmt.Sprint(c.index) {
		changed = nil
	}
	c.mu.Unlock()
	if changed != nil {
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	w.Header().Set("X-Consul-Index", fmt.Sprint(c.index))
	fmt.Fprint(w, c.body)
}

func TestAQuestionIsAnsweredWhenThereIsSomethingNew(t *testing.T) {
	fake := &catalog{index: 7, body: "[" + instance("10.0.0.1", 3000, 1, 1) + "]", changed: make(chan struct{})}
	server := httptest.NewServer(fake)
	defer server.Close()
	c := New(func() settings.Consul {
		return settings.Consul{Address: server.URL, Token: "a secret", Datacenter: "dc2"}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	w := &watch{Catalog: c, name: "consul:web,prod,eu"}
	a, err := w.next(ctx)
	if err != nil || len(a.Targets) != 1 {
		t.Fatalf("%+v, %v", a, err)
	}
	done := make(chan string, 1)
	go func() {
		a, err := w.next(ctx)
		done <- fmt.Sprint(a.Targets, err)
	}()
	for asked := 0; asked < 2; { // the second question waits
		fake.mu.Lock()
		asked = len(fake.asked)
		fake.mu.Unlock()
	}
	select {
	case got := <-done:
		t.Fatalf("answered although nothing is new: %s", got)
	default:
	}
	fake.set("[" + instance("10.0.0.2", 3000, 1, 1) + "]")
	if got := <-done; got != "[{10.0.0.2 3000 100 false}]<nil>" && got != "[{10.0.0.2 3000 100 false}] <nil>" {
		t.Errorf("the news are %s", got)
	}
	want := []string{
		"/v1/health/service/web?dc=dc2&index=0&tag=prod&tag=eu&wait=60s a secret",
		"/v1/health/service/web?dc=dc2&index=7&tag=prod&tag=eu&wait=60s a secret",
	}
	if !slices.Equal(fake.asked, want) {
		t.Errorf("asked %q, want %q", fake.asked, want)
	}
	if s := c.Status(); s.Answers != 2 || s.Error != "" {
		t.Errorf("%+v", s)
	}
}

func TestMoreServicesThanConsulAllowsConnectionsAreFollowed(t *testing.T) {
	t.Parallel()
	const services, allowed = 300, 200
	for _, http2 := range []bool{false, true} {
		fake := &catalog{index: 7, body: "[" + instance("10.0.0.1", 3000, 1, 1) + "]", changed: make(chan struct{})}
		var conns, held atomic.Int32
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.FormValue("index") == "7" {
				held.Add(1)
			}
			fake.ServeHTTP(w, r)
		}))
		server.Config.ConnState = func(c net.Conn, state http.ConnState) {
			if state == http.StateNew && conns.Add(1) > allowed {
				c.Close()
				// With HTTP/2, the client closes most of its first connections at once. A busy server still counts them.
				if !http2 {
					t.Errorf("more than %d connections", allowed)
				}
			} else if state == http.StateClosed {
				conns.Add(-1)
			}
		}
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		cfg, wantHeld := settings.Consul{}, int32(maxHeld)
		if server.EnableHTTP2 = http2; http2 {
			server.StartTLS()
			cfg.CAs, wantHeld = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), services
		} else {
			server.Start()
		}
		t.Cleanup(server.Close)
		cfg.Address = server.URL
		w := discovery.NewWatcher(map[string]discovery.Source{"": New(func() settings.Consul { return cfg })}, func() {}, slog.New(slog.DiscardHandler))
		t.Cleanup(w.Close)
		names := map[string]bool{}
		for i := range services {
			names[fmt.Sprint("consul:web", i)] = true
		}
		w.Set(names)
		allAt := func(addr string) bool {
			for name := range names {
				if targets := w.Name(name).Targets; len(targets) != 1 || targets[0].Addr.String() != addr {
					return false
				}
			}
			return true
		}
		testenv.Until(t, "all services are known, and Consul holds queries", func() bool { return allAt("10.0.0.1") && held.Load() >= wantHeld })
		fake.set("[" + instance("10.0.0.2", 3000, 1, 1) + "]")
		testenv.Until(t, "all services have changed", func() bool { return allAt("10.0.0.2") })
	}
}

func TestWhatIsWrongWithConsulIsNamed(t *testing.T) {
	for _, tc := range []struct {
		status int
		body   string
		want   string
	}{
		{http.StatusForbidden, "Permission denied", "does not let this balancer read the service web: [consul] token_file"},
		{http.StatusInternalServerError, "No cluster leader", `500 Internal Server Error: "No cluster leader"`},
		{http.StatusOK, "<html>", "cannot be read"},
		{http.StatusFound, "", "302"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(tc.status)
			fmt.Fprint(w, tc.body)
		}))
		c := New(func() settings.Consul { return settings.Consul{Address: server.URL, Token: "a secret"} })
		w := &watch{Catalog: c, name: "consul:web"}
		_, err := w.next(t.Context())
		if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "a secret") || c.Status().Failures != 1 {
			t.Errorf("%d: %v, want %q", tc.status, err, tc.want)
		}
		server.Close()
		if _, err = w.next(t.Context()); err == nil || !strings.Contains(err.Error(), "does not answer") {
			t.Errorf("a closed port: %v", err)
		}
	}
}
