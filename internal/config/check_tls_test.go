package config

import (
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestAPoolMayNameOlderCiphers(t *testing.T) {
	for _, c := range []struct {
		keys             string
		want             []uint16
		warning, refusal string
	}{
		{keys: `server_name = "app.example"`},
		{keys: `ciphers = ["TLS_RSA_WITH_AES_128_GCM_SHA256"]`, want: []uint16{tls.TLS_RSA_WITH_AES_128_GCM_SHA256}},
		{keys: `ciphers = ["TLS_RSA_WITH_AES_128_CBC_SHA256"]`, want: []uint16{tls.TLS_RSA_WITH_AES_128_CBC_SHA256}},
		{keys: `ciphers = ["TLS_RSA_WITH_RC4_128_SHA"]`, want: []uint16{tls.TLS_RSA_WITH_RC4_128_SHA}, warning: "broken"},
		{
			keys: `ciphers = ["TLS_RSA_WITH_3DES_EDE_CBC_SHA"]`,
			want: []uint16{tls.TLS_RSA_WITH_3DES_EDE_CBC_SHA}, warning: "broken",
		},
		{keys: `ciphers = ["TLS_DHE_RSA_WITH_AES_128_GCM_SHA256"]`, refusal: "there is no cipher suite"},
		{keys: `ciphers = ["TLS_AES_128_GCM_SHA256"]`, refusal: "cannot be chosen"},
		{keys: "ciphers = ['TLS_RSA_WITH_AES_128_CBC_SHA']\nmin_version = '1.3'", refusal: "min_version rules out"},
	} {
		// With a name of its own, the check gets a copy of the pool's settings.
		text := "[[vip]]\naddress = '192.168.42.42'\n[[frontend]]\nlisten = ':80'\npool = 'web'\n" +
			"[pool.web]\ncheck.server_name = 'own.example'\n[pool.web.tls]\n" + c.keys
		cfg, err := Parse("t.toml", []byte(text), readTestKey)
		if err != nil || c.refusal != "" {
			if c.refusal == "" || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Errorf("%s: got %v, want %q", c.keys, err, c.refusal)
			}
			continue
		}
		p := cfg.Pools[0]
		if !slices.Equal(p.TLS.CipherSuites, c.want) || !slices.Equal(p.Check.TLS.CipherSuites, c.want) {
			t.Errorf("%s: the pool has %x, and its check %x", c.keys, p.TLS.CipherSuites, p.Check.TLS.CipherSuites)
		}
		if (len(cfg.Warnings) > 0) != (c.warning != "") || !strings.Contains(fmt.Sprint(cfg.Warnings), c.warning) {
			t.Errorf("%s: warnings %v, want %q", c.keys, cfg.Warnings, c.warning)
		}
	}
}

func TestAPoolMaySendTheHostAsSNI(t *testing.T) {
	parse := func(keys string) (*Config, error) {
		return Parse("t.toml", []byte("[[vip]]\naddress = '192.168.42.42'\n[[frontend]]\nlisten = ':80'\npool = 'web'\n"+
			"[pool.web]\ncheck.server_name = 'own.example'\n[pool.web.tls]\n"+keys), readTestKey)
	}
	cfg, err := parse("sni_from_host = 'verify'")
	if err != nil {
		t.Fatal(err)
	}
	if p := cfg.Pools[0]; p.TLS.SNIFromHost != "verify" || p.Check.TLS.SNIFromHost != "" {
		t.Errorf("the pool has %q, and its check with a name of its own %q", p.TLS.SNIFromHost, p.Check.TLS.SNIFromHost)
	}
	if _, err := parse("sni_from_host = 'verify'\nverify = false"); !strings.Contains(fmt.Sprint(err), "no certificate is verified") {
		t.Errorf("with verify = false: %v", err)
	}
}
