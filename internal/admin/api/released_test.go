package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestReleasedRoutesAreStillThere(t *testing.T) {
	mux := new(Server).routes(t.Context()).(*http.ServeMux)
	for _, route := range []string{
		"GET /v1/cluster", "GET /v1/events", "GET /v1/logs", "GET /v1/members", "GET /v1/routes",
		"GET /v1/status", "GET /v1/template-data", "GET /v1/timeline", "GET /v1/why", "POST /v1/app/restart",
		"POST /v1/backend", "POST /v1/event", "POST /v1/handover", "POST /v1/harm", "POST /v1/join",
		"POST /v1/keys", "POST /v1/leave", "POST /v1/maint/off", "POST /v1/maint/on", "POST /v1/proxy/replace",
		"POST /v1/rehearsal", "POST /v1/reload", "POST /v1/visit", "POST /v1/certificates/retry",
	} {
		method, path, _ := strings.Cut(route, " ")
		if _, pattern := mux.Handler(httptest.NewRequest(method, path, nil)); pattern != route {
			t.Errorf("%s is gone", route)
		}
	}
}
