package config

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/netlist"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// withList parses a frontend with more keys, for which each file has this text.
func withList(keys, file string) (*Config, error) {
	text := "[pool.web]\n[[frontend]]\nlisten = ':80'\npool = 'web'\n" + keys
	return Parse("tandem.toml", []byte(text), func(string) ([]byte, error) { return []byte(file), errTooOpen })
}

func TestFilesAddToEachListOfNetworks(t *testing.T) {
	const access, conditions = "allow_files = ['l']\ndeny_files = ['l']\n", "source_files = ['l']\nnot_source_files = ['l']\n"
	const keys = access + "[[frontend.filter]]\n" + access + conditions + "[[frontend.rule]]\n" + conditions
	was, err := withList(keys, "192.0.2.1")
	if err != nil {
		t.Fatal(err)
	}
	f := was.Frontends[0]
	filter, rule := f.Filters[0], f.Rules[0]
	lists := fmt.Sprint(f.Sources.Allow, f.Sources.Deny, filter.Allow, filter.Deny, filter.Sources, filter.NotSources, rule.Sources, rule.NotSources)
	if strings.Count(lists, "[192.0.2.1/32]") != 8 {
		t.Errorf("the lists are %s, want the address in each", lists)
	}
	is, err := withList(keys, "192.0.2.1\n::1")
	if err != nil {
		t.Fatal(err)
	}
	if diff := fmt.Sprint(Diff(was, is)); strings.Count(diff, "_files: networks 1 → 2") != 8 {
		t.Errorf("one more line gives %s, want a change of each key", diff)
	}
	if was.Inventory().Digest == is.Inventory().Digest {
		t.Error("balancers with different lists have the same inventory")
	}
}

func TestAnEmptySourceFileFitsNoClient(t *testing.T) {
	cfg, err := withList("[[frontend.rule]]\nsource_files = ['l']\n[[frontend.rule]]\nstatus = 403", "# nobody\n")
	if err != nil {
		t.Fatal(err)
	}
	sources := cfg.Frontends[0].Rules[0].Sources
	if set := route.NewNetworks(sources); set.Empty() || set.Contains(netip.IPv6Loopback()) {
		t.Errorf("the rule has the sources %v, want some that no client has", sources)
	}
}

func TestTheLimitsOfFilesWithNetworks(t *testing.T) {
	full := strings.Repeat("::1\n", netlist.MaxNetworks)
	for _, c := range []struct{ keys, file, want string }{
		{"deny_files = ['a', 'b', 'c', 'd', 'e']", full, "<nil>"},
		{"deny_files = ['a', 'b', 'c', 'd', 'e']\ndeny = ['::2/128']", full, "with e, all lists together"},
		{"deny_files = ['l']", full + "::2", "more than 200000 networks"},
		{"deny_files = ['l']", strings.Repeat("#", netlist.MaxBytes+1), "larger than"},
		{"deny_files = ['l']", "", "<nil>"},
		{"connect_from_files = ['l']", "", "every client would be refused"},
		{"connect_from_files = ['l']\nmode = 'udp'", "::1", "only to proxied connections"},
		{"trusted_files = ['l']\nredirect = 'https'", "::1", "<nil>"},
		{"allow_files = ['l']", "", "every client would be refused"},
		{"allow_files = ['l']", "::1\nnot found", "l: line 2 is neither"},
		{"deny_files = ['l']\nmode = 'forward'", "::1", "only to proxied connections"},
	} {
		if _, err := withList(c.keys, c.file); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s with %.20q: got %v, want %s", c.keys, c.file, err, c.want)
		}
	}
}

func TestAnAllowWithTheNetworksOfTheProxiesGetsAWarning(t *testing.T) {
	for keys, warns := range map[string]bool{
		"trusted = ['203.0.113.0/24']\nallow_files = ['l']":               true,
		"accept_proxy = ['203.0.113.0/24']\nallow_files = ['l']":          true,
		"trusted_files = ['l']\n[[frontend.filter]]\nallow_files = ['l']": true,
		"trusted_files = ['l']\nconnect_from_files = ['l']":               false,
		"trusted = ['203.0.113.7/32']\nallow_files = ['l']":               false,
	} {
		cfg, err := withList(keys, "203.0.113.0/24")
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(fmt.Sprint(cfg.Warnings), "connect_from") != warns {
			t.Errorf("%s: the warnings are %v", keys, cfg.Warnings)
		}
	}
}
