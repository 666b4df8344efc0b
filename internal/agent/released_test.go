package agent

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/pinned"
)

func TestTheReleasedJSONOfTheSocketIsReadAndWrittenAsBefore(t *testing.T) {
	pinned.JSON(t, "testdata/%s.json", map[string]any{"status": Status{}, "command": socketCommand{}, "error": socketError{}})
}

func TestReleasedRoutesAreStillThere(t *testing.T) {
	mux := socketRoutes(nil).(*http.ServeMux)
	for _, route := range []string{"GET /v1/status", "POST /v1/weight", "POST /v1/drain", "POST /v1/ready", "POST /v1/leave"} {
		method, path, _ := strings.Cut(route, " ")
		if _, pattern := mux.Handler(httptest.NewRequest(method, path, nil)); pattern != route {
			t.Errorf("%s is gone", route)
		}
	}
}
