// Package certchain judges certificates as a client would. It reads no files and no clock.
package certchain

import (
	"bytes"
	"cmp"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
)

const (
	maxPath    = 10   // certificates from a leaf to its root
	minRSABits = 2048 // that clients accept
)

// Chain is a certificate, followed by the others that are sent with it. Its methods need at least the first.
type Chain []*x509.Certificate

// Parse returns the readable certificates of a PEM text.
func Parse(text []byte) (c Chain) {
	for der := range blocks(text, "CERTIFICATE") {
		if cert, err := x509.ParseCertificate(der); err == nil {
			c = append(c, cert)
		}
	}
	return c
}

func blocks(text []byte, kind string) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for b, rest := pem.Decode(text); b != nil; b, rest = pem.Decode(rest) {
			if b.Type == kind && !yield(b.Bytes) {
				return
			}
		}
	}
}

// Hosts returns the names, in lower case, and the addresses that the certificate is for.
func (c Chain) Hosts() (hosts []string) {
	for _, name := range c[0].DNSNames {
		hosts = append(hosts, strings.ToLower(name))
	}
	for _, ip := range c[0].IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// Name returns a subject or an issuer as people know it.
func Name(n pkix.Name) string { return cmp.Or(n.CommonName, n.String()) }

// Due returns when a certificate should have been renewed: this long before its end, but not before the last third of
// its life.
func Due(notBefore, notAfter time.Time, lead time.Duration) time.Time {
	return notAfter.Add(-max(0, min(lead, notAfter.Sub(notBefore)/3)))
}

// Intermediates returns the certificates that lead from the first one towards a root, in that order.
func (c Chain) Intermediates() Chain { return slices.DeleteFunc(c.path()[1:], selfIssued) }

// path follows the signatures as far as the chain has the signers. Of several it takes the one that lasts longest.
func (c Chain) path() Chain {
	path := Chain{c[0]}
	for last := c[0]; len(path) < maxPath && !selfIssued(last); last = path[len(path)-1] {
		signers := c.where(func(s *x509.Certificate) bool { return !slices.Contains(path, s) && signed(s, last) })
		if len(signers) == 0 {
			break
		}
		path = append(path, slices.MaxFunc(signers, byEnd))
	}
	return path
}

func byEnd(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

func (c Chain) where(keep func(*x509.Certificate) bool) Chain {
	return slices.DeleteFunc(slices.Clone(c), func(cert *x509.Certificate) bool { return !keep(cert) })
}

func signed(signer, c *x509.Certificate) bool {
	return bytes.Equal(signer.RawSubject, c.RawIssuer) && signer.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

func selfIssued(c *x509.Certificate) bool {
	return bytes.Equal(c.RawSubject, c.RawIssuer) && mayBeSameKey(c.SubjectKeyId, c.AuthorityKeyId)
}

// mayBeSameKey compares two key identifiers, which are optional.
func mayBeSameKey(a, b []byte) bool { return len(a) == 0 || len(b) == 0 || bytes.Equal(a, b) }

// LacksIssuer reports whether the certificate comes without that of its issuer. That is right if the issuer is a root.
func (c Chain) LacksIssuer() bool { return !selfIssued(c[0]) && len(c.path()) == 1 }

// Flaw says why clients would refuse the chain whatever the date, as a clause, or returns "". known is the chain that it
// replaces, if any, which shows whom clients trust.
func (c Chain) Flaw(usage x509.ExtKeyUsage, known Chain) string {
	return cmp.Or(leafFlaw(c[0], usage), c.issuerFlaw(known), c.unknownIssuer(known))
}

// unknownIssuer is the flaw of a lone certificate with a new issuer, which may be an intermediate or another root.
func (c Chain) unknownIssuer(known Chain) string {
	if len(known) == 0 || selfIssued(known[0]) || !c.LacksIssuer() {
		return ""
	}
	if path := known.path(); sameIssuer(path[len(path)-1], c[0]) {
		return ""
	}
	return fmt.Sprintf("it comes without the certificate of its new issuer %q", Name(c[0].Issuer))
}

func leafFlaw(leaf *x509.Certificate, usage x509.ExtKeyUsage) string {
	key, isRSA := leaf.PublicKey.(*rsa.PublicKey)
	restricted := len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) > 0 && !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
	switch {
	case restricted && !slices.Contains(leaf.ExtKeyUsage, usage):
		return fmt.Sprintf("its extended key usage lacks %v", usage)
	case leaf.KeyUsage != 0 && leaf.KeyUsage&x509.KeyUsageDigitalSignature == 0 && !selfIssued(leaf):
		return "its key usage lacks digitalSignature"
	case isRSA && key.N.BitLen() < minRSABits:
		return fmt.Sprintf("its RSA key has only %d bits", key.N.BitLen())
	}
	return ""
}

func (c Chain) issuerFlaw(known Chain) string {
	leaf := c[0]
	switch {
	case !c.LacksIssuer():
		return ""
	case slices.ContainsFunc(c, func(other *x509.Certificate) bool { return !other.Equal(leaf) }):
		return fmt.Sprintf("it comes with a wrong intermediate certificate, and needs that of its issuer %q", Name(leaf.Issuer))
	case len(leaf.IssuingCertificateURL) > 0, len(slices.Concat(c, known).Intermediates()) > 0: // public authorities always give that URL
		return fmt.Sprintf("it comes without the certificate of its issuer %q", Name(leaf.Issuer))
	}
	return ""
}
