package lbcore_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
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
	l := newTestbed(t, nil, append(options, backendTLS(c))...)
	must(t, l.Pool("web").Set(one(b)))
	testenv.Until(t, "it is checked", func() bool { return !l.poolState().Backends[0].CheckedAt.IsZero() })
	if got := l.poolState().Backends[0]; got.State != lbcore.StateUp {
		t.Fatalf("it is %s: %s", got.State, got.Reason)
	}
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

func TestAPoolOffersOlderCiphersOnlyIfItNamesThem(t *testing.T) {
	a := newAuthority(t)
	certificates := []tls.Certificate{a.signRSA("app.example")}
	for _, id := range []uint16{tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256} {
		t.Run(tls.CipherSuiteName(id), func(t *testing.T) {
			server := &tls.Config{Certificates: certificates, MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{id}}
			b := tlsBackend(t, "s1", server, hello("old"))
			l := newTestbed(t, nil, backendTLS(appOf(a.cert)))
			must(t, l.Pool("web").Set(one(b)))
			testenv.Until(t, "it is checked", func() bool { return !l.poolState().Backends[0].CheckedAt.IsZero() })
			if got := l.poolState().Backends[0]; got.State != lbcore.StateDown || !strings.Contains(got.Reason, "handshake") {
				t.Errorf("by default it is %s: %s", got.State, got.Reason)
			}
			named := appOf(a.cert)
			named.CipherSuites = []uint16{id}
			mustReach(t, b, named, signInFirst)
		})
	}
}

func TestAPoolWithHTTP2OffersOnlyItsCiphers(t *testing.T) {
	const suite = tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 // neither side's first choice
	ca := certtest.Issue(nil, "CA", certtest.CA)
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 2 || r.TLS.CipherSuite != suite {
			t.Errorf("%s with %s", r.Proto, tls.CipherSuiteName(r.TLS.CipherSuite))
		}
		hello("old")(w, r)
	}))
	s.EnableHTTP2, s.TLS, s.Config.ErrorLog = true, showing(certtest.Issue(ca, "app.example")), quietLog
	s.TLS.MaxVersion = tls.VersionTLS12
	s.StartTLS()
	t.Cleanup(s.Close)
	c := appOf(ca.Certificate)
	c.CipherSuites = []uint16{suite}
	http2 := func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Protocol = lbcore.ProtocolHTTP2
	}
	mustReach(t, backendAt("s1", s.Listener.Addr()), c, http2)
}
