package config

import (
	"strings"
	"testing"
)

func TestAFrontendThatBypassesProtectionIsAnError(t *testing.T) {
	const (
		cdn      = `listen = ":80"; redirect = "https"; trusted = ["203.0.113.0/24"]`
		web      = `; pool = "web"`
		password = `; FILTER; path_prefix = ["/admin"]; auth = "staff"`
		rest     = `; [pool.web]; [pool.b]; [auth.staff]; users = ["b:$2a$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy"]`
	)
	for _, tc := range []struct{ plain, secure, want string }{
		{cdn + web, password, "a password"},
		{cdn + web, `; RULE; path_prefix = ["/admin"]; auth = "staff"`, "a password"},
		{cdn + web + password, password + `; FILTER; forward_auth = "b"; source_rate = "5/m"`, "a sign-in service, a rate limit"},
		{cdn + `; RULE; split = ["b=1", "web=1"]`, password + `; allow = ["10.0.0.0/8"]`, "a password, allow or deny"},
		{`listen = ":80"` + web, password, "a password"},
		{`listen = "192.168.42.42:80"` + web, password, "a password"},
		{strings.Replace(cdn, ":80", ":8080", 1) + web, password, "a password"},
		{cdn + web + `; allow = ["10.0.0.0/8"]`, password, "a password"},

		{`listen = ":80"; ` + allowAll + web, password, ""},
		{cdn + web + "; " + allowAll, password, ""},
		{`listen = ":80"` + web, "; " + allowAll, ""},
		{`listen = ":80"` + web + `; RULE; redirect = "https://{host}{path}"`, password, ""},
		{cdn + web + password, password, ""},
		{cdn, password, ""},
		{cdn + `; pool = "b"`, password, ""},
		{cdn + web, `; RULE; host = ["b.com"]; pool = "b"` + password + `; pools = ["b"]`, ""},
		{`listen = ":8080"` + web, password, ""},
		{`listen = ":80"; allow = ["10.0.0.0/8"]` + web, password, ""},
	} {
		text := `[[vip]]; address = "192.168.42.42"; [[frontend]]; ` + tc.plain + `; [[frontend]]; listen = ":443"; pool = "web"; tls = { names = ["a.example.com"] }` + tc.secure + rest
		text = strings.NewReplacer("RULE", "[[frontend.rule]]", "FILTER", "[[frontend.filter]]", "; ", "\n").Replace(text)
		cfg, err := parseWithSlips("t.toml", []byte("[cluster]\ngossip_key_file = \"gossip.key\"\nbalancer_key_file = \"balancer.key\"\n"+text), readTestKey)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		got := ""
		for _, w := range cfg.slips {
			_, kinds, _ := strings.Cut(w.Msg, "without what protects it on frontend :443: ")
			got += kinds
		}
		if got != tc.want {
			t.Errorf("%s beside %s: lacks %q, want %q", tc.plain, tc.secure, got, tc.want)
		}
	}
}
