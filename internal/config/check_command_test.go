package config

import (
	"strings"
	"testing"
)

func TestACheckCommandStandsAlone(t *testing.T) {
	for pool, want := range map[string]string{
		`check = { command = ["/bin/true"] }`:                            "",
		`check = { command = ["true"] }`:                                 "not an absolute path",
		`check = { command = [] }`:                                       "names no program",
		`check = { command = ["/bin/true"], mysql = true }`:              "makes no connection",
		`check = { command = ["/bin/true"], port = 1 }`:                  "makes no connection",
		`check = { command = ["/bin/true"], expect = "x" }`:              "has no effect",
		`check = { command = ["/bin/true"], timeout = "31s" }`:           "at most 30s",
		"check.command = ['/bin/true']\nbackends = ['unix:/run/a.sock']": "needs an address",
	} {
		_, err := Parse("t.toml", []byte("[[vip]]\naddress = '192.0.2.1'\n[[frontend]]\nlisten = ':80'\npool = 'db'\n[pool.db]\n"+pool), nil)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", pool, err, want)
		}
	}
}
