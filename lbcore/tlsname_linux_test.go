package lbcore_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// signEdited makes a certificate as sign does, with the changes of edit.
func (a *authority) signEdited(name string, edit func(*x509.Certificate)) tls.Certificate {
	c := a.sign(name)
	edit(c.Leaf)
	der, err := x509.CreateCertificate(rand.Reader, c.Leaf, a.cert, c.Leaf.PublicKey, a.key)
	must(a.t, err)
	c.Leaf, err = x509.ParseCertificate(der)
	must(a.t, err)
	c.Certificate = [][]byte{der}
	return c
}

func TestABackendGivenByNameIsVerifiedByItsNameOrItsAddress(t *testing.T) {
	a := newAuthority(t)
	named, other, untrusted := a.sign("app.example"), a.sign("other.example"), newAuthority(t).sign("app.example")
	expired := a.signEdited("app.example", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	addressed := a.signEdited("other.example", func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)} })
	for why, tc := range map[string]struct {
		withSNI, withoutSNI *tls.Certificate // nil: the handshake is refused
		pool                lbcore.BackendTLS
		down                string
	}{
		"the name":                     {withSNI: &named},
		"the address":                  {withSNI: &addressed, withoutSNI: &addressed},
		"the address, and SNI refused": {withoutSNI: &addressed},
		"unverified, and SNI refused":  {withoutSNI: &other, pool: lbcore.BackendTLS{Unverified: true}},
		"another name":                 {withSNI: &other, withoutSNI: &other, down: `not for "app.example"`},
		"another authority":            {withSNI: &untrusted, withoutSNI: &untrusted, down: "unknown authority"},
		"expired":                      {withSNI: &expired, withoutSNI: &expired, down: "expired"},
		"the pool wants another name":  {withSNI: &named, pool: lbcore.BackendTLS{ServerName: "pool.example"}, down: "pool.example"},
	} {
		t.Run(why, func(t *testing.T) {
			backend := tlsBackend(t, "s1", &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
				cert := tc.withSNI
				if h.ServerName == "" {
					cert = tc.withoutSNI
				}
				if cert == nil {
					return nil, errors.New("refused")
				}
				return &tls.Config{Certificates: []tls.Certificate{*cert}}, nil
			}}, hello("served"))
			backend.Host, tc.pool.RootCAs = "app.example", a.pool()
			l := newTestbed(t, nil, backendTLS(&tc.pool))
			must(t, l.Pool("web").Set(one(backend)))
			testenv.Until(t, "it is checked", func() bool { return !l.poolState().Backends[0].CheckedAt.IsZero() })
			if b := l.poolState().Backends[0]; (b.State == lbcore.StateDown) != (tc.down != "") || !strings.Contains(b.Reason, tc.down) {
				t.Fatalf("%s because %q, want %q", b.State, b.Reason, tc.down)
			}
			if tc.down != "" { // requests verify it, too
				backend.Unchecked = true
				l = newTestbed(t, one(backend), backendTLS(&tc.pool))
			}
			conn := l.dial()
			conn.send(get)
			if resp, body := conn.response(t, "GET"); (body == "served") != (tc.down == "") {
				t.Errorf("%s: %q", resp.Status, body)
			}
		})
	}
}

func TestAValidCertificateWinsOverAnExpiredOne(t *testing.T) {
	a := newAuthority(t)
	expired := func(name string) tls.Certificate {
		return a.signEdited(name, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	}
	certs := []tls.Certificate{expired("www.example"), a.sign("www.example"), expired("www.lab.example"), a.sign("*.lab.example")}
	l := newTestbed(t, nil, withTLS(&lbcore.TLSConfig{Certificates: certs}))
	for _, name := range []string{"www.example", "www.lab.example"} {
		if _, err := l.dialTLS(trusting(a, name)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
