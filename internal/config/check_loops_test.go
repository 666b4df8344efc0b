package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestABalancerAsItsOwnBackendIsAWarning(t *testing.T) {
	const site = `cluster.join = ["10.0.0.11", "10.0.0.12:7946", "lb3"]
node.lb4.advertise = "10.0.0.14"
vip = [{ address = "10.0.0.42" }]
frontend = [{ %s }, { listen = ":81", pool = "api" }]
pool.web.backends = [%q]
[pool.api]
`
	const web = `listen = ":80", pool = "web"`
	for _, c := range []struct {
		frontend, backend string
		loops             bool
	}{
		{web, "10.0.0.11:80", true},
		{web, "10.0.0.12:80 backup", true},
		{web, "lb3:80", true},
		{web, "10.0.0.14:80", true},
		{web, "[::1]:80", true},
		{web, "localhost:80", true},
		{web + `, mode = "tcp"`, "127.0.0.1:80", true},
		{`listen = ":80", pool = "api", rule = [{ path_prefix = ["/a"], pool = "web" }]`, "10.0.0.11:80", true},
		{web, "10.0.0.21:80", false},
		{web, "10.0.0.11:3000", false},
		{web, "127.0.0.1:81", false}, // a chain of two frontends
		{`listen = "10.0.0.42:80", pool = "web"`, "10.0.0.11:80", false},
		{web + `, mode = "forward", protocol = "tcp"`, "10.0.0.11:80", false},
	} {
		cfg, err := Parse("tandem.toml", fmt.Appendf(nil, site, c.frontend, c.backend), nil)
		if err != nil {
			t.Errorf("%+v: %v", c, err)
		} else if strings.Contains(fmt.Sprint(cfg.Warnings), "may loop") != c.loops {
			t.Errorf("%+v: the warnings are %v", c, cfg.Warnings)
		}
	}
}
