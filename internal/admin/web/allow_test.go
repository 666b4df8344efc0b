package web

import (
	"io"
	"net/http"
	"net/netip"
	"sync/atomic"
	"testing"
)

func TestAStreamEndsWhenItsClientIsNoLongerAllowed(t *testing.T) {
	var barred atomic.Bool
	empty := func() []byte { return []byte("{}") }
	url := serve(t, &Server{
		Metrics: metrics(""), Cluster: func(Audience) []byte { return empty() }, History: empty,
		Allow: func() []netip.Prefix {
			if barred.Load() {
				return nil
			}
			return local()
		},
	})
	resp, err := http.Get(url + "/events")
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatal(resp, err)
	}
	defer resp.Body.Close()
	barred.Store(true)
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Errorf("the stream has not ended in order: %v", err)
	}
	if resp, _ := do(t, "GET", url+"/metrics"); resp.StatusCode != http.StatusForbidden {
		t.Errorf("the next request got %s", resp.Status)
	}
}
