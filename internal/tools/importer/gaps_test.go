package importer

import (
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

func TestTheGapsOfTheOldFileAreDeclaredAndNothingIsLost(t *testing.T) {
	const text = `
userlist staff
 user ann insecure-password secret
defaults
 mode http
frontend plain
 bind :80
 default_backend apps
frontend secure
 bind :443 ssl crt /site.pem
 http-request allow if { path_end .png }
 http-request auth if { path_beg /admin } !{ http_auth(staff) }
 default_backend apps
backend apps
 server a 10.0.0.1:3000 check
`
	site := []byte(certtest.Issue(nil, "www.example.com").File())
	read := draft.WithTrialKeys(func(string) ([]byte, error) { return site, nil })
	r, err := Import([]draft.Source{{Name: "old", Data: []byte(text)}}, draft.Options{ReadFile: read, Hash: fixedHash})
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Parse("x", []byte(r.TOML), read)
	if err != nil || len(cfg.Frontends) != 2 || slices.ContainsFunc(r.Report, report.Item.NeedsAccept) {
		t.Fatalf("%v\n%s", err, written(r))
	}
	plain, rules := cfg.Frontends[0], cfg.Frontends[1].Rules
	if len(plain.Sources.Allow) != 2 || plain.Pool != "apps" {
		t.Errorf("port 80 is not open on purpose:\n%s", r.TOML)
	}
	if len(rules) != 2 || !strings.HasPrefix(rules[0].Name, config.ExemptPrefix) || rules[1].Auth == "" {
		t.Errorf("want an exempt rule, and then the password:\n%s", r.TOML)
	}
}

func TestPort80StaysOpenBesideARefusalOnPort443(t *testing.T) {
	site := []byte(certtest.Issue(nil, "www.example.com").File())
	read := draft.WithTrialKeys(func(string) ([]byte, error) { return site, nil })
	const text = `
defaults
 mode http
frontend plain
 bind :80
 default_backend apps
frontend secure
 bind :443 ssl crt /site.pem
 http-request deny if { path_beg /admin } !{ src 10.0.0.0/8 }
 default_backend apps
backend apps
 server a 10.0.0.1:3000 check
`
	r, err := Import([]draft.Source{{Name: "old", Data: []byte(text)}}, draft.Options{ReadFile: read, Hash: fixedHash})
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Parse("x", []byte(r.TOML), read)
	if err != nil || slices.ContainsFunc(r.Report, report.Item.NeedsAccept) || len(cfg.Frontends[0].Sources.Allow) != 2 {
		t.Fatalf("port 80 is not open on purpose: %v\n%s", err, written(r))
	}
}
