package lbcore

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
	"time"
)

func TestTheLogOfHandshakesIsBoundedForEachReason(t *testing.T) {
	var l handshakeLog
	now := time.Now()
	for i := range handshakeLogLines + 7 {
		if _, ok := l.admit(tlsNotTLS, now); ok != (i < handshakeLogLines) {
			t.Errorf("failure %d is logged: %v", i, ok)
		}
	}
	if _, ok := l.admit(tlsCertificate, now); !ok {
		t.Error("one reason hides another")
	}
	if unlogged, ok := l.admit(tlsNotTLS, now.Add(handshakeLogPeriod)); !ok || unlogged != 7 {
		t.Errorf("in the next period: %v, %d", ok, unlogged)
	}
}

func TestAnExpiredAuthorityIsNamed(t *testing.T) {
	ann, staff := &x509.Certificate{Raw: []byte{1}}, &x509.Certificate{Raw: []byte{2}, Subject: pkix.Name{CommonName: "Staff"}}
	for expired, want := range map[*x509.Certificate]string{ann: "tls: failed to verify", staff: "the authority CN=Staff"} {
		err := &tls.CertificateVerificationError{UnverifiedCertificates: []*x509.Certificate{ann}, Err: x509.CertificateInvalidError{Cert: expired, Reason: x509.Expired}}
		if got := handshakeErrorText(err); !strings.HasPrefix(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
