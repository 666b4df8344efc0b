package config

import "testing"

// The right side is what Go 1.26 wrote for %q, and so what the sums of version 1.6 cover.
func TestTheSumOfABundleDoesNotFollowUnicode(t *testing.T) {
	for name, want := range map[string]string{
		"pages/Büro 🙂.html": `"pages/Büro 🙂.html"`,
		"a\"\n\xff":         `"a\"\n\xff"`,
		"\U0001fae9.html":   `"\U0001fae9.html"`,
	} {
		if got := quoteForSum(name); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
