package config

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

const serverAndBackups = `backends = ["10.0.0.1:7", "10.0.0.2:7 backup", "10.0.0.3:7 backup"]` + "\n"

func parsePoolBehind(t *testing.T, frontend, pool string) *Config {
	t.Helper()
	text := fmt.Sprintf("[[vip]]\naddress = '10.0.0.42'\n[[frontend]]\nlisten = ':7'\n%s\n[pool.db]\n%s\n[pool.other]\n", frontend, pool)
	cfg, err := Parse("tandem.toml", []byte(text), func(string) ([]byte, error) { return nil, fs.ErrNotExist })
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return cfg
}

func TestOutsideHTTPOneServerIsInUseByDefault(t *testing.T) {
	const tcp = "mode = 'tcp'\npool = 'db'"
	const dualStackNAT = "mode = 'nat'\nprotocol = 'tcp'\nallow = ['10.0.0.0/8']\npool = 'db'\n[[vip]]\naddress = 'fd00::42'"
	for _, tc := range []struct {
		frontend, pool, failback string
		oneBackup                bool
	}{
		{"pool = 'db'", serverAndBackups, "", false},
		{tcp, serverAndBackups, "all", true},
		{"mode = 'udp'\npool = 'db'", serverAndBackups, "all", true},
		{"mode = 'nat'\nprotocol = 'tcp'\nallow = ['10.0.0.0/8']\npool = 'db'", serverAndBackups, "all", true},
		{"mode = 'forward'\nprotocol = 'tcp'\npool = 'db'", serverAndBackups, "all", true},
		{"mode = 'tcp'\npool = 'other'\nsni_pools = ['db.example.com=db']", serverAndBackups, "all", true},
		{"mode = 'tcp'\npool = 'other'\nsni_pools = ['a.example.com=other']\nplain_pool = 'db'", serverAndBackups, "all", true},
		{tcp, `backends = ["db1.internal:7", "db2.internal:7 backup"]`, "all", true},

		{tcp, `backends = ["10.0.0.1:7"]`, "", true},
		{tcp, `backends = ["10.0.0.2:7 backup"]`, "", true},
		{tcp, `backends = ["10.0.0.1:7", "10.0.0.2:7", "10.0.0.3:7 backup"]`, "", true},
		{tcp, `backends = ["db.internal:7 addresses=2", "10.0.0.3:7 backup"]`, "", true},
		{tcp, `backends = ["_db._tcp.internal", "10.0.0.3:7 backup"]`, "", true},
		{tcp, `backends = ["consul:db", "10.0.0.3:7 backup"]`, "", true},

		{tcp, serverAndBackups + "allow = ['10.0.0.0/24']", "all", true},
		{tcp + "\n[[frontend]]\nlisten = ':80'\npool = 'db'", serverAndBackups, "", false},
		{tcp + "\n[[frontend]]\nlisten = ':80'\n[[frontend.rule]]\npool = 'db'", serverAndBackups, "", false},
		{dualStackNAT, `backends = ["db1.internal:7", "10.0.0.2:7 backup"]`, "", false},
		{dualStackNAT, `backends = ["10.0.0.1:7", "[fd00::1]:7", "10.0.0.2:7 backup", "[fd00::2]:7 backup"]`, "", false},
		{dualStackNAT, `backends = ["[fd00::1]:7", "[fd00::2]:7 backup"]`, "all", true},

		{tcp, serverAndBackups + "failback = 'new'", "", true},
		{tcp, serverAndBackups + "failback = 'all'", "all", true},
		{tcp, serverAndBackups + "failback = 'never'", "never", true},
		{tcp, serverAndBackups + "one_backup = false", "", false},
		{tcp, `backends = ["10.0.0.1:7", "10.0.0.2:7 backup"]` + "\none_backup = false", "all", false},
		{tcp, serverAndBackups + "close_on_down = false", "", true},
		{tcp, serverAndBackups + "close_on_down = true", "all", true},
		{tcp, serverAndBackups + "panic_threshold = 50", "", true},
	} {
		cfg := parsePoolBehind(t, tc.frontend, tc.pool)
		p, f := cfg.Pools[0], cfg.Frontends[0]
		if p.Failback != tc.failback || p.OneBackup != tc.oneBackup {
			t.Errorf("failback is %q and one_backup %v, want %q and %v, for\n%s\n%s", p.Failback, p.OneBackup, tc.failback, tc.oneBackup, tc.frontend, tc.pool)
		}
		if implied := tc.failback != "" && !strings.Contains(tc.pool, "failback"); (p.Listing != settings.Listing{}) != implied {
			t.Errorf("having a listing is not %v, for\n%s\n%s", implied, tc.frontend, tc.pool)
		}
		if closes := tc.failback != ""; p.Pool.CloseOnDown != closes || p.Members.CloseOnDown != closes || f.NAT() && f.NATCloseOnDown != closes {
			t.Errorf("close_on_down is not %v everywhere, for\n%s\n%s", closes, tc.frontend, tc.pool)
		}
	}
}

// The last release leaves these values out of its hash. A reload must notice them all the same.
func TestAReloadNoticesAKeyThatOverridesTheDefaultOutsideHTTP(t *testing.T) {
	const tcp = "mode = 'tcp'\npool = 'db'"
	before := parsePoolBehind(t, tcp, serverAndBackups)
	for line, key := range map[string]string{"failback = 'new'": "pool.db.failback", "one_backup = false": "pool.db.one_backup"} {
		after := parsePoolBehind(t, tcp, serverAndBackups+"retries = 2\n"+line)
		if changes := Diff(before, after); !slices.ContainsFunc(changes, func(c Change) bool { return c.Key == key && c.Live }) {
			t.Errorf("%s changes %v", line, changes)
		}
		if before.Hash() != after.Hash() || before.Inventory().Digest != after.Inventory().Digest {
			t.Errorf("%s changes the hash or the digest", line)
		}
	}
}

func TestOnlyTheDefaultKeepsThePresentServersSessions(t *testing.T) {
	const tcp = "mode = 'tcp'\npool = 'db'"
	byDefault := parsePoolBehind(t, tcp, serverAndBackups)
	if !byDefault.Pools[0].KeepPresent {
		t.Error("the default does not keep them")
	}
	for _, line := range []string{"failback = 'all'", "failback = 'never'", "failback = 'new'", "close_on_down = true", "close_on_down = false"} {
		cfg := parsePoolBehind(t, tcp, serverAndBackups+line)
		if cfg.Pools[0].KeepPresent || len(Diff(byDefault, cfg)) == 0 {
			t.Errorf("with %s, KeepPresent is %v, and a reload finds %v", line, cfg.Pools[0].KeepPresent, Diff(byDefault, cfg))
		}
	}
}

func TestAListingKnowsTheServersAndTheFirstOne(t *testing.T) {
	listing := func(first, backup string) settings.Listing {
		return listingOf([]settings.StaticBackend{{Host: first, Port: 7}, {Host: backup, Port: 7, Backup: true}})
	}
	ab, ba, ac := listing("a", "b"), listing("B", "a"), listing("a", "c")
	if ab.All != ba.All || ab.First == ba.First || ab.All == ac.All || ab.First != ac.First {
		t.Errorf("a and b: %v, b and a: %v, a and c: %v", ab, ba, ac)
	}
}
