package route

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// With the index, a request matches the same rule as without.
func TestManyRulesDecideAsIfTheyWereAskedInTurn(t *testing.T) {
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	pick := func(of ...string) string { return of[rng.IntN(len(of))] }
	host := func() string { return pick("a", "b", "c") + pick(".example.org", ".example.com", ".x.example.org") }
	path := func() string { return pick("/", "/api", "/api/v1", "/apix", "/shop") + pick("", "/x", ";y=1", "/z/") }
	for range 300 {
		var rules []Rule
		for i := range fewRules + 1 + rng.IntN(40) {
			r := Rule{Name: fmt.Sprint(i)}
			if rng.IntN(2) == 0 {
				r.Hosts = []string{host(), pick("*.example.org", "*.example.com", "d.example.org")}
			}
			if rng.IntN(5) == 0 {
				r.HostRegex = pick(`(^|\.)x\.example\.org$`, "^a")
			}
			switch rng.IntN(6) {
			case 0:
				r.Paths = []string{pick("/api", "/shop", "/api/v1/x")}
			case 1:
				r.Prefixes = []string{pick("/api", "/shop", "/", "/api/v1/")}
			case 2:
				r.Regex = pick("^/api", "^/sh|^/apix", "x$", `^/api\/v1`)
			case 3:
				r.Methods = []string{"POST"}
			}
			rules = append(rules, r)
		}
		table := compile(t, rules...)
		plain := *table
		plain.index = nil
		for range 50 {
			q := request(pick("GET", "POST"), host(), path())
			if got, want := matchedRule(table, q), matchedRule(&plain, q); got != want {
				t.Fatalf("seed %d: %s %s %s meets %q, and %q when asked in turn", seed, q.Method, q.Host, q.Path, got, want)
			}
		}
	}
}

func TestAnExpressionThatOnlySaysHowAPathBeginsIsNone(t *testing.T) {
	for expr, want := range map[string]string{
		"^/api": "[/api]", `^/v1\.0/|^/b`: "[/v1.0/ /b]", "": "[]", "/api": "[]", "^/api$": "[]", "^/a.c": "[]", `^/\d`: "[]", "^/a|b": "[]", "^(/a)": "[]", `^/a\`: "[]",
	} {
		all, _ := literalPrefixes(expr)
		if got := fmt.Sprintf("%s", all); got != want {
			t.Errorf("%q: %s, want %s", expr, got, want)
		}
	}
}
