// Package keytls makes TLS connections whose two ends prove that they hold a known key.
package keytls

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math/big"
	"slices"
	"time"
)

// ErrUnknownKey says that the other end has proved another key than those that are known.
var ErrUnknownKey = errors.New("the other end does not hold the balancer key")

// Config returns the configuration for a client or a server that proves own, and accepts the public keys in known.
func Config(own ed25519.PrivateKey, known [][]byte) (*tls.Config, error) {
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, own.Public(), own)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: own}},
		ClientAuth:   tls.RequireAnyClientCert,
		// Only the key counts here, not the names and dates of the certificates.
		InsecureSkipVerify:     true,
		SessionTicketsDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			key, ok := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
			if !ok || !slices.ContainsFunc(known, func(k []byte) bool { return bytes.Equal(k, key) }) {
				return ErrUnknownKey
			}
			return nil
		},
	}, nil
}
