package config

import (
	"io/fs"
	"strings"
	"testing"
)

func TestRoutesAndGroupsOfTracksAreChecked(t *testing.T) {
	const (
		web   = "[[vip]]\naddress = \"10.0.0.9\"\ngroup = \"web\"\n"
		mail  = "[[vip]]\naddress = \"10.0.0.8\"\ngroup = \"mail\"\n"
		track = "[track.t]\ncommand = [\"/bin/true\"]\n"
	)
	parse := func(text string) (*Config, error) {
		return Parse("t.toml", []byte(text), func(string) ([]byte, error) { return nil, fs.ErrNotExist })
	}
	for text, want := range map[string]string{
		web + `routes = ["10.1.0.0/16"]`: "needs via or dev",
		web + "routes = [\"default via 10.0.0.1\"]\n" + mail + `routes = ["0.0.0.0/0 via 10.0.0.1"]`: "the route 0.0.0.0/0 via 10.0.0.1",
		web + track + `groups = ["wbe"]`: `no VIP is in the group "wbe"`,
	} {
		if _, err := parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\n%v; want %q", text, err, want)
		}
	}
	for groups, forMail := range map[string]bool{"": true, `groups = ["web"]`: false, `groups = ["web", "mail"]`: true} {
		c, err := parse(web + mail + track + groups)
		if err != nil {
			t.Fatal(err)
		}
		if got := c.Tracks[0]; !got.CountsFor("web") || got.CountsFor("mail") != forMail {
			t.Errorf("%q: %+v", groups, got)
		}
	}
}
