// Package certchain judges certificates as a client would. It reads no clock, and no files but the system's roots.
package certchain

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"iter"
	"net/netip"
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
func (c Chain) Hosts() []string {
	hosts := c.names()
	for _, ip := range c[0].IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// names leaves out an address that is written as a name, since clients do not look for it there.
func (c Chain) names() (all []string) {
	for _, name := range c[0].DNSNames {
		if _, err := netip.ParseAddr(name); err != nil {
			all = append(all, strings.ToLower(name))
		}
	}
	return all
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

// top returns the last certificate on the way to a root.
func (c Chain) top() *x509.Certificate {
	path := c.path()
	return path[len(path)-1]
}
