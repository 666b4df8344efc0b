package lbcore

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"weak"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// MaxCertificates bounds the certificates of one frontend.
const MaxCertificates = 1000

// ClientCerts says whether clients must show a certificate.
type ClientCerts string

// These values say whether clients are asked for a certificate, and whether they may connect without one. A bad
// certificate is never accepted.
const (
	ClientCertsNone     ClientCerts = "none" // not asked for (the default)
	ClientCertsOptional ClientCerts = "optional"
	ClientCertsRequired ClientCerts = "required"
)

// TLSConfig is for TLS between a frontend and its clients.
type TLSConfig struct {
	// Certificates with their keys, 1 to MaxCertificates. A client gets the one for the name that it asks for.
	// An exact name goes before a wildcard, which stands for one label. If none fits, the client gets the first
	// certificate. If there are several for one name, for example with different kinds of keys, the client gets
	// the first one that it can use. A certificate that is not valid now is used only if no valid one fits.
	Certificates []tls.Certificate
	// StrictSNI refuses a client that asks for a name for which there is no certificate, or for no name.
	StrictSNI bool
	// MinVersion is tls.VersionTLS12 (the default) or tls.VersionTLS13.
	MinVersion uint16
	// CipherSuites are the IDs of the allowed TLS 1.2 cipher suites, which must be in tls.CipherSuites. nil means the
	// defaults of crypto/tls, which all have forward secrecy. The suites of TLS 1.3 cannot be chosen.
	CipherSuites []uint16
	// ClientCerts says whether clients must show a certificate, and ClientCAs are the authorities that sign these
	// certificates. ClientCAsID identifies the authorities: a session that began under another ID is not resumed.
	ClientCerts ClientCerts
	ClientCAs   *x509.CertPool
	ClientCAsID string
	// CheckClient, if it is set, is called with a client's verified certificate chain. It returns an error to refuse
	// the chain, for example a revoked one. It is called at each handshake, also a resumed one, and must not block.
	// Change ClientCAsID to have the clients of open connections checked again.
	CheckClient func(chain []*x509.Certificate) error `json:"-"`
	// ClientCertHosts restricts ClientCerts to these hosts, which are written as in route.Rule.Hosts; empty:
	// ClientCerts holds for all hosts. Only clients that send one of these hosts as their server name are asked for a
	// certificate. A request for such a host on any other connection gets a 421. The field is for ModeHTTP.
	ClientCertHosts []string
	// ALPN are the protocols that a frontend of ModeTCP offers, the preferred first. A client that offers only others is
	// refused. Empty: no protocol is agreed.
	ALPN []string
	// TicketSecrets are the secrets from which the keys of session tickets for TLS 1.3 are made. The first secret
	// encrypts new tickets, and all secrets can decrypt tickets. Tickets of TLS 1.2 have random keys, which only this
	// Proxy knows. nil: sessions are not resumed.
	TicketSecrets [][]byte
}

func (c *TLSConfig) check(bad func(string, ...any)) {
	if n := len(c.Certificates); n < 1 || n > MaxCertificates {
		bad("%d certificates: want 1 to %d", n, MaxCertificates)
	}
	for i := range c.Certificates {
		if c.Certificates[i].Leaf == nil || c.Certificates[i].PrivateKey == nil {
			bad("certificate %d is not parsed, or has no key", i)
		}
	}
	if v := c.MinVersion; v != 0 && v != tls.VersionTLS12 && v != tls.VersionTLS13 {
		bad("minimum version %s: want TLS 1.2 or TLS 1.3", tls.VersionName(v))
	}
	for _, id := range c.CipherSuites {
		if !safeSuite(id) {
			bad("cipher suite %s is not one of the safe ones of TLS 1.2", tls.CipherSuiteName(id))
		}
	}
	switch c.ClientCerts {
	case "", ClientCertsNone:
	case ClientCertsOptional, ClientCertsRequired:
		if c.ClientCAs == nil {
			bad("client certificates are %s, but no certificate authority is given", c.ClientCerts)
		}
	default:
		bad("client certificates %q: want %q, %q or %q", c.ClientCerts, ClientCertsNone, ClientCertsOptional, ClientCertsRequired)
	}
	c.checkHosts(bad)
	for _, name := range c.ALPN {
		if name == "" || len(name) > 255 || name == alpnACME {
			bad("ALPN %q: want 1 to 255 bytes, and not %q", name, alpnACME)
		}
	}
	for _, s := range c.TicketSecrets {
		if len(s) < 16 {
			bad("a ticket secret of %d bytes: want 16 or more", len(s))
		}
	}
}

