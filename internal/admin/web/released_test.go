package web

import (
	"net/http"
	"strings"
	"testing"
)

func TestReleasedRoutesAreStillThere(t *testing.T) {
	statusOf := serveAllRoutes(t)
	for route, want := range map[string]int{
		"GET /": 200, "GET /metrics": 200, "GET /events": 200, "GET /admin": 200, "GET /route?url=http://example.com/": 200,
		"POST /admin": 403, "GET /nothing": 404,
	} {
		if got := statusOf(route); got != want {
			t.Errorf("%s: status %d, want %d", route, got, want)
		}
	}
}

// serveAllRoutes starts a server that has every route. It returns a function that asks for a route, such as "GET /".
func serveAllRoutes(t *testing.T) (statusOf func(route string) int) {
	empty := func() []byte { return []byte("{}") }
	url := serve(t, &Server{
		Allow: local, Metrics: metrics(""), Cluster: func(Audience) []byte { return empty() }, History: empty,
		Route: func(string, string) ([]byte, error) { return empty(), nil },
	})
	return func(route string) int {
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
		return resp.StatusCode
	}
}
