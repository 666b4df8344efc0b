package lbcore

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"
)

const (
	// A frontend logs at most handshakeLogLines failed handshakes per handshakeLogPeriod. Each reason has a quota of
	// its own, so that the failures of scanners do not hide other failures.
	handshakeLogLines  = 10
	handshakeLogPeriod = time.Minute
	// maxHandshakeError bounds the bytes of an error, which may quote what the client has sent.
	maxHandshakeError = 400
)

// handshakeLog logs the failed handshakes of a frontend at a bounded rate. Any goroutine may use it.
type handshakeLog struct {
	mu      sync.Mutex
	windows [tlsFailureKinds]struct {
		began            time.Time
		logged, unlogged int
	}
}

// admit reports whether to log a failure. If so, unlogged is how many failures with this reason were skipped since the
// last logged one.
func (l *handshakeLog) admit(reason tlsFailure, now time.Time) (unlogged int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &l.windows[reason]
	if now.Sub(w.began) >= handshakeLogPeriod {
		w.began, w.logged = now, 0
	}
	if w.logged == handshakeLogLines {
		w.unlogged++
		return 0, false
	}
	unlogged, w.unlogged = w.unlogged, 0
	w.logged++
	return unlogged, true
}

// handshakeFailed counts a failed handshake in n, and logs it at a bounded rate. over names the transport: "tcp" or
// "quic".
func (f *frontend) handshakeFailed(log *slog.Logger, n *tlsCounts, client netip.AddrPort, over string, err error) {
	reason := tlsFailureOf(err)
	n.failed[reason].Add(1)
	unlogged, ok := f.handshakeLog.admit(reason, time.Now())
	if !ok {
		return
	}
	attrs := []any{"frontend", f.name, "client", client, "over", over, "reason", tlsFailureNames[reason], "err", clipForLog(handshakeErrorText(err))}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(e.UnverifiedCertificates) > 0 {
		shown := e.UnverifiedCertificates[0]
		attrs = append(attrs, "subject", clipForLog(shown.Subject.String()), "issuer", clipForLog(shown.Issuer.String()))
	}
	log.Info("a TLS handshake has failed", withUnlogged(attrs, unlogged)...)
}

// handshakeErrorText returns the text of err for the log. If the invalid certificate is that of an authority and not
// the client's own, the text names the authority, which package x509 does not do.
func handshakeErrorText(err error) string {
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(e.UnverifiedCertificates) > 0 {
		if invalid, ok := errors.AsType[x509.CertificateInvalidError](e.Err); ok && invalid.Cert != nil && !invalid.Cert.Equal(e.UnverifiedCertificates[0]) {
			return fmt.Sprintf("the authority %s is not valid: %v", invalid.Cert.Subject, invalid)
		}
	}
	return err.Error()
}

// fatalAlert is an unencrypted TLS record with a fatal alert, without its last byte, which gives the reason.
const fatalAlert = "\x15\x03\x03\x00\x02\x02"

// handshakeTail is the last bytes that a handshake has received.
type handshakeTail [len(fatalAlert) + 1]byte

func (t *handshakeTail) add(p []byte) {
	p = p[max(0, len(p)-len(t)):]
	kept := copy(t[:], t[len(p):])
	copy(t[kept:], p)
}

// explain returns the peer's alert if that alert has caused err, and otherwise err. In TLS 1.3, OpenSSL refuses a
// certificate with an unencrypted alert. crypto/tls expects encryption by then, and reports only that it cannot decrypt
// the record.
func (t *handshakeTail) explain(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "local error" && string(t[:len(fatalAlert)]) == fatalAlert {
		return &net.OpError{Op: "remote error", Err: tls.AlertError(t[len(fatalAlert)])}
	}
	return err
}

func clipForLog(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxHandshakeError)], "")
}
