package control

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/discovery/consul"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Consul holds a query that has the present index until something changes. A name that comes back must not wait for that.
func TestAConsulServiceThatComesBackAfterAReloadHasItsBackendsAtOnce(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("index") == "7" {
			<-r.Context().Done()
			return
		}
		w.Header().Set("X-Consul-Index", "7")
		fmt.Fprint(w, `[{"Service": {"Address": "10.0.0.1", "Port": 80}}]`)
	}))
	defer server.Close()
	changed := make(chan struct{}, 1)
	catalog := consul.New(func() settings.Consul { return settings.Consul{Address: server.URL} })
	r := newResolver(sources(catalog), func() { chans.Wake(changed) }, slog.New(slog.DiscardHandler))
	defer r.names.Close()
	for i, service := range []string{"consul:blue", "consul:green", "consul:blue"} {
		pools := []settings.Members{{Name: "web", Backends: []settings.StaticBackend{{Host: service}}}}
		r.watch(pools)
		select {
		case <-changed:
		case <-time.After(testenv.Patience):
			t.Fatalf("step %d: %s has no backends", i+1, service)
		}
		if got, missing := r.resolve(pools); len(got[0].Backends) != 1 {
			t.Errorf("step %d: %+v, missing %v", i+1, got, missing)
		}
	}
}
