package reload

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/vip"
)

func TestCheckRefusesForwardedBackendsOfAnotherSegment(t *testing.T) {
	eth0 := vip.Interface{Name: "eth0", Own: []netip.Prefix{netip.MustParsePrefix("192.168.42.11/24"), netip.MustParsePrefix("10.1.0.11/16")}}
	for _, tc := range []struct{ mode, backend, want string }{
		{"forward", "192.168.42.21:5432", ""},
		{"forward", "10.1.7.7:5432", ""}, // in the interface's other subnet
		{"forward", "172.16.0.9:5432", `the pool "db" has the backend 172.16.0.9:5432, which is not on the segment of eth0, where 192.168.42.42 is`},
		{"tcp", "172.16.0.9:5432", ""},
	} {
		file := filepath.Join(t.TempDir(), "tandem.toml")
		text := "[[vip]]\naddress = \"192.168.42.42\"\n[[frontend]]\nlisten = \":5432\"\npool = \"db\"\nprotocol = \"both\"\nmode = \"" + tc.mode + "\"\n[pool.db]\nbackends = [\"" + tc.backend + "\"]\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Load(file)
		if err != nil {
			t.Fatal(err)
		}
		reported := ""
		if err := segments(file, cfg, func(netip.Addr, string) (vip.Interface, error) { return eth0, nil }); err != nil {
			reported = err.Error()
		}
		if (reported == "") != (tc.want == "") || !strings.Contains(reported, tc.want) {
			t.Errorf("%s to %s: %q, want %q", tc.mode, tc.backend, reported, tc.want)
		}
		if err := segments(file, cfg, func(netip.Addr, string) (vip.Interface, error) { return vip.Interface{}, errors.New("none") }); err != nil {
			t.Errorf("on a host that is no balancer: %v", err)
		}
	}
}
