package haproxy

import (
	"crypto/tls"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestACipherListChoosesWhatOpenSSLChooses(t *testing.T) {
	if _, err := exec.LookPath("openssl"); err != nil {
		testenv.Missing(t, "openssl is not installed")
	}
	for _, list := range []string{
		"HIGH:!aNULL:!MD5", "DEFAULT:!SHA1", "ALL:-AES:AES256+ECDSA", "ALL:!AES:AES256", "EECDH+AESGCM,EDH+AESGCM", "RSA+AES:ECDHE+aRSA+CHACHA20",
		"ECDH+AESGCM:ECDH+CHACHA20:ECDH+AES256:!SHA1:!AESCCM", "kEECDH+AES128:+SHA:@STRENGTH", "TLSv1.2:!aECDSA", "ECDHE:!SHA256:!SHA384:!CBC",
		"ECDHE-RSA-AES128-SHA256:ECDHE-ECDSA-AES256-SHA", "AES128-GCM-SHA256:DHE-RSA-AES128-GCM-SHA256",
		"DEFAULT@SECLEVEL=1", "HIGH:!kRSA", "HIGH:!RSA", "HIGH:!aRSA", "ALL:!SHA256", "ALL:!SSLv3", "ALL:!TLSv1", "kRSA+SHA1",
		"HIGH:!aNULL!kRSA", "HIGH;!kRSA", "HIGH!SHA1", "FIPS", "kEECDH+FIPS:RSA+AES", "DEFAULT@SECLEVEL=3", "@SECLEVEL=4:ALL",
	} {
		out, err := exec.Command("openssl", "ciphers", "-s", "-tls1_2", list).Output()
		if err != nil {
			t.Fatal(list, err)
		}
		chosen, _ := suitesOf(list, poolSuites())
		for _, s := range poolSuites() {
			name := logformat.CipherName(s.ID)
			got := slices.ContainsFunc(chosen, func(o *tls.CipherSuite) bool { return o.ID == s.ID })
			if want := slices.Contains(strings.Split(strings.TrimSpace(string(out)), ":"), name); got != want || name == "" {
				t.Errorf("%s: %s is chosen: %v, want %v", list, s.Name, got, want)
			}
		}
	}
}

func TestAServersListKeepsItsForwardSecrecyOrSaysSo(t *testing.T) {
	for list, want := range map[string]struct {
		suites int
		note   string
	}{
		"ECDHE-RSA-AES256-SHA384:AES256-SHA":                    {11, "also offers default ones"},
		"ECDHE+aRSA+AESGCM:ECDHE+aECDSA+SHA384":                 {7, "also offers default ones"},
		"ECDHE-ECDSA-AES256-SHA384:ECDHE-RSA-AES256-GCM-SHA384": {6, "also offers default ones"},
		"ECDHE+ECDSA+AESGCM:!SHA1:!aRSA":                        {2, "their order;"},
		"ECDHE-RSA-AES128-SHA256:AES128-SHA":                    {2, "prefers RSA key exchange"},
		"AES256-SHA":                                            {1, "pool.tls.ciphers"},
	} {
		if suites, v := serverSuites(list); len(suites) != want.suites || !strings.Contains(v.note, want.note) {
			t.Errorf("%s: got %d suites and %q, want %d and %q", list, len(suites), v.note, want.suites, want.note)
		}
	}
}
