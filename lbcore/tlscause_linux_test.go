package lbcore_test

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
)

func TestAFailedHandshakeIsExplained(t *testing.T) {
	ca := certtest.Issue(nil, "CA", certtest.CA)
	with := func(options ...certtest.Option) lbcore.BackendConfig {
		return tlsBackend(t, "s1", showing(certtest.Issue(ca, "app.example", options...)), hello("old"))
	}
	upTo := func(version uint16, suites ...uint16) lbcore.BackendConfig {
		c := showing(certtest.Issue(ca, "app.example"))
		c.MinVersion, c.MaxVersion, c.CipherSuites = tls.VersionTLS10, version, suites
		return tlsBackend(t, "s1", c, hello("old"))
	}
	answering := func(answer string) lbcore.BackendConfig {
		return rawBackend(t, "s1", func(_ int, c *rawConn) {
			var header [5]byte
			_, _ = io.ReadFull(c.r, header[:])
			_, _ = c.r.Discard(int(header[3])<<8 | int(header[4])) // unread bytes would cause a reset
			c.send(answer)
		})
	}
	// A server that does not know the extension for versions answers with its own highest one.
	helloOfTLS10 := "\x16\x03\x01\x00\x2a\x02\x00\x00\x26\x03\x01" + strings.Repeat("r", 32) + "\x00\xc0\x09\x00"
	stranger := certtest.Issue(certtest.Issue(nil, "Other", certtest.CA), "app.example")
	sha1 := func(c *certtest.Cert) { c.SignatureAlgorithm = x509.ECDSAWithSHA1 }
	for name, c := range map[string]struct {
		backend lbcore.BackendConfig
		want    string
		cause   check.Cause
	}{
		"plain HTTP":       {answering("HTTP/1.1 400 Bad Request\r\n\r\n"), "it speaks plain HTTP, not TLS", ""},
		"another protocol": {answering("220 mail.example ESMTP\r\n"), "it does not speak TLS", ""},
		"no answer":        {answering(""), "it closed the connection during the handshake", ""},
		"an old hello":     {answering(helloOfTLS10), "it needs TLS 1.2 at least", ""},
		"an old version":   {upTo(tls.VersionTLS11), "it needs TLS 1.2 at least", ""},
		"an old cipher":    {upTo(tls.VersionTLS12, tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256), "see ciphers", ""},
		"a stranger":       {tlsBackend(t, "s1", showing(stranger), hello("old")), `unknown authority, "CN=Other"`, ""},
		"SHA-1":            {with(sha1), "is signed with ECDSA-SHA1", ""},
		"another name":     {with(certtest.Hosts("a", "b")), `is for "a, b", not for "app.example"`, ""},
		"only a CN": {
			with(certtest.Hosts()), `has the name "app.example" only in the CN, which does not count; ` +
				"give it one with a subjectAltName, or set verify_name = false beside ca_file", "",
		},
		"expired": {with(certtest.Valid(-2*certtest.Day, -certtest.Day)), "expired on", check.CauseCertificateDates},
		"early":   {with(certtest.Valid(certtest.Day, 2*certtest.Day)), "not valid before", check.CauseCertificateDates},
	} {
		t.Run(name, func(t *testing.T) {
			pool := backendTLS(appOf(ca.Certificate))
			l := newTestbed(t, nil, pool)
			must(t, l.Pool("web").Set(one(c.backend)))
			testenv.Until(t, "it is checked", func() bool { return !l.poolState().Backends[0].CheckedAt.IsZero() })
			b := l.poolState().Backends[0]
			if !strings.Contains(b.Reason, c.want) || strings.HasSuffix(b.Reason, "…") {
				t.Errorf("the check says %q, want %q", b.Reason, c.want)
			}
			if want := (check.Failure{Stage: check.StageHandshake, Cause: c.cause}); b.Failure != want {
				t.Errorf("the failure is %+v, want %+v", b.Failure, want)
			}
			unchecked := func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
				p.Check.Checker = alwaysHealthy{}
			}
			for what, options := range map[string][]testbedOption{"request": nil, "sign-in": {signInFirst}} {
				l := newTestbed(t, one(c.backend), append(options, pool, unchecked)...)
				conn := l.dial()
				conn.send(get)
				conn.response(t, "GET")
				if got := l.poolState().Backends[0].LastError; !strings.Contains(got, c.want) {
					t.Errorf("the %s says %q, want %q", what, got, c.want)
				}
			}
		})
	}
}

func TestACertificateWithOnlyACNIsAcceptedWithAnyName(t *testing.T) {
	ca := certtest.Issue(nil, "CA", certtest.CA)
	c := appOf(ca.Certificate)
	c.AnyName = true
	mustReach(t, tlsBackend(t, "s1", showing(certtest.Issue(ca, "app.example", certtest.Hosts())), hello("old")), c)
}
