package api

import (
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
