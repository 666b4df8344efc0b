package config

import "testing"

func TestTheProxyChecksThePasswordOfTheStatistics(t *testing.T) {
	const ann = `"ann:$1$abcdefgh$cHJi5PXp/ki/ktXzqlk6I1"`
	for _, c := range []struct {
		pool, users string
		checked     bool
	}{{"@stats", ann, true}, {"@stats", "", false}, {"@metrics", ann, false}, {"@stats", ann + "," + ann, false}} {
		text := "[[frontend]]\nlisten = \":80\"\npool = \"" + c.pool + "\"\n"
		if c.users != "" {
			text += "[stats]\nusers = [" + c.users + "]\n"
		}
		cfg, err := Parse("t.toml", []byte(text), readTestKey)
		if err != nil {
			t.Fatal(err)
		}
		f := cfg.Served()[0]
		if checked := len(f.Auth) == 1 && f.Rules[0].Auth == f.Auth[0].Name; checked != c.checked || len(cfg.Frontends[0].Auth) > 0 {
			t.Errorf("%+v: the proxy gets %+v", c, f)
		}
	}
}
