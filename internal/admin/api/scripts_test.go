package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/doctest"
)

func TestTheRoutesForScriptsAreServed(t *testing.T) {
	listed, err := doctest.Names("../../../docs/reference/scripts.md", "The control socket")
	if err != nil {
		t.Fatal(err)
	}
	mux := new(Server).routes(t.Context()).(*http.ServeMux)
	for _, route := range listed {
		method, path, _ := strings.Cut(route, " ")
		if _, pattern := mux.Handler(httptest.NewRequest(method, path, nil)); pattern != route {
			t.Errorf("%s is in the manual, but is not served", route)
		}
	}
}

// A dry run that is spelt in an unknown way must not become a real reload.
func TestEachSpellingOfADryRunIsUnderstoodOrRefused(t *testing.T) {
	for query, want := range map[string]string{
		"": "real", "dry_run=0": "real", "dry_run=false": "real", "dry_run=1": "dry", "dry_run=true": "dry",
		"dry_run=yes": "refused", "dry_run": "refused",
	} {
		got := "refused"
		s := &Server{Reload: func(_ context.Context, _ string, o ReloadOptions) (Reload, error) {
			got = map[bool]string{true: "dry", false: "real"}[o.DryRun]
			return Reload{}, nil
		}}
		w := httptest.NewRecorder()
		s.routes(t.Context()).ServeHTTP(w, httptest.NewRequest("POST", "/v1/reload?"+query, nil))
		if got != want || (w.Code == http.StatusOK) != (want != "refused") {
			t.Errorf("%q: the reload is %s, with status %d; want %s", query, got, w.Code, want)
		}
	}
}
