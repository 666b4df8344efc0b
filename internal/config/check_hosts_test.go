package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/certtest"
)

func TestAHostWithARuleButNoCertificateIsAWarning(t *testing.T) {
	pem := certtest.Issue(nil, "site", certtest.Hosts("www.example.com", "*.apps.example.com")).File()
	for rule, want := range map[string]bool{
		"host = ['WWW.example.com']":                false,
		"host = ['a.apps.example.com']":             false,
		"host = ['*.apps.example.com']":             false,
		"host = ['*.example.com']":                  false,
		"host = ['ordered.example.org']":            false,
		"host = ['a.labels.example.org']":           false,
		"host = ['old.example.com']\nstatus = 410":  false,
		"host = ['www.example.com', 'example.com']": true,
		"host = ['apps.example.com']":               true,
		"host = ['a.b.apps.example.com']":           true,
		"host = ['*.example.net']":                  true,
	} {
		text := "[[frontend]]\nlisten = ':443'\npool = 'web'\nlabel_hosts = ['*.labels.example.org']\n" +
			"tls = { certificates = ['site.pem'], names = ['ordered.example.org'] }\n[[frontend.rule]]\n" + rule + "\n[pool.web]\n"
		cfg, err := Parse("t.toml", []byte(text), func(string) ([]byte, error) { return []byte(pem), nil })
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(fmt.Sprint(cfg.Warnings), "no certificate for that host"); got != want {
			t.Errorf("%s: the warnings are %v", rule, cfg.Warnings)
		}
	}
}
