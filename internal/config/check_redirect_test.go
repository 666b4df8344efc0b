package config

import (
	"strings"
	"testing"
)

func TestAFrontendThatRedirectsServesOnlyBehindAProxy(t *testing.T) {
	const frontend = `[[frontend]]; listen = ":8080"; pool = "web"; redirect = "https"; `
	cfg, err := parseEntries(frontend + `trusted = ["10.0.0.0/8"]; RULE; path = ["/a"]; status = 404; FILTER; set_request_headers = ["X-Forwarded-Port: 443"]`)
	if err != nil {
		t.Fatal(err)
	}
	if port := cfg.Frontends[len(cfg.Frontends)-1].RedirectHTTPS; port != 443 {
		t.Errorf("it redirects to port %d", port)
	}
	for text, want := range map[string]string{
		frontend: "nothing reaches the pool",
		`FILTER; add_request_headers = ["X-Forwarded-Proto: https"]`:         "use set_request_headers",
		`FILTER; forward_auth = "web"; forward_auth_headers = ["Forwarded"]`: "cannot change",
	} {
		if _, err := parseEntries(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
