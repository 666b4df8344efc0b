package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/configtest"
)

func TestWhatAVirtualRouterMeans(t *testing.T) {
	const vips = `vip = [{ address = "192.168.42.42" }, { address = "2001:db8::42" }, { address = "192.168.42.43" }]` + "\n"
	const safety = "[cluster]\npolicy = \"safety\"\nbalancer_key_file = \"balancer.key\"\nvoters = [\"a=10.0.0.1\", \"b=10.0.0.2\", \"c=10.0.0.3\"]\n"
	for text, want := range map[string]string{
		`vrrp = [{ id = 51 }]`:                                                "2 [192.168.42.42 192.168.42.43] 1s",
		`vrrp = [{ id = 51, addresses = ["2001:db8::42"] }]`:                  "3 [2001:db8::42] 1s",
		`vrrp = [{ id = 51, version = 3, interval = "10ms" }]`:                "3 [192.168.42.42 192.168.42.43] 10ms",
		`vrrp = [{ id = 51, version = 3, interval = "40.95s" }]`:              "40.95s",
		`vrrp = [{ id = 51, interval = "255s" }]`:                             "4m15s",
		`vrrp = [{ id = 51, version = 3, interval = "41s" }]`:                 "up to 40.95s",
		`vrrp = [{ id = 51, interval = "500ms" }]`:                            "whole seconds",
		`vrrp = [{ id = 51, version = 2, addresses = ["2001:db8::42"] }]`:     "has no IPv6",
		`vrrp = [{ id = 51, addresses = ["192.168.42.44"] }]`:                 "is no VIP of the group",
		`vrrp = [{ id = 51, addresses = ["192.168.42.42", "2001:db8::42"] }]`: "only one family",
		`vrrp = [{ id = 51, peers = ["2001:db8::1"] }]`:                       "another address family",
		`vrrp = [{ id = 51 }, { id = 52 }]`:                                   "a virtual router for 192.168.42.42",
		`vrrp = [{ id = 51, group = "b" }]`:                                   "no VIP is in the group",
		"vrrp = [{ id = 51 }]\n" + safety:                                     "any host of the segment can take it",
	} {
		cfg, err := configtest.Load(vips + text)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(cfg.VRRP[0].Version, cfg.VRRP[0].Addrs, cfg.VRRP[0].Interval)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %q", text, got, want)
		}
	}
}
