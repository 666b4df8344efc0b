package web

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/doctest"
)

func TestTheRoutesForScriptsAreServed(t *testing.T) {
	listed, err := doctest.Names("../../../docs/reference/scripts.md", "Port 1936")
	if err != nil {
		t.Fatal(err)
	}
	empty := func() []byte { return []byte("{}") }
	url := serve(t, &Server{
		Allow: local, Metrics: metrics(""), Cluster: func(Audience) []byte { return empty() }, History: empty,
		Route: func(string, string) ([]byte, error) { return empty(), nil },
	})
	for _, route := range listed {
		method, path, _ := strings.Cut(route, " ")
		req, err := http.NewRequestWithContext(t.Context(), method, url+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode == http.StatusNotFound || resp.StatusCode == http.StatusMethodNotAllowed {
			t.Errorf("%s is in the manual, but gets %s", route, resp.Status)
		}
	}
}
