package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestABackendOnABalancersHostIsNamedWhereItCannotWork(t *testing.T) {
	for _, c := range []struct{ vip, frontend, backend, want string }{
		{"spread = true", "", "192.168.42.11", "spread = true"},
		{"", `nat_source = "client"`, "192.168.42.12", `nat_source = "client"`},
		{"spread = true", `nat_source = "client"`, "192.168.42.21", ""},
		{"", "", "192.168.42.11", ""},
	} {
		cfg := parse(t, fmt.Sprintf(`
[cluster]
join = ["192.168.42.11", "192.168.42.12:7946"]
[[vip]]
address = "192.168.42.42"
%s
[[frontend]]
listen = ":5432"
mode = "nat"
pool = "db"
%s
[pool.db]
backends = ["%s:15432"]
`, c.vip, c.frontend, c.backend))
		_, got, named := strings.Cut(fmt.Sprint(cfg.Warnings), "a balancer's host does not work with ")
		if named != (c.want != "") || !strings.HasPrefix(got, c.want) {
			t.Errorf("%+v: %v", c, cfg.Warnings)
		}
	}
}
