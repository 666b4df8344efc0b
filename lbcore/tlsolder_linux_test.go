package lbcore_test

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// showing returns the configuration of a server with that certificate.
func showing(c *certtest.Cert) *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{c.Raw}, PrivateKey: c.Key}}}
}

// appOf returns the settings of a pool whose backends need a certificate of ca for app.example.
func appOf(ca *x509.Certificate) *lbcore.BackendTLS {
	c := &lbcore.BackendTLS{RootCAs: x509.NewCertPool(), ServerName: "app.example"}
	c.RootCAs.AddCert(ca)
	return c
}

// mustReach fails unless the backend passes its check, and answers a request and the question of a sign-in before it.
func mustReach(t *testing.T, b lbcore.BackendConfig, c *lbcore.BackendTLS, options ...testbedOption) {
	t.Helper()
	l := newTestbed(t, one(b), append(options, backendTLS(c))...)
	conn := l.dial()
	conn.send(get)
	if resp, body := conn.response(t, "GET"); body != "old" {
		t.Errorf("%s: %s", resp.Status, l.poolState().Backends[0].LastError)
	}
}

var signInFirst = filtering(route.Filter{ForwardAuth: &route.ForwardAuth{Pool: "web", Path: "/", Timeout: time.Minute}})

func TestACertificateMayHaveANegativeSerialNumber(t *testing.T) {
	ca := certtest.Issue(nil, "CA", certtest.CA, certtest.Serial(-1))
	b := tlsBackend(t, "s1", showing(certtest.Issue(ca, "app.example", certtest.Serial(-2))), hello("old"))
	mustReach(t, b, appOf(ca.Certificate), signInFirst)
	mustReach(t, b, &lbcore.BackendTLS{Unverified: true}, signInFirst)
}
