package config

import (
	"os"
	"testing"
)

func TestADiffSaysWhenSessionsMayEnd(t *testing.T) {
	const one, other = "backends = ['10.0.0.1:5432']\n", "backends = ['10.0.0.2:5432']\n"
	parse := func(pool string) *Config {
		c, err := Parse("x", []byte("[[vip]]\naddress = '10.0.0.42'\n[[frontend]]\nlisten = ':5432'\nmode = 'tcp'\npool = 'db'\n[pool.db]\n"+pool), os.ReadFile)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	for _, tc := range []struct {
		from, to string
		want     bool
	}{
		{one, other, false},
		{one + "close_on_down = true", other + "close_on_down = true", true},
		{one + "failback = 'never'", other + "failback = 'never'", true},
		{one + "failback = 'never'", one + "failback = 'all'", true},
		{one + "failback = 'all'", one, false},
	} {
		if got := Diff(parse(tc.from), parse(tc.to)); len(got) != 1 || got[0].MayCut != tc.want {
			t.Errorf("%q to %q: %v", tc.from, tc.to, got)
		}
	}
}
