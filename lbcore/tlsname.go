package lbcore

import (
	"context"
	"crypto/tls"
	"crypto/x509"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// usesHost reports whether b's certificate is accepted if it is for b's host name, as well as if it is for b's address.
func (t *tlsClient) usesHost(b *Backend) bool {
	return t != nil && b.host != "" && b.socket == "" && t.cfg.ServerName == "" && !t.cfg.InsecureSkipVerify
}

// forHost returns a configuration that accepts a certificate for b's host name or for its address. crypto/tls knows
// only one name, so its verification is replaced.
func (t *tlsClient) forHost(b *Backend, withoutSNI bool) *tls.Config {
	cfg, address := t.cfg.Clone(), b.addr.Addr().String()
	if cfg.ServerName = b.host; withoutSNI {
		cfg.ServerName = address // crypto/tls sends no SNI for an IP address
	}
	cfg.ClientSessionCache = sessionsAt{cfg.ClientSessionCache, address}
	cfg.InsecureSkipVerify = true
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		name := b.host
		if s.PeerCertificates[0].VerifyHostname(address) == nil {
			name = address
		}
		return verifyBackend(s.PeerCertificates, t.cfg.RootCAs, name)
	}
	return cfg
}

// verifyBackend verifies a server's chain, and also its name unless name is empty. The chain is never empty, since
// crypto/tls refuses that earlier.
func verifyBackend(chain []*x509.Certificate, roots *x509.CertPool, name string) error {
	opts := x509.VerifyOptions{DNSName: name, Roots: roots, Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(opts); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return nil
}

// check runs a health check of b over TLS, or without TLS if t is nil. A server that knows only its own address may
// refuse a client that sends a host name (SNI). So a check that gets no good certificate is repeated with the opposite
// choice about SNI, and all later connections to b use the choice that has worked.
func (t *tlsClient) check(ctx context.Context, asker *check.Asker, b *Backend) error {
	if !t.usesHost(b) {
		return asker.Ask(ctx, b.addr, t.base())
	}
	ask := func(withoutSNI bool) (verified bool, err error) {
		cfg := t.forHost(b, withoutSNI)
		verify := cfg.VerifyConnection
		cfg.VerifyConnection = func(s tls.ConnectionState) error {
			err := verify(s)
			verified = err == nil
			return err
		}
		err = asker.Ask(ctx, b.addr, cfg)
		return verified, err
	}
	withoutSNI := b.withoutSNI.Load()
	verified, err := ask(withoutSNI)
	if verified || ctx.Err() != nil {
		return err
	}
	if verified, second := ask(!withoutSNI); verified {
		b.withoutSNI.Store(!withoutSNI)
		return second
	}
	return err
}

// sessionsAt keeps the sessions of one address apart from those of other addresses with the same host name.
type sessionsAt struct {
	cache   tls.ClientSessionCache
	address string
}

// Get implements tls.ClientSessionCache.
func (s sessionsAt) Get(name string) (*tls.ClientSessionState, bool) {
	return s.cache.Get(name + " " + s.address)
}

// Put implements tls.ClientSessionCache.
func (s sessionsAt) Put(name string, session *tls.ClientSessionState) {
	s.cache.Put(name+" "+s.address, session)
}
