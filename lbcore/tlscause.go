package lbcore

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// explainTLS wraps err in a message that says why a handshake with a backend has failed, and what helps. The message is
// a clause about that backend. If no better explanation is known, or err is nil, explainTLS returns err itself.
func explainTLS(err error) error {
	if text := tlsCause(err); text != "" {
		return explained{err, text}
	}
	return err
}

// explainCheck is explainTLS for the result of a check, which may have failed at another stage.
func explainCheck(err error) error {
	if err == nil || check.FailureOf(err).Stage != check.StageHandshake {
		return err
	}
	if text := tlsCause(err); text != "" {
		return explained{err, "TLS handshake: " + text}
	}
	return err
}

// A server sends these alerts if it has no version or cipher in common with its client (RFC 8446, 6.2).
const (
	alertHandshakeFailure     tls.AlertError = 40
	alertProtocolVersion      tls.AlertError = 70
	alertInsufficientSecurity tls.AlertError = 71
)

// tlsCause returns the text for explainTLS, or "". The texts are short, since check.Reason cuts them at 240 bytes.
func tlsCause(err error) string {
	if err == nil {
		return ""
	}
	// crypto/tls sets Conn only if the very first record is bad.
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && e.Conn != nil {
		speaks := "does not speak TLS"
		if string(e.RecordHeader[:]) == "HTTP/" {
			speaks = "speaks plain HTTP, not TLS"
		}
		return "it " + speaks + "; use its port for TLS, or remove tls from the pool or its check"
	}
	if e, ok := errors.AsType[x509.HostnameError](err); ok {
		return wrongName(e.Certificate, e.Host)
	}
	if e, ok := errors.AsType[x509.UnknownAuthorityError](err); ok && e.Cert != nil {
		return untrustedSignature(e.Cert)
	}
	if e, ok := errors.AsType[x509.CertificateInvalidError](err); ok && e.Reason == x509.Expired {
		return outOfDate(e.Cert)
	}
	switch {
	case isAlert(err, alertProtocolVersion), strings.Contains(err.Error(), oldVersionText):
		return "it has no version of TLS that the pool allows; it needs TLS 1.2 at least, or 1.3 if min_version says so"
	case isAlert(err, alertHandshakeFailure), isAlert(err, alertInsufficientSecurity):
		return "it refused the handshake: it shares no cipher or version with the pool (see ciphers and min_version), " +
			"or it wants a client certificate (see certificate)"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
		return "it closed the connection during the handshake: it may be stopping, not speak TLS, " +
			"or share no cipher or version with the pool (see ciphers and min_version)"
	}
	return ""
}

// laterTLSCause says why TLS with a backend has failed after the first handshake.
func laterTLSCause(err error) string {
	_, inRenegotiation := errors.AsType[renegotiationError](err)
	op, _ := errors.AsType[*net.OpError](err)
	alerted := op != nil && op.Op == "remote error"
	switch {
	case inRenegotiation && alerted:
		return "it asked for a TLS renegotiation, and ended that with an alert: " + op.Err.Error() +
			"; it may want a client certificate, or another one (see certificate)"
	case inRenegotiation:
		return "it asked for a TLS renegotiation, which failed: " + err.Error()
	case alerted: // in TLS 1.3, the alert about a missing client certificate comes only now
		return "it ended TLS with an alert: " + op.Err.Error()
	case isAlert(err, alertNoRenegotiation):
		return "it asked for a TLS renegotiation, which HTTP/2 forbids; remove protocol from the pool"
	case errors.Is(err, io.ErrUnexpectedEOF):
		return "connection ended in the middle of a TLS record, as when a worker dies"
	}
	return "it broke the rules of TLS: " + err.Error()
}

// renegotiationError is the error of a renegotiation that has failed.
type renegotiationError struct{ error }

func (e renegotiationError) Unwrap() error { return e.error }

// alertNoRenegotiation is a client's refusal to renegotiate (RFC 5246, 7.2.2).
const alertNoRenegotiation tls.AlertError = 100

// oldVersionText is part of the error message of crypto/tls for a server that answers with too old a version. That
// error has no type to test for.
const oldVersionText = "server selected unsupported protocol version"

// isAlert reports whether the given alert has caused err. It compares texts: crypto/tls does not export the type of the
// alerts that it receives, but gives them the same text as a tls.AlertError.
func isAlert(err error, alert tls.AlertError) bool {
	return strings.HasSuffix(err.Error(), alert.Error())
}

func wrongName(c *x509.Certificate, want string) string {
	names := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	const waysOut = "give it one with a subjectAltName, or set verify_name = false beside ca_file"
	switch {
	case len(names) > 0:
		return fmt.Sprintf("its certificate is for %.80q, not for %q; set server_name to a name that it has",
			strings.Join(names, ", "), want)
	case c.Subject.CommonName != "":
		return fmt.Sprintf("its certificate has the name %.64q only in the CN, which does not count; %s",
			c.Subject.CommonName, waysOut)
	}
	return "its certificate names no host; " + waysOut
}

func untrustedSignature(c *x509.Certificate) string {
	switch c.SignatureAlgorithm {
	case x509.MD5WithRSA, x509.SHA1WithRSA, x509.ECDSAWithSHA1: // x509 rejects these algorithms, whoever has signed
		return fmt.Sprintf("a certificate of its chain is signed with %v, which is not trusted; have it signed with SHA-256",
			c.SignatureAlgorithm)
	}
	return fmt.Sprintf("its certificate is signed by an unknown authority, %.80q; "+
		"add that one to ca_file, or let the backend send its whole chain", c.Issuer.String())
}

func outOfDate(c *x509.Certificate) string {
	const layout = "2006-01-02 15:04 UTC"
	whose := "its certificate"
	if c.IsCA {
		whose = fmt.Sprintf("the certificate of %.80q", c.Subject.String())
	}
	if time.Now().Before(c.NotBefore) {
		return fmt.Sprintf("%s is not valid before %s; check the clocks", whose, c.NotBefore.UTC().Format(layout))
	}
	return fmt.Sprintf("%s expired on %s; renew it", whose, c.NotAfter.UTC().Format(layout))
}