func safeSuite(id uint16) bool {
	for _, s := range tls.CipherSuites() {
		if s.ID == id && s.SupportedVersions[0] < tls.VersionTLS13 {
			return true
		}
	}
	return false
}

// tlsServer has what the handshakes of one frontend need. A handshake keeps the tlsServer that it began with, so a new
// tlsServer after a reload applies only to later handshakes.
//
// crypto/tls keeps cfg for as long as a connection lasts. So the functions in cfg point to the tlsServer only weakly,
// and whoever begins a handshake must keep the tlsServer alive until that is over.
type tlsServer struct {
	cfg         *tls.Config
	names       *certificates
	requiredCAs *x509.CertPool // the authorities for client certificates if a certificate is required; else nil
	clientCAs   *x509.CertPool // the authorities for client certificates, required or optional; nil: no client is asked
	clientCAsID string
	checkClient func([]*x509.Certificate) error // may be nil

	hosts  *route.Hosts // TLSConfig.ClientCertHosts; nil: all
	asking *tlsServer   // handles the handshakes for the names in hosts, and asks for a certificate

	secrets [][]byte
	scope   string
	tickets *ticketSealer
	mu      sync.Mutex   // held while the keys change
	period  atomic.Int64 // the ticketPeriod of the ticket keys in cfg; 0: there are no keys yet
}

func newTLSServer(frontend string, c *TLSConfig, protocols []string) *tlsServer {
	if len(c.ClientCertHosts) > 0 {
		return newTLSServerByHost(frontend, *c, protocols)
	}
	names := namedCertificates(c.Certificates)
	if c.StrictSNI {
		names.fallback = nil
	}
	s := &tlsServer{
		names:       names,
		secrets:     c.TicketSecrets,
		clientCAsID: c.ClientCAsID,
		scope:       ticketScope(frontend, c),
		cfg: &tls.Config{
			MinVersion:             max(c.MinVersion, tls.VersionTLS12),
			CipherSuites:           c.CipherSuites,
			ClientCAs:              c.ClientCAs,
			NextProtos:             protocols,
			SessionTicketsDisabled: len(c.TicketSecrets) == 0,
		},
	}
	s.tickets = &ticketSealer{derivedKeys: s.cfg, randomKeys: new(tls.Config)}
	s.cfg.WrapSession, s.cfg.UnwrapSession = s.tickets.seal, s.tickets.open
	s.cfg.GetCertificate = weakly(s, (*tlsServer).certificateFor)
	authorities := c.ClientCAs
	if authorities != nil && c.CheckClient != nil {
		// CheckClient may decide differently after a reload, even with the same CAs. A new pointer makes the proxy
		// check the client certificates of open connections again.
		authorities = authorities.Clone()
	}
	switch c.ClientCerts {
	case ClientCertsOptional:
		s.cfg.ClientAuth, s.clientCAs = tls.VerifyClientCertIfGiven, authorities
	case ClientCertsRequired:
		s.cfg.ClientAuth = tls.RequireAndVerifyClientCert
		s.requiredCAs, s.clientCAs = authorities, authorities
	}
	if s.clientCAs != nil && c.CheckClient != nil {
		s.checkClient = c.CheckClient
		server := weak.Make(s)
		s.cfg.VerifyConnection = func(state tls.ConnectionState) error {
			if s := server.Value(); s != nil {
				return s.checkChains(state.VerifiedChains)
			}
			return errAborted
		}
	}
	return s
}

// weakly binds a method to s, for a tls.Config, without keeping s alive.
func weakly[T any](
	s *tlsServer, method func(*tlsServer, *tls.ClientHelloInfo) (*T, error),
) func(*tls.ClientHelloInfo) (*T, error) {
	server := weak.Make(s)
	return func(hello *tls.ClientHelloInfo) (*T, error) {
		if s := server.Value(); s != nil {
			return method(s, hello)
		}
		return nil, errAborted
	}
}

