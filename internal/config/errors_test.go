package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Valid settings that are probably mistakes cause a warning, not an error, since some people may mean them.
func TestWhatIsProbablyAMistakeIsAWarning(t *testing.T) {
	rule := "[[frontend]]\nlisten = \":80\"\n[[frontend.rule]]\npool = \"web\"\n%s\n[pool.web]\n"
	for text, want := range map[string]string{
		fmt.Sprintf(rule, `rewrite_regex = "\b(a|b)"`+"\nrewrite = '/$1'"): "single quotes",
		"[[frontend]]\nlisten = \":443\"\npool = \"web\"\n[pool.web]\n":    "[frontend.tls]",
		small + "[node.lb1]\ninterface = \"eth0:1\"\n":                     `taken as the interface eth0`,
		small + "[track.a]\ncommand = [\"/bin/test -e /run/a\"]\n":         `["/bin/test", "-e", "/run/a"]`,
	} {
		cfg, err := Parse("t.toml", []byte(text), readTestKey)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if len(cfg.Warnings) != 1 || !strings.Contains(cfg.Warnings.Error(), want) {
			t.Errorf("%s: warnings %v, want %s", text, cfg.Warnings, want)
		}
	}
}

func TestAGossipKeyFileIsRefusedAsTheBalancerKey(t *testing.T) {
	testKeys["gossip with a public line"] = "c2l4dGVlbiBieXRlcyAhIQ==\nbalancer Gwtd1CEEu/EzSt61Wc/a/mP+GDsyd70qUgpUuysFuD4=\n"
	defer delete(testKeys, "gossip with a public line")
	text := strings.Replace(small, "[cluster]\n", "[cluster]\nbalancer_key_file = \"gossip with a public line\"\n", 1)
	if _, err := Parse("t.toml", []byte(text), readTestKey); err == nil || !strings.Contains(err.Error(), "are the two files mixed up?") {
		t.Errorf("%v", err)
	}
}

func TestAKeyInThePlaceOfItsFileIsNotShownAgain(t *testing.T) {
	const key = "c2l4dGVlbiBieXRlcyAhIQ=="
	_, err := Parse("t.toml", []byte(strings.Replace(small, "[cluster]\n", "[cluster]\ngossip_key_file = \""+key+"\"\n", 1)), readTestKey)
	if err == nil || strings.Contains(err.Error(), key) || !strings.Contains(err.Error(), "the name of a file") {
		t.Errorf("%v", err)
	}
}

func TestAKeyFileInThePlaceOfAConfigurationIsNotShown(t *testing.T) {
	const key = "c2l4dGVlbiBieXRlcyAhIQ=="
	if _, err := Parse("t.toml", []byte(key+"\n"), readTestKey); err == nil || strings.Contains(err.Error(), key) || !strings.Contains(err.Error(), "a key file") {
		t.Errorf("%v", err)
	}
}

func TestPasswordHashesMayHaveSpacesAroundAndAComment(t *testing.T) {
	const hash = "$6$abcdefgh$ltjgWl6579NluT/Vi1nwEvcil.G5Nbc4NiXZaNGStk8PSwGfQv72N2CKPPrVACtLtip/cZ/1GM/O6IND4WQhG."
	cfg, err := Parse("t.toml", []byte(small+"[stats]\nusers = [\" ann : "+hash+" \", \"bob:"+hash+":Bob Smith\"]\n"), readTestKey)
	if err != nil {
		t.Fatal(err)
	}
	if u := cfg.Stats.Users; len(u) != 2 || u[0].Name != "ann" || u[0].Hash != hash || u[1].Name != "bob" || u[1].Hash != hash {
		t.Errorf("%+v", u)
	}
}

func TestTypedNumbersAndDurationsAreUnderstood(t *testing.T) {
	for typed, want := range map[string][2]string{ // as a duration, as a number
		"5 s": {"5s", ""}, "5sec": {"5s", ""}, "1,5 Minutes": {"1.5m", ""}, "300 msec.": {"300ms", ""}, "2d": {"48h", ""}, "7": {"7s", "7"},
		"10k": {"", "10000"}, "64 KB": {"", "65536"}, "1GiB": {"", "1073741824"}, "50 %": {"", "50"}, "1.234.567": {"", "1234567"}, "12 bytes": {"", "12"},
		"five": {}, "1.5": {"1.5s", ""}, "": {}, "-1": {}, "99999999999999999999": {"99999999999999999999s", ""},
	} {
		if got := [2]string{suggestDuration(typed), suggestNumber(typed)}; got != want {
			t.Errorf("%q: %q, want %q", typed, got, want)
		}
	}
}

// A remedy must work at the first try.
func TestWhatRemediesNameIsGood(t *testing.T) {
	for _, typed := range []string{
		"http://10.0.0.1:81/", "2001:db8::1:81", "2001:db8::1", "[2001:db8::1]", " 10.0.0.1:81 ", "10.0.0.1/24:81", "10.0.0.1", "app.internal", "https://app.internal/x",
	} {
		meant := suggestEndpoint(typed, 80)
		if _, _, ok := backendName(meant); !ok && !isSeed(meant) || slices.Contains([]string{"", typed}, meant) {
			t.Errorf("%q: %q", typed, meant)
		}
	}
	for _, typed := range []string{"10.0.0.1:0", "10.0.0.1:99999", "a b", ":80", "", "10.0.0.300", "/run/a.sock", "::::"} {
		if meant := suggestEndpoint(typed, 80); meant != "" {
			t.Errorf("%q: %q", typed, meant)
		}
	}
	for typed, want := range map[string]string{"10.000.010.1": "10.0.10.1", "10.0.0.1/24": "10.0.0.1", "[2001:db8::1]:80": "2001:db8::1", "10.0.0.300": "", "10..0.1": ""} {
		if a, ok := suggestAddress(typed); ok != (want != "") || ok && a.String() != want {
			t.Errorf("%q: %v", typed, a)
		}
	}
}
