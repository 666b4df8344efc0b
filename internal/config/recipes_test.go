package config

import (
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// rulesOfRecipe returns the tables [[frontend.rule]] of a page in docs/recipes.
func rulesOfRecipe(t *testing.T, name string) string {
	page, err := os.ReadFile("../../docs/recipes/" + name + ".md")
	if err != nil {
		t.Fatal(err)
	}
	rules := regexp.MustCompile(`(?m)^\[\[frontend\.rule\]\]\n(.+\n)+`).FindAllString(string(page), -1)
	if len(rules) == 0 {
		t.Fatalf("%s has no rules", name)
	}
	return strings.Join(rules, "")
}

type canaryHeader struct{}

func (canaryHeader) NumFields() int                 { return 1 }
func (canaryHeader) Field(int) (name, value []byte) { return []byte("X-Canary"), []byte("yes") }

// The manual puts the sign-in service's rule first. A reader who appends it instead must be warned.
func TestTheRecipeForSignInCombinesWithOthers(t *testing.T) {
	const rest = `FILTER; forward_auth = "signin"; not_path_prefix = ["/oauth2"]; [pool.signin]; [pool.canary]; [pool.preview]`
	signIn := rulesOfRecipe(t, "sign-in")
	aboutARule := func(w *Error) bool { return strings.HasPrefix(w.Msg, "rule ") }
	for _, name := range []string{"hosts", "canary", "maintenance"} {
		other := rulesOfRecipe(t, name)
		if cfg, err := parseEntries(other + signIn + rest); err == nil && !slices.ContainsFunc(cfg.Warnings, aboutARule) {
			t.Errorf("%s: the wrong order is accepted without a warning", name)
		}
		cfg, err := parseEntries(signIn + other + rest)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if slices.ContainsFunc(cfg.Warnings, aboutARule) {
			t.Errorf("%s: %v", name, cfg.Warnings)
		}
		table, err := route.Compile(cfg.Frontends[0].Rules)
		if err != nil {
			t.Fatal(err)
		}
		for _, host := range []string{"www.example.com", "api.example.com"} {
			r := route.Request{Method: []byte("GET"), Host: []byte(host), Path: []byte("/oauth2/callback"), Fields: canaryHeader{}, Source: netip.MustParseAddr("192.168.42.100")}
			if i, _ := table.Match(&r, new(route.Scratch)); i < 0 || table.Rule(i).Pool != "signin" {
				t.Errorf("%s: the callback of %s meets rule %d", name, host, i+1)
			}
		}
	}
}
