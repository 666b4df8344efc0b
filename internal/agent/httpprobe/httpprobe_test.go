package httpprobe

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/reqlog"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestAVisitorTellsGoodAnswersFromBadOnes(t *testing.T) {
	var broken atomic.Bool
	var host atomic.Value
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host.Store(r.Host)
		if broken.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	defer srv.Close()
	page, err := url.Parse("http://www.example.com/page")
	if err != nil {
		t.Fatal(err)
	}
	v := New(page, netip.MustParseAddrPort(strings.TrimPrefix(srv.URL, "http://")))
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); v.Run(ctx) }()
	next := 0
	until := func(what string, want reqlog.Kind) {
		t.Helper()
		testenv.Until(t, what, func() bool {
			n := v.Since(next, 2)
			if len(n.Requests) > 2 || n.Next != next+len(n.Requests) {
				t.Fatalf("%d requests from %d, the next is %d", len(n.Requests), next, n.Next)
			}
			next = n.Next
			return slices.ContainsFunc(n.Requests, func(r reqlog.Request) bool { return r.Fail == want })
		})
	}
	until("answered", "")
	broken.Store(true)
	until("refused", reqlog.Status)
	stop()
	<-done
	if host.Load() != "www.example.com" {
		t.Errorf("it asked for %v", host.Load())
	}
}

func TestARequestThatThisHostCutOffByTakingTheAddressDoesNotCount(t *testing.T) {
	var served, looks atomic.Int32
	srv := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		served.Add(1)
		panic(http.ErrAbortHandler)
	}))
	defer srv.Close()
	page, err := url.Parse(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	v := New(page, netip.MustParseAddrPort(page.Host))
	v.local = func() bool { return looks.Add(1) > 1 } // the address moves to this host while a request is running
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); v.Run(ctx) }()
	testenv.Until(t, "five requests are served", func() bool { return served.Load() >= 5 })
	v.Pause(true)
	n := v.Since(0, 1000)
	testenv.Until(t, "all requests have ended", func() bool {
		n = v.Since(0, 1000)
		return n.Settled >= n.Now
	})
	stop()
	<-done
	if got, want := len(n.Requests), int(served.Load())-1; got != want || want < 4 {
		t.Errorf("%d requests count, want %d: all but the one during which the address came", got, want)
	}
}
