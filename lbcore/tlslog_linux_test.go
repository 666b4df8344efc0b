package lbcore_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestAFailedHandshakeHasTheSameReasonOverTCPAndQUIC(t *testing.T) {
	overEachVersion(t, func(t *testing.T, version int) {
		b := newCertificateBed(t, lbcore.ClientCertsRequired)
		b.visitor(version, "www", tls.Certificate{}, nil).expect(t, "200 ", "www", "/")
		b.visitor(version, "admin", newAuthority(t).sign("ann"), nil).expect(t, "failed", "admin", "/")
		b.visitor(version, "other", tls.Certificate{}, nil).expect(t, "failed", "other", "/")
		testenv.Until(t, "both failures are counted", func() bool {
			f := b.counters().TLS.Failed
			return f.Certificate > 0 && f.Refused > 0
		})
	})
}

func TestARevocationReachesOpenConnectionsAndSessions(t *testing.T) {
	overEachVersion(t, func(t *testing.T, version int) {
		b, sessions := newCertificateBed(t, lbcore.ClientCertsRequired), new(oneSession)
		ann := b.authority.sign("ann")
		open := b.visitor(version, "admin", ann, sessions)
		open.expect(t, isAnn, "admin", "/")
		b.reloadTLS(func(c *lbcore.TLSConfig) {
			c.ClientCAsID, c.CheckClient = "with a list", func([]*x509.Certificate) error { return errors.New("revoked") }
		})
		open.expect(t, "421", "admin", "/")
		b.visitor(version, "admin", ann, sessions).expect(t, "failed", "admin", "/")
	})
}

// A revocation list expires without a reload.
func TestCheckClientDecidesAnewForAResumedSession(t *testing.T) {
	overEachVersion(t, func(t *testing.T, version int) {
		b, sessions := newCertificateBed(t, lbcore.ClientCertsRequired), new(oneSession)
		var expired atomic.Bool
		b.reloadTLS(func(c *lbcore.TLSConfig) {
			c.ClientCAsID, c.CheckClient = "with a list", func([]*x509.Certificate) error {
				if expired.Load() {
					return errors.New("the list has expired")
				}
				return nil
			}
		})
		ann := b.authority.sign("ann")
		for range 2 {
			b.visitor(version, "admin", ann, sessions).expect(t, isAnn, "admin", "/")
		}
		testenv.Until(t, "a session is resumed", func() bool { return b.counters().TLS.Resumed > 0 })
		expired.Store(true)
		b.visitor(version, "admin", ann, sessions).expect(t, "failed", "admin", "/")
	})
}
