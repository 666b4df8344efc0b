package consul

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/discovery"
)

// watchOf watches a catalog that always lists these instances. With filtered, it says that ACLs hide others.
func watchOf(t *testing.T, token string, filtered bool, instances ...string) *watch {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if filtered {
			w.Header().Set("X-Consul-Results-Filtered-By-ACLs", "true")
		}
		fmt.Fprintf(w, "[%s]", strings.Join(instances, ","))
	}))
	t.Cleanup(server.Close)
	return &watch{Catalog: New(func() settings.Consul { return settings.Consul{Address: server.URL, Token: token} }), name: "consul:web"}
}

func TestMissingRightsAreReported(t *testing.T) {
	w := watchOf(t, "a secret", true)
	if _, err := w.next(t.Context()); err == nil || errors.Is(err, discovery.ErrNone) || !strings.Contains(w.Status().Error, "token_file") {
		t.Errorf("all instances are hidden: %v, status %+v", err, w.Status())
	}
	w = watchOf(t, "a secret", true, instance("10.0.0.1", 80, 1, 1))
	if a, err := w.next(t.Context()); err != nil || len(a.Targets) != 1 || !strings.Contains(w.Status().Error, "hides") {
		t.Errorf("some instances are hidden: %v, %v, status %+v", a, err, w.Status())
	}
	// Consul does not send the header to a client without a token.
	if _, err := watchOf(t, "", false).next(t.Context()); !errors.Is(err, discovery.ErrNone) || !strings.Contains(err.Error(), "token_file") {
		t.Errorf("no token and no instances: %v", err)
	}
}

func TestAWarningWeightOfZeroMakesABackup(t *testing.T) {
	a, err := watchOf(t, "", false, instance("10.0.0.1", 80, 1, 0, "warning"), instance("10.0.0.2", 80, 1, 0), instance("10.0.0.3", 80, 0, 0, "warning")).next(t.Context())
	if got, want := fmt.Sprint(a.Targets), "[{10.0.0.1 80 100 true} {10.0.0.2 80 100 false} {10.0.0.3 80 100 false}]"; got != want || err != nil {
		t.Errorf("%s, %v, want %s", got, err, want)
	}
}

func TestAnInstanceWithAHostNameIsLookedUp(t *testing.T) {
	w := watchOf(t, "", false, instance("10.0.0.1", 80, 1, 1), instance("web.test", 81, 1, 1))
	const both, one = "[{10.0.0.1 80 100 false} {10.0.0.7 81 100 false}]", "[{10.0.0.1 80 100 false}]"
	for _, step := range []struct {
		err  error
		want string
	}{{errors.New("timeout"), one}, {nil, both}, {errors.New("timeout"), both}, {discovery.ErrNone, one}} {
		w.LookupHost = func(_ context.Context, host string) (discovery.Answer, error) {
			if step.err != nil || host != "web.test" {
				return discovery.Answer{}, step.err
			}
			return discovery.Answer{Targets: []discovery.Target{{Addr: netip.MustParseAddr("10.0.0.7")}}}, nil
		}
		a, err := w.next(t.Context())
		if got := fmt.Sprint(a.Targets); got != step.want || err != nil || strings.Contains(w.Status().Error, "web.test") != (step.err != nil) {
			t.Errorf("lookup %v: %s, %v, status %+v, want %s", step.err, got, err, w.Status(), step.want)
		}
	}
}
