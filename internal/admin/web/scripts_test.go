package web

import (
	"net/http"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/doctest"
)

func TestTheRoutesForScriptsAreServed(t *testing.T) {
	listed, err := doctest.Names("../../../docs/reference/scripts.md", "Port 1936")
	if err != nil {
		t.Fatal(err)
	}
	statusOf := serveAllRoutes(t)
	for _, route := range listed {
		if got := statusOf(route); got == http.StatusNotFound || got == http.StatusMethodNotAllowed {
			t.Errorf("%s is in the manual, but gets the status %d", route, got)
		}
	}
}
