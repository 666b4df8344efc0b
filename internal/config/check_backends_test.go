package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/configtest"
)

func TestSeveralBackendsInOneStringAreNamedAsTheCause(t *testing.T) {
	const advice = "give each backend its own quotes: "
	for text, want := range map[string]string{
		"a:3000, b:3000":                      advice + `"a:3000", "b:3000"`,
		"a:3000,b:3000,":                      advice + `"a:3000", "b:3000"`,
		"a:3000; b:3000;c:3000":               advice + `"a:3000", "b:3000", "c:3000"`,
		"10.0.0.1:80 [2001:db8::1]:80":        advice + `"10.0.0.1:80", "[2001:db8::1]:80"`,
		"a:80 weight=5, b:80 backup":          advice + `"a:80 weight=5", "b:80 backup"`,
		"unix:/run/a.sock,unix:/run/b.sock":   advice + `"unix:/run/a.sock", "unix:/run/b.sock"`,
		"10.0.0.1 10.0.0.2":                   advice + `"10.0.0.1", "10.0.0.2"`,
		"web1, web2":                          advice + `"web1", "web2"`,
		"_http._tcp.a.test _http._tcp.b.test": advice,
		"a:3000, weight=5":                    "separate the options with spaces",
		"a:3000 weight:5":                     "is not a backend option",
		"server web1 10.0.0.1:80 check":       "is not a backend's address and port",
	} {
		_, err := configtest.Load(fmt.Sprintf("[[frontend]]\nlisten = ':80'\npool = 'web'\n[pool.web]\nbackends = [%q]\n", text))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s gives %v; want %s", text, err, want)
		}
	}
}
