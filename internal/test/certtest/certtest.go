// Package certtest issues certificates and revocation lists for tests.
package certtest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"math/big"
	"time"
)

// Day is a unit for [Valid].
const Day = 24 * time.Hour

// Cert is a certificate with its key.
type Cert struct {
	*x509.Certificate
	Key crypto.Signer
}

// Option changes a certificate before it is signed.
type Option func(*Cert)

// CA makes it an authority.
func CA(c *Cert) {
	c.IsCA, c.BasicConstraintsValid, c.DNSNames, c.KeyUsage = true, true, nil, x509.KeyUsageCertSign|x509.KeyUsageCRLSign
}

// Valid sets the dates, counted from now.
func Valid(from, to time.Duration) Option {
	return func(c *Cert) { c.NotBefore, c.NotAfter = time.Now().Add(from), time.Now().Add(to) }
}

// Hosts sets the names.
func Hosts(names ...string) Option { return func(c *Cert) { c.DNSNames = names } }

// Serial sets the serial number, which may be negative.
func Serial(n int64) Option { return func(c *Cert) { c.SerialNumber = big.NewInt(n) } }

// Issue returns a certificate for a name, which lasts 90 days. Without an issuer it is self-signed.
func Issue(issuer *Cert, name string, options ...Option) *Cert {
	c := &Cert{&x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}}, must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))}
	Valid(-time.Hour, 90*Day)(c)
	for _, o := range options {
		o(c)
	}
	if issuer == nil {
		issuer = c
	}
	serial := c.SerialNumber
	negative := serial != nil && serial.Sign() < 0
	if negative { // package x509 does not write these
		c.SerialNumber = nil
	}
	der := must(x509.CreateCertificate(rand.Reader, c.Certificate, issuer.Certificate, c.Key.Public(), issuer.Key))
	if negative {
		der = withSerial(der, serial, issuer.Key)
	}
	c.Certificate = must(x509.ParseCertificate(der))
	return c
}

// withSerial replaces the serial number of a certificate, and signs it again with SHA-256.
func withSerial(der []byte, serial *big.Int, key crypto.Signer) []byte {
	var c struct {
		Fields    []asn1.RawValue // the version, the serial number, and so on
		Algorithm asn1.RawValue
		Signature asn1.BitString
	}
	must(asn1.Unmarshal(der, &c))
	c.Fields[1] = asn1.RawValue{FullBytes: must(asn1.Marshal(serial))}
	signature := must(crypto.SignMessage(key, rand.Reader, must(asn1.Marshal(c.Fields)), crypto.SHA256))
	c.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
	return must(asn1.Marshal(c))
}

// PEM returns certificates without their keys.
func PEM(all ...*Cert) (text string) {
	for _, c := range all {
		text += encode("CERTIFICATE", c.Raw)
	}
	return text
}

// KeyPEM returns the private key.
func (c *Cert) KeyPEM() string {
	return encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(c.Key)))
}

// File returns the certificate, these intermediate ones and the key.
func (c *Cert) File(intermediates ...*Cert) string {
	return PEM(c) + PEM(intermediates...) + c.KeyPEM()
}

// Revoke returns a revocation list, which was made two days ago and has this much time left.
func (c *Cert) Revoke(left time.Duration, revoked ...*Cert) string {
	l := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now().Add(-2 * Day), NextUpdate: time.Now().Add(left)}
	for _, r := range revoked {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: r.SerialNumber, RevocationTime: l.ThisUpdate})
	}
	return encode("X509 CRL", must(x509.CreateRevocationList(rand.Reader, l, c.Certificate, c.Key)))
}

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