func (s *tlsServer) certificateFor(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	return s.names.choose(hello)
}

// checkChains applies TLSConfig.CheckClient.
func (s *tlsServer) checkChains(chains [][]*x509.Certificate) error {
	if s.checkClient == nil {
		return nil
	}
	for _, chain := range chains {
		if err := s.checkClient(chain); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
		}
	}
	return nil
}

// inherit carries state over from old, the tlsServer before a reload. Session tickets and verified client certificates
// stay valid if their settings are unchanged. For that, s reuses old's CertPool pointers: a new pointer would make the
// proxy check the certificates of open connections again.
func (s *tlsServer) inherit(old *tlsServer) {
	s.inheritTickets(old)
	if s == nil || old == nil || s.clientCAsID != old.clientCAsID {
		return
	}
	if s.requiredCAs != nil && old.requiredCAs != nil && s.requiredCAs.Equal(old.requiredCAs) {
		s.requiredCAs = old.requiredCAs
	}
	if s.clientCAs.Equal(old.clientCAs) {
		s.clientCAs = old.clientCAs
	}
}

// config returns the configuration for a handshake at that time.
func (s *tlsServer) config(now time.Time) *tls.Config {
	p := ticketPeriod(now)
	if len(s.secrets) == 0 || p == s.period.Load() {
		return s.cfg
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cfg.SetSessionTicketKeys(ticketKeys(s.secrets, s.scope, p))
	s.period.Store(p)
	return s.cfg
}

// certificates are a frontend's certificates by name, in lower case. The name of a wildcard begins with "*.".
type certificates struct {
	all    []tls.Certificate
	byName map[string][]*tls.Certificate
	// fallback is used for a name that has no certificate. It holds all certificates for the first DNS name of all[0].
	// If fallback is nil, such a name is refused.
	fallback []*tls.Certificate
}

func namedCertificates(all []tls.Certificate) *certificates {
	c := &certificates{all: all, byName: make(map[string][]*tls.Certificate)}
	for i := range all {
		for _, name := range certificateNames(&all[i]) {
			c.byName[name] = append(c.byName[name], &all[i])
		}
	}
	c.fallback = []*tls.Certificate{&all[0]}
	if names := certificateNames(&all[0]); len(names) > 0 {
		c.fallback = c.byName[names[0]]
	}
	for name, exact := range c.byName { // a wildcard may have to stand in for an expired certificate
		if label, rest, _ := strings.Cut(name, "."); label != "*" {
			c.byName[name] = slices.Concat(exact, c.byName["*."+rest])
		}
	}
	return c
}

// certificateNames returns the names that a certificate is for, in lower case. Names in its subject do not
// count (RFC 9525).
func certificateNames(c *tls.Certificate) (names []string) {
	for _, n := range c.Leaf.DNSNames {
		names = append(names, strings.ToLower(n))
	}
	return names
}

// choose implements tls.Config.GetCertificate.
func (c *certificates) choose(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	matching := c.lookup(strings.ToLower(strings.TrimSuffix(hello.ServerName, ".")))
	switch len(matching) {
	case 0:
		return nil, nil // crypto/tls then says unrecognized_name (RFC 6066, 3)
	case 1:
		return matching[0], nil
	}
	var invalid *tls.Certificate
	now := time.Now()
	for _, cert := range matching {
		switch {
		case hello.SupportsCertificate(cert) != nil:
		case !now.Before(cert.Leaf.NotBefore) && !now.After(cert.Leaf.NotAfter):
			return cert, nil
		case invalid == nil:
			invalid = cert
		}
	}
	return cmp.Or(invalid, matching[0]), nil
}

// lookup returns the certificates for a name. There is at least one, except with StrictSNI.
func (c *certificates) lookup(name string) []*tls.Certificate {
	if found := c.byName[name]; found != nil {
		return found
	}
	if _, rest, ok := strings.Cut(name, "."); ok {
		if found := c.byName["*."+rest]; found != nil {
			return found
		}
	}
	return c.fallback
}

// BackendTLS is for TLS with the backends of a pool.
//
// Package x509 refuses a certificate with a negative serial number, even if Unverified is set. A program that must
// reach such a backend needs the line "//go:debug x509negativeserial=1" in its main package, or
// "godebug x509negativeserial=1" in its own go.mod. That applies to all certificates that the program reads.
type BackendTLS struct {
	// RootCAs sign the certificates of backends; nil means those of the system.
	RootCAs *x509.CertPool
	// ServerName is sent to the backend, and must be in its certificate. If ServerName is empty, the certificate must
	// name the backend's address or its BackendConfig.Host. That Host is then sent as the server name, unless
	// Unverified or AnyName is set.
	ServerName string
	// Certificates are shown to backends that ask for one.
	Certificates []tls.Certificate
	// MinVersion is tls.VersionTLS12 (the default) or tls.VersionTLS13.
	MinVersion uint16
	// CipherSuites are the IDs of the TLS 1.2 cipher suites to offer, from tls.CipherSuites or
	// tls.InsecureCipherSuites. nil means the defaults of crypto/tls, which all have forward secrecy. The suites of TLS
	// 1.3 cannot be chosen.
	CipherSuites []uint16
	// Unverified accepts every certificate. An attacker who can answer in a backend's place can then read and
	// change everything.
	Unverified bool
	// AnyName accepts every certificate that RootCAs have signed, whichever names it has.
	AnyName bool
	// SNIFromHost makes each connection for HTTP requests ask for their host, and serve no other. A check asks for its
	// Host, if it has one. Empty: all connections ask for the same name.
	SNIFromHost SNIFromHost
}

// keptSessions is the size of a pool's cache of TLS sessions, which lets connections to its backends resume them.
const keptSessions = 1000

func (c *BackendTLS) check(bad func(string, ...any)) {
	if v := c.MinVersion; v != 0 && v != tls.VersionTLS12 && v != tls.VersionTLS13 {
		bad("minimum version %s for backends: want TLS 1.2 or TLS 1.3", tls.VersionName(v))
	}
	if s := c.SNIFromHost; s != "" && s != SNISend && s != SNIVerify {
		bad("SNI from the host %q: want %q or %q", s, SNISend, SNIVerify)
	}
	for _, id := range c.CipherSuites {
		weak := slices.ContainsFunc(tls.InsecureCipherSuites(), func(s *tls.CipherSuite) bool { return s.ID == id })
		if !weak && !safeSuite(id) {
			bad("cipher suite %s for backends is not a known one of TLS 1.2", tls.CipherSuiteName(id))
		}
	}
}

// tlsClient has what handshakes with the backends of a pool need.
type tlsClient struct {
	cfg         *tls.Config
	sniFromHost SNIFromHost
}

func newTLSClient(c *BackendTLS, protocol string) *tlsClient {
	if c == nil {
		return nil
	}
	cfg := &tls.Config{
		RootCAs: c.RootCAs, ServerName: c.ServerName, Certificates: c.Certificates, CipherSuites: c.CipherSuites,
		MinVersion: max(c.MinVersion, tls.VersionTLS12), InsecureSkipVerify: c.Unverified,
		NextProtos: []string{protocol}, ClientSessionCache: tls.NewLRUClientSessionCache(keptSessions),
	}
	if protocol != alpnHTTP2 { // RFC 9113, 9.2.1
		cfg.Renegotiation = tls.RenegotiateFreelyAsClient
	}
	if c.AnyName && !c.Unverified { // crypto/tls cannot verify a chain without a name
		cfg.InsecureSkipVerify = true
		cfg.VerifyConnection = func(s tls.ConnectionState) error { return verifyBackend(s.PeerCertificates, cfg.RootCAs, "") }
	}
	return &tlsClient{cfg, c.SNIFromHost}
}

// base returns the TLS configuration for health checks, or nil if the pool does not use TLS.
func (t *tlsClient) base() *tls.Config {
	if t == nil {
		return nil
	}
	return t.cfg
}

// config returns the configuration for one backend. raw means that the connection does not carry HTTP.
func (t *tlsClient) config(b *Backend, raw bool) *tls.Config {
	cfg := t.cfg
	if t.usesHost(b) {
		cfg = t.forHost(b, b.withoutSNI.Load())
	} else if cfg.ServerName == "" || raw {
		cfg = cfg.Clone()
	}
	if cfg.ServerName == "" {
		cfg.ServerName = "localhost"
		if b.socket == "" {
			cfg.ServerName = b.addr.Addr().String()
		}
	}
	if raw {
		cfg.NextProtos, cfg.Renegotiation = nil, tls.RenegotiateFreelyAsClient
	}
	return cfg
}

var errAborted = errors.New("given up")

// TLSCounters only grow.
type TLSCounters struct {
	Handshakes uint64 // completed
	Resumed    uint64 // the part of Handshakes that resumed a session by a ticket
	Failed     TLSFailures
}

// TLSFailures counts handshakes that failed, by reason.
type TLSFailures struct {
	Timeout     uint64 // took too long
	Gone        uint64 // the client went away
	NotTLS      uint64 // the client speaks something else
	NoCommon    uint64 // both sides share no version, cipher, key exchange or protocol
	UnknownName uint64 // no certificate is for the name that the client asks for (StrictSNI)
	Certificate uint64 // the client has no certificate, or a bad one
	Refused     uint64 // the client sent an alert, e.g. because it refused our certificate
	Other       uint64
}

// Total returns the sum of all.
func (f TLSFailures) Total() uint64 {
	return f.Timeout + f.Gone + f.NotTLS + f.NoCommon + f.UnknownName + f.Certificate + f.Refused + f.Other
}

// tlsFailure is the reason why a handshake has failed. Each value stands for one field of TLSFailures.
type tlsFailure int

const (
	tlsTimeout tlsFailure = iota
	tlsGone
	tlsNotTLS
	tlsNoCommon
	tlsUnknownName
	tlsCertificate
	tlsRefused
	tlsOther
	tlsFailureKinds
)

var tlsFailureNames = [tlsFailureKinds]string{"timeout", "gone", "not_tls", "nothing_common", "unknown_name", "client_certificate", "refused", "other"}

// tlsCounts is one loop's part of TLSCounters. Only that loop writes it.
type tlsCounts struct {
	handshakes, resumed atomic.Uint64
	failed              [tlsFailureKinds]atomic.Uint64
}

func (c *TLSCounters) add(n *tlsCounts) {
	c.Handshakes += n.handshakes.Load()
	c.Resumed += n.resumed.Load()
	c.Failed.Timeout += n.failed[tlsTimeout].Load()
	c.Failed.Gone += n.failed[tlsGone].Load()
	c.Failed.NotTLS += n.failed[tlsNotTLS].Load()
	c.Failed.NoCommon += n.failed[tlsNoCommon].Load()
	c.Failed.UnknownName += n.failed[tlsUnknownName].Load()
	c.Failed.Certificate += n.failed[tlsCertificate].Load()
	c.Failed.Refused += n.failed[tlsRefused].Load()
	c.Failed.Other += n.failed[tlsOther].Load()
}

// noCommonTexts are parts of the error messages that crypto/tls returns if client and server have nothing in common.
// crypto/tls has no error types for these cases. A test provokes each of the messages.
var noCommonTexts = []string{
	"unsupported versions", "no cipher suite supported", "no key exchanges supported",
	"unsupported application protocols", "no supported signature", "none of the supported signature",
	"incompatible point formats",
}

// tlsFailureOf returns the reason for which a handshake has failed with err.
func tlsFailureOf(err error) tlsFailure {
	var (
		header tls.RecordHeaderError
		verify *tls.CertificateVerificationError
		op     *net.OpError
		errno  syscall.Errno
	)
	text := err.Error()
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return tlsTimeout
	case strings.Contains(text, "no certificates configured"):
		return tlsUnknownName
	case errors.As(err, &header):
		return tlsNotTLS
	case errors.As(err, &verify), strings.Contains(text, "client didn't provide a certificate"), strings.Contains(text, "client certificate"):
		return tlsCertificate
	case errors.As(err, &op) && op.Op == "remote error":
		return tlsRefused
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.As(err, &errno):
		return tlsGone
	}
	for _, t := range noCommonTexts {
		if strings.Contains(text, t) {
			return tlsNoCommon
		}
	}
	return tlsOther
}
