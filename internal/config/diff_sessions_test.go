package config

import (
	"fmt"
	"os"
	"strings"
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

func TestADiffSaysWhatCannotFollowAName(t *testing.T) {
	words := strings.NewReplacer("; ", "\n", "ONE", "backends = ['10.0.0.1:80']", "HOST", "backends = ['one.example:80']", "WRITER", "failback = 'never'", "STICKY", "sticky.cookie = 'S'")
	parse := func(text string) *Config {
		c, err := Parse("x", []byte(words.Replace("[[vip]]; address = '10.0.0.42'; [[frontend]]; listen = ':80'; pool = "+text)), os.ReadFile)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	for _, tc := range []struct{ from, to, want string }{
		{"'a'; [pool.a]; ONE; WRITER; [pool.r]; ONE", "'b'; [pool.b]; ONE; WRITER; [pool.r]; ONE", ""},
		{"'a'; [pool.a]; ONE", "'a'; [pool.a]; HOST", ""},
		{"'a'; [pool.a]; ONE; [pool.r]; ONE", "'a'; [pool.a]; ONE", ""},
		{"'a'; [pool.a]; ONE; [pool.r]; ONE", "'b'; [pool.b]; ONE; [pool.s]; ONE", "drains"},
		{"'a'; [pool.a]; WRITER", "'b'; [pool.b]; WRITER", "may get the writes"},
		{"'a'; [pool.a]; ONE; WRITER", "'b'; [pool.a]; ONE; WRITER; [pool.b]; ONE; WRITER", "may keep its sessions"},
		{"'a'; [pool.a]; ONE; STICKY", "'b'; [pool.b]; ONE; STICKY", "sticky cookies"},
		{"'a'; [pool.a]; ONE; STICKY", "'a'; [pool.a]; HOST; STICKY", "that stick to it"},
		{"'a'; [pool.a]; ONE; policy = 'hash'", "'a'; [pool.a]; HOST; policy = 'hash'", ""},
	} {
		if got := fmt.Sprint(Diff(parse(tc.from), parse(tc.to))); !strings.Contains(got, tc.want) || tc.want == "" && strings.Contains(got, "(") {
			t.Errorf("%+v: %s", tc, got)
		}
	}
}
