package acme

import (
	"crypto/x509"
	"errors"
	"strings"
	"testing"

	"github.com/mholt/acmez/v3/acme"
)

func TestTheAuthorityIsKnownInAnEmptyContainerToo(t *testing.T) {
	empty := x509.NewCertPool()
	for why, system := range map[string]func() *x509.CertPool{
		"none are found":      func() *x509.CertPool { return empty },
		"they cannot be read": func() *x509.CertPool { return nil },
	} {
		if pool, err := rootsFor(nil, system); err != nil || pool == nil || pool.Equal(empty) {
			t.Errorf("%s: %v", why, err)
		}
	}
	if _, err := rootsFor([]byte("x"), nil); err == nil {
		t.Error("a file without a certificate is taken")
	}
}

func TestWhatAnAuthoritySaysIsShort(t *testing.T) {
	for _, c := range []struct {
		err  error
		want string
	}{
		{acme.Problem{Type: "urn:ietf:params:acme:error:dns", Detail: "no such\x1b[31m name", Subproblems: []acme.Subproblem{{Detail: "nor that"}}}, "dns: no such [31m name; nor that"},
		{errors.New(strings.Repeat("ä", 1000)), strings.Repeat("ä", 250)},
	} {
		if got := shorten(c.err); got != c.want {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
}
