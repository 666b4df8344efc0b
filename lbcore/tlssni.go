package lbcore

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
)

// SNIFromHost says whether a backend is asked for the host of each request, by TLS's server name (SNI).
type SNIFromHost string

// With either value, the backend's certificate must pass the same verification as without. A client chooses its host
// freely, so the host never takes the place of a name that the pool demands.
const (
	SNISend   SNIFromHost = "send"   // the host is sent, unless it is an IP address
	SNIVerify SNIFromHost = "verify" // as SNISend, and the certificate must also be for the host
)

// maxServerName is the length of the longest name in DNS.
const maxServerName = 253

// serverNameOf returns the name in the value of a Host header, without its port, in one spelling. A value that cannot be
// a name becomes the unspecified address, which is not sent, and which no certificate is for.
func serverNameOf(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimRight(strings.Trim(host, "[]"), ".")
	if host == "" || len(host) > maxServerName {
		return "0.0.0.0"
	}
	return strings.ToLower(host)
}

// sendsHost reports whether connections are made for the host of a request. t may be nil.
func (t *tlsClient) sendsHost() bool { return t != nil && t.sniFromHost != "" }

// configForName is config for a connection that serves only the requests for this name. "" stands for any request.
func (t *tlsClient) configForName(b *Backend, raw bool, name string) *tls.Config {
	if name == "" {
		return t.config(b, raw)
	}
	return t.askingFor(b, name, t.sniFromHost == SNIVerify)
}

// forCheck returns the client for a check of b that sends this Host header, which may be empty. t may be nil.
func (t *tlsClient) forCheck(b *Backend, host string) *tlsClient {
	if host == "" || !t.sendsHost() {
		return t
	}
	return &tlsClient{cfg: t.askingFor(b, serverNameOf(host), false)}
}

// askingFor returns a configuration that sends name, and verifies b as the pool always does. demand says that the
// certificate must also be for name. crypto/tls verifies only the name that it sends, so its verification is replaced.
func (t *tlsClient) askingFor(b *Backend, name string, demand bool) *tls.Config {
	usual := t.config(b, false)
	cfg := usual.Clone()
	cfg.ServerName, cfg.InsecureSkipVerify = name, true
	cfg.ClientSessionCache = sessionsAt{t.cfg.ClientSessionCache, b.id}
	cfg.VerifyConnection = func(s tls.ConnectionState) (err error) {
		switch {
		case usual.VerifyConnection != nil:
			err = usual.VerifyConnection(s)
		case !usual.InsecureSkipVerify:
			err = verifyBackend(s.PeerCertificates, usual.RootCAs, usual.ServerName)
		}
		if leaf := s.PeerCertificates[0]; err == nil && demand && leaf.VerifyHostname(name) != nil {
			return fmt.Errorf("its certificate is for %.80q, not for that host", strings.Join(leaf.DNSNames, ", "))
		}
		return err
	}
	return cfg
}

// hostError is the error of a handshake for the host of a request. It does not count against the backend, or else any
// client could take a backend down by asking for a host that the backend does not have.
type hostError struct{ err error }

func (e hostError) Error() string { return "with the request's host as SNI, " + e.err.Error() }
func (e hostError) Unwrap() error { return e.err }

func isHostError(err error) bool {
	_, is := errors.AsType[hostError](err)
	return is
}
