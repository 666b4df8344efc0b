package apply

import "testing"

func TestOnlyAPoolForNewAppsMayBeEmpty(t *testing.T) {
	routed := poolUse{routed: true}
	for name, c := range map[string]struct {
		next map[string]poolUse
		want int
	}{
		"a second app":      {map[string]poolUse{"web": routed, "api": routed}, 1},
		"a renaming":        {map[string]poolUse{"www": routed}, 0},
		"a replacement":     {map[string]poolUse{"web": {}, "green": routed}, 0},
		"listed backends":   {map[string]poolUse{"web": routed, "api": {static: true}}, 0},
		"a sign-in service": {map[string]poolUse{"web": routed, "auth": {signIn: true}}, 0},
	} {
		if got := poolsForNewApps(map[string]poolUse{"web": routed}, c.next); len(got) != c.want {
			t.Errorf("%s: got %q, want %d pools", name, got, c.want)
		}
	}
}
