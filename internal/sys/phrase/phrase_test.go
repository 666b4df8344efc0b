package phrase

import (
	"testing"
)

func TestOnlyWhatAShellWouldChangeIsQuoted(t *testing.T) {
	for text, want := range map[string]string{
		"/etc/tandem/tandem.toml": "/etc/tandem/tandem.toml",
		"web/10.0.0.1:80":         "web/10.0.0.1:80",
		"a b":                     "'a b'",
		"a$(id)b":                 "'a$(id)b'",
		"it's":                    `'it'\''s'`,
	} {
		if got := ForShell(text); got != want {
			t.Errorf("%s becomes %s, want %s", text, got, want)
		}
	}
}
