package lbcore

import (
	"crypto/tls"
	"crypto/x509"
	"time"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// This file asks only the clients of some hosts for a certificate: see TLSConfig.ClientCertHosts.

func (c *TLSConfig) checkHosts(bad func(string, ...any)) {
	if _, err := route.NewHosts(c.ClientCertHosts); err != nil {
		bad("hosts with client certificates: %v", err)
	}
	if len(c.ClientCertHosts) > 0 && c.ClientCerts != ClientCertsOptional && c.ClientCerts != ClientCertsRequired {
		bad("hosts with client certificates are given, but clients are not asked for one")
	}
}

// newTLSServerByHost returns a server that asks for no client certificate. Its field asking is a second server, which
// does ask. The two have different ticket keys, so a session that began at one cannot be resumed at the other.
func newTLSServerByHost(frontend string, c TLSConfig, protocols []string) *tlsServer {
	hosts, _ := route.NewHosts(c.ClientCertHosts) // checkHosts has ruled out an error
	c.ClientCertHosts = nil
	asking := newTLSServer(frontend, &c, protocols)
	c.ClientCerts, c.ClientCAs, c.ClientCAsID = "", nil, ""
	s := newTLSServer(frontend, &c, protocols)
	s.hosts, s.asking, s.clientCAs = hosts, asking, asking.clientCAs
	s.clientCAsID, s.checkClient = asking.clientCAsID, asking.checkClient
	return s
}

// asks reports whether a client that sends this server name is asked for a certificate.
func (s *tlsServer) asks(serverName string) bool {
	return s.clientCAs != nil && (s.hosts == nil || s.hosts.Contains([]byte(serverName), new(route.Scratch)))
}

// authoritiesFor returns the authorities whose certificate a client with this server name is asked for, or nil.
func (s *tlsServer) authoritiesFor(serverName string) *x509.CertPool {
	if !s.asks(serverName) {
		return nil
	}
	return s.clientCAs
}

// configFor returns the configuration for a handshake that begins with hello.
func (s *tlsServer) configFor(hello *tls.ClientHelloInfo) *tls.Config {
	if s.hosts != nil && s.asks(hello.ServerName) {
		s = s.asking
	}
	return s.config(time.Now())
}

// chooseByHello makes the configuration of each handshake depend on its ClientHello. That is needed only for ACME
// proofs and for TLSConfig.ClientCertHosts. proofs may be nil.
func (s *tlsServer) chooseByHello(proofs *Proofs) {
	if proofs == nil && s.hosts == nil {
		return
	}
	s.cfg.GetConfigForClient = weakly(s, func(s *tlsServer, hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if proofs != nil {
			if cfg, err := proofs.config(hello); cfg != nil || s.hosts == nil {
				return cfg, err
			}
		}
		return s.configFor(hello), nil
	})
}
