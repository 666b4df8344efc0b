package config

import (
	"strings"
	"testing"
)

func TestAFrontendSaysWhichLabelsCount(t *testing.T) {
	const labelled = "label_hosts = [\"*.Example.com\"]\n"
	for lines, want := range map[string]string{
		labelled:                    "",
		labelled + "[frontend.tls]": "",
		labelled + "[labels]\nforward_auth = [\"sso=web\"]": "",
		labelled + "[labels]\nforward_auth = [\"sso=wbe\"]": `there is no pool "wbe"`,
		labelled + "[labels]\nforward_auth = [\"web\"]":     "is not a host and a pool",
		labelled + "[[frontend.rule]]\npool = \"web\"":      "no route from labels ever applies",
		labelled + "redirect = \"https\"":                   "no route from labels ever applies",
		labelled + "raw_paths = true":                       "would bypass the middlewares",
		labelled + "mode = \"tcp\"":                         "labels route only HTTP",
		"label_hosts = [\"https://example.com\"]":           "is not a host",
		"label_hosts = []":                                  "frontend.pool is missing",
	} {
		cfg, err := Parse("t.toml", []byte("[pool.web]\n[[frontend]]\nlisten = \":8080\"\n"+lines), readTestKey)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", lines, err, want)
		}
		if err == nil && (cfg.Frontends[0].Labels.MayOrder("a.example.com") != cfg.ACME.ForLabels || cfg.ACME.ForLabels != strings.Contains(lines, "tls")) {
			t.Errorf("%q: %+v, %+v", lines, cfg.Frontends[0].Labels, cfg.ACME)
		}
	}
}
