package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestNonsenseAboutTheClientIsRefusedWithItsCause(t *testing.T) {
	const user = `FILTER; auth = "staff"; format_request_headers = ["X-User: %[user]"]; `
	for text, want := range map[string]string{
		`RULE; client_subject = ["CN=ann"]`:                             "the frontend asks for none",
		`FILTER; format_request_headers = ["X-C: %[client_san]"]`:       "the frontend asks for none",
		`RULE; client_subject = ["/CN=ann"]`:                            "not a distinguished name",
		`FILTER; not_client_issuer = ["CN=ca, O=Example"]`:              "not a distinguished name",
		`FILTER; client_san = ["a.example.com"]`:                        "not a name in a certificate",
		`FILTER; client_fingerprint = ["ab:cd"]`:                        "not a SHA-256 fingerprint",
		`FILTER; auth = "staff"; user = ["b"]`:                          "known only after the password",
		user + `RULE; header = ["x_user: root"]`:                        "could forge it",
		user + `FILTER; format_request_headers = ["A: %[hdr(X-User)]"]`: "could forge it",
		`[frontend.tls]; client_certificate_hosts = ["a.example.com"]`:  "needs client_ca_file",
		`[frontend.tls]; client_certificate_hosts = ["192.0.2.1"]`:      "not a host name",
		`FILTER; key_rate = "5/d"`:                                      "does not say what the key is",
		`FILTER; key_rate_by = "user"`:                                  "no rate for these keys",
		`FILTER; key_rate = "5/d"; key_rate_by = "X-Key"`:               "neither a header, a cookie nor the user",
		`FILTER; key_rate = "5/25h"; key_rate_by = "user"`:              "want 1s to 24h",
		`FILTER; key_rate = "1/d burst 1000000"; key_rate_by = "user"`:  "more than a year",
		`FILTER; source_rate = "5/d"`:                                   "want 1s to 1h",
		user + `key_rate = "5/d"; key_rate_by = "header:X-User"`:        "could forge it",
		`FILTER; user = ["b"]; cors_origins = ["*"]`:                    "CORS is decided before the password",
		`[frontend.tls]; client_certificate_hosts = []`:                 "list of hosts is empty",
	} {
		if _, err := parseEntries(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func TestAHeaderThatDoesNotSayWhoTheClientIsGetsAWarning(t *testing.T) {
	const (
		signIn = `FILTER; forward_auth = "web"; forward_auth_headers = ["X-User", "X-Banned", "Authorization"]; `
		deny   = `FILTER; deny = ["0.0.0.0/0", "::/0"]; `
		realIP = `[[frontend]]; listen = ":80"; pool = "web"; client_address_header = "X-Real-IP"; `
		limit  = `FILTER; key_rate = "5/d"; key_rate_by = `
	)
	for text, want := range map[string]string{
		signIn + `FILTER; not_header = ["X-User: ann"]; deny = ["0.0.0.0/0"]`: "",
		signIn + `format_request_headers = ["Remote-User: %[hdr(X-User)]"]`:   "",
		signIn + `RULE; header = ["X-User"]; status = 403`:                    "",
		signIn + deny + `header = ["X-User"]`:                                 "",
		signIn + deny + `header = ["X-User"]; path = ["/join"]`:               "refuses each user for whom the sign-in service sets X-User",
		signIn + `path = ["/a"]; ` + deny + `header = ["X-User"]`:             "and each client that sends it",
		signIn + deny + `header_regex = ["X-Banned: ^.|^$"]`:                  "",
		signIn + `RULE; header = ["X-User"]; path = ["/a"]; status = 403`:     "turns away every request",
		signIn + deny + `header = ["X-Banned"]`:                               "each user for whom the sign-in service sets X-Banned",
		signIn + deny + `header = ["X-Banned: yes"]`:                          "",
		signIn + `FILTER; header = ["X-User"]; allow = ["10.0.0.0/8"]`:        "each user for whom",
		signIn + limit + `"user"`:                                             "",
		signIn + `RULE; header = ["x-user: ann"]; pool = "api"`:               "fits no request",
		signIn + `RULE; not_header = ["x-user: eve"]; pool = "api"`:           "turns away every request",
		signIn + `not_header = ["X-User"]`:                                    "whatever its value is",
		signIn + `FILTER; not_header = ["X-User"]; cors_origins = ["*"]`:      "allows no origin",
		signIn + `RULE; header = ["Authorization"]; pool = "api"`:             "",
		signIn + limit + `"header:X-User"`:                                    "",
		realIP + `trusted = ["10.0.0.0/8"]; ` + limit + `"header:X-Real-IP"`:  "",
		`FILTER; set_request_headers = ["X-Share: 100%"]`:                     "",
	} {
		cfg, err := parseEntries(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if got := fmt.Sprint(cfg.Warnings); !strings.Contains(got, want) || want == "" && len(cfg.Warnings) > 0 {
			t.Errorf("%s: %s, want %q", text, got, want)
		}
	}
}

func TestAProtectionThatCannotWorkIsASlip(t *testing.T) {
	const (
		realIP = `[[frontend]]; listen = ":80"; pool = "web"; client_address_header = "X-Real-IP"; `
		limit  = `FILTER; key_rate = "5/d"; key_rate_by = `
	)
	for text, want := range map[string]string{
		`FILTER; forward_auth = "web"; forward_auth_headers = ["X-User"]; user = ["ann"]`: "does not see the user",
		realIP + limit + `"header:x-real-ip"`:                                             "a new allowance",
		limit + `"header:X-Forwarded-For"`:                                                "a new allowance",
		`FILTER; auth = "staff"; set_request_headers = ["X-User: %[user]"]`:               "not replaced",
		`RULE; auth = "staff"; add_request_headers = ["X-User: %[user]"]`:                 "not replaced",
	} {
		cfg, err := parseStoredEntries(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if got := fmt.Sprint(cfg.Slips()); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %q", text, got, want)
		}
	}
}
