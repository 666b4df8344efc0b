package lbcore

import (
	"crypto/tls"
	"crypto/x509"
	"slices"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// newCertificateFilter finds the client's certificate for conditions, headers and the log. If a request is for a host
// in TLSConfig.ClientCertHosts, but its connection was made for another name and so has no certificate, the filter
// responds with 421. The client may then repeat the request on a new connection (RFC 9110, 15.5.20).
func newCertificateFilter(v *frontendView) filter {
	s := v.tls
	if s == nil || s.clientCAs == nil || s.hosts == nil && !v.usesCertificate() {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		if s.hosts != nil && !s.hosts.Contains(x.req.Host, &x.w.routing) {
			// The host needs no certificate. Ignore the connection's certificate, so that it does not matter which
			// connection a browser has chosen.
			return proceed
		}
		p := x.c.tlsPeer()
		if x.certificate = p.certificateUnder(s); x.certificate != nil || s.hosts == nil {
			return proceed
		}
		if p.asked && v.cfg.TLS.ClientCerts == ClientCertsOptional {
			return proceed
		}
		if p.outdated = s.asks(p.serverName); p.outdated && x.c.via.stream != nil {
			x.c.via.stream.h.goAway() // send GOAWAY now, or the client would retry on this same connection
		}
		return x.reject(421, "misdirected")
	})
}

// usesCertificate reports whether the access log, a filter or a rule uses the client's certificate.
func (v *frontendView) usesCertificate() bool {
	logged := v.cfg.AccessLog.Format == LogJSON
	if v.logLine != nil {
		logged = v.logLine.certificate
	}
	return logged || v.table.has(usesCertificate) ||
		slices.ContainsFunc(v.cfg.Rules, func(r route.Rule) bool { return r.ReadsCertificate() })
}

// tlsPeer is what the TLS handshake has revealed about a client. All requests of the connection share it.
type tlsPeer struct {
	serverName string
	asked      bool                // the handshake has asked the client for a certificate
	outdated   bool                // since a reload, serverName needs a certificate that the connection lacks
	chain      []*x509.Certificate // the client's certificates; empty if it has sent none

	checkedBy   *x509.CertPool     // the authorities against which chain was last verified
	certificate *route.Certificate // the client's certificate; nil unless that verification has succeeded
}

// tlsPeer returns what the TLS handshake of c's connection has revealed. Without a completed handshake, the result is
// empty.
func (c *client) tlsPeer() *tlsPeer {
	via := c.conn().via
	if via.peer != nil {
		return via.peer
	}
	var state tls.ConnectionState
	switch {
	case via.h3 != nil:
		state = tls.ConnectionState{HandshakeComplete: true, ServerName: via.h3.ServerName, PeerCertificates: via.h3.Certificates}
	case via.tls != nil && via.tls.handshake == nil && via.tls.conn != nil:
		state = via.tls.conn.ConnectionState()
	}
	if !state.HandshakeComplete {
		return new(tlsPeer)
	}
	p := &tlsPeer{serverName: state.ServerName, asked: via.askedBy != nil, chain: state.PeerCertificates}
	if len(state.VerifiedChains) > 0 {
		p.checkedBy, p.certificate = via.askedBy, route.NewCertificate(p.chain[0])
	}
	via.peer = p
	return p
}

// certificateUnder returns the client's certificate if s accepts it, and otherwise nil. A reload may replace the
// certificate authorities while the connection is open, and the chain is then verified again.
func (p *tlsPeer) certificateUnder(s *tlsServer) *route.Certificate {
	authorities := s.clientCAs
	if p.checkedBy == authorities || len(p.chain) == 0 {
		return p.certificate
	}
	opts := x509.VerifyOptions{Roots: authorities, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, c := range p.chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	p.checkedBy, p.certificate = authorities, nil
	if chains, err := p.chain[0].Verify(opts); err == nil && s.checkChains(chains) == nil {
		p.certificate = route.NewCertificate(p.chain[0])
	}
	return p.certificate
}

// peerOutdated reports whether, since a reload, the connection's server name needs a client certificate that the
// connection lacks.
func (c *client) peerOutdated() bool {
	p := c.conn().via.peer
	return p != nil && p.outdated
}
