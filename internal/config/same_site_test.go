package config

import (
	"os"
	"slices"
	"testing"
)

func TestAStickyCookieHasNoSameSiteByDefault(t *testing.T) {
	for line, want := range map[string]string{"": "unset", "sticky.same_site = 'unset'": "unset", "sticky.same_site = 'lax'": "lax"} {
		c, err := Parse("x", []byte("[[frontend]]\nlisten = ':80'\npool = 'a'\n[pool.a]\nsticky.cookie = 'lb'\n"+line), os.ReadFile)
		if err != nil {
			t.Fatal(err)
		}
		if got := c.Pools[0].Sticky.SameSite; got != want {
			t.Errorf("%q gives %q, want %q", line, got, want)
		}
		// A pair with the last release would report different configurations for an imported file if a written "unset" did not count.
		if counts := slices.ContainsFunc(c.settings, func(s setting) bool { return s.Name == "pool.a.sticky.same_site" }); counts != (line != "") {
			t.Errorf("%q counts as a setting: %v", line, counts)
		}
	}
}
