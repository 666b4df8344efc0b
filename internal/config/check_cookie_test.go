package config

import (
	"strings"
	"testing"
)

func TestKeysForHAProxysBehaviourAreChecked(t *testing.T) {
	const base = "[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n"
	const sticky = "\nsticky.cookie = \"S\""
	for keys, want := range map[string]string{
		`backends = ["10.0.0.1:80 cookie=s1"]` + sticky:                "",
		`backends = ["app.example:80 addresses=1 cookie=s1"]` + sticky: "",
		`backends = ["10.0.0.1:80 cookie=s1"]`:                         "the pool has none",
		`backends = ["10.0.0.1:80 cookie=s1;Secure"]` + sticky:         "not a valid value for a cookie",
		`backends = ["app.example:80 cookie=s1"]` + sticky:             "may stand for several",
		"policy = \"hash\"\nhash_fallback = \"random\"":                "is for a header",
		"[frontend.tls]\nalpn = [\"h2\"]":                              `alpn is for mode = "tcp"`,
	} {
		_, err := Parse("x", []byte(base+keys+"\n"), readTestKey)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", keys, err, want)
		}
	}
}
