package lbcore

import (
	"crypto/tls"
	"crypto/x509"
	"slices"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// newCertificateFilter finds the client's certificate for conditions, headers and the log. It refuses a request for one
// of TLSConfig.ClientCertHosts on a connection that was made for another name; the client may repeat it on a new one
// (RFC 9110, 15.5.20).
func newCertificateFilter(v *frontendView) filter {
	s := v.tls
	if s == nil || s.clientCAs == nil || s.hosts == nil && !v.usesCertificate() {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		if s.hosts != nil && !s.hosts.Contains(x.req.Host, &x.w.routing) {
			return proceed // without the certificate, so that it does not matter which connection a browser has chosen
		}
		p := x.c.tlsPeer()
		if x.certificate = p.certificateUnder(s); x.certificate != nil || s.hosts == nil {
			return proceed
		}
		if p.asked && v.cfg.TLS.ClientCerts == ClientCertsOptional {
			return proceed
		}
		if p.outdated = s.asks(p.serverName); p.outdated && x.c.via.stream != nil {
			x.c.via.stream.h.goAway() // at once, or the client would repeat the request here
		}
		return x.reject(421, "misdirected")
	})
}

// usesCertificate reports whether anything shows a client's certificate, or depends on it.
func (v *frontendView) usesCertificate() bool {
	logged := v.cfg.AccessLog.Format == LogJSON
	if v.logLine != nil {
		logged = v.logLine.certificate
	}
	return logged || v.table.where((*route.Filter).UsesCertificate) != 0 ||
		slices.ContainsFunc(v.cfg.Rules, func(r route.Rule) bool { return r.ReadsCertificate() })
}

// tlsPeer is what a handshake has shown of a client. All requests of the connection share it.
type tlsPeer struct {
	serverName string
	asked      bool                // for a certificate
	outdated   bool                // since a reload, its own server name needs another handshake
	chain      []*x509.Certificate // empty: it has shown none

	checkedBy   *x509.CertPool     // the authorities for which certificate holds
	certificate *route.Certificate // nil: they have not signed it
}

// connection returns the client that has the socket: c itself, unless c is a stream.
func (c *client) connection() *client {
	if s := c.via.stream; s != nil {
		return s.h.c
	}
	return c
}

// tlsPeer returns the peer of c's connection. It is empty if there was no handshake.
func (c *client) tlsPeer() *tlsPeer {
	via := c.connection().via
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
	if !state.HandshakeComplete || via.server == nil {
		return new(tlsPeer)
	}
	p := &tlsPeer{serverName: state.ServerName, asked: via.server.asks(state.ServerName), chain: state.PeerCertificates}
	if len(state.VerifiedChains) > 0 {
		p.checkedBy, p.certificate = via.server.clientCAs, route.NewCertificate(p.chain[0])
	}
	via.peer = p
	return p
}

// certificateUnder returns the client's certificate, if the server accepts it. A connection may outlive the
// authorities of its handshake, so the chain is verified again after a reload.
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

// peerOutdated reports whether the connection can no longer serve the name that it was made for.
func (c *client) peerOutdated() bool {
	p := c.connection().via.peer
	return p != nil && p.outdated
}
