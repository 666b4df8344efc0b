package httpprobe

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/reqlog"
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
		for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(Every) {
			n := v.Since(next, 2)
			if len(n.Requests) > 2 || n.Next != next+len(n.Requests) {
				t.Fatalf("%d requests from %d, the next is %d", len(n.Requests), next, n.Next)
			}
			next = n.Next
			for _, r := range n.Requests {
				if r.Fail == want {
					return
				}
			}
		}
		t.Errorf("no request was %s", what)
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
	for end := time.Now().Add(20 * time.Second); served.Load() < 5 && time.Now().Before(end); {
		time.Sleep(Every)
	}
	v.Pause(true)
	n := v.Since(0, 1000)
	for end := time.Now().Add(20 * time.Second); n.Settled < n.Now && time.Now().Before(end); n = v.Since(0, 1000) {
		time.Sleep(Every)
	}
	stop()
	<-done
	if got, want := len(n.Requests), int(served.Load())-1; got != want || want < 4 {
		t.Errorf("%d requests count, want %d: all but the one during which the address came", got, want)
	}
}
