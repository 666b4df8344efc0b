package certchain

import (
	"cmp"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"slices"
)

// Flaw says why the clients would refuse a chain whatever the date, as a clause, or returns "". known is the chain that it
// replaces, if any, which shows whom they trust.
func (cl Clients) Flaw(c, known Chain) string {
	gap := cmp.Or(c.gap(known), c.unknownIssuer(known))
	if gap != "" && cl.reachesRoot(c) {
		gap = ""
	}
	return cmp.Or(leafFlaw(c[0], cl.Usage), gap)
}

// Doubt says whom clients must trust for a chain that reaches no public root, as a predicate, or returns "".
func (cl Clients) Doubt(c Chain) string {
	if selfIssued(c[0]) || cl.reachesRoot(c) {
		return ""
	}
	what := "leads to no root that this machine trusts"
	if c.lacksIssuer() {
		what = "has no intermediate certificate"
	}
	return fmt.Sprintf("%s, so only clients that trust %q itself accept it", what, Name(c.top().Issuer))
}

// reachesRoot reports whether the chain leads to a public root, whatever its own dates are.
func (cl Clients) reachesRoot(c Chain) bool {
	cl.Usage = x509.ExtKeyUsageAny
	for _, link := range slices.Backward(c.path()) {
		timeless := *link
		timeless.NotBefore = cl.Now
		timeless.NotAfter = cl.Now
		if cl.verify(append(Chain{&timeless}, c...), cl.Public()) == nil {
			return true
		}
	}
	return false
}

// lacksIssuer reports whether the certificate comes without that of its issuer. That is right if the issuer is a root.
func (c Chain) lacksIssuer() bool { return !selfIssued(c[0]) && len(c.path()) == 1 }

// gap names the certificate that is missing at the end of the chain, if there is a sign that it is no root.
func (c Chain) gap(known Chain) string {
	top := c.top()
	if selfIssued(top) {
		return ""
	}
	missing := fmt.Sprintf("%q, the issuer of %q", Name(top.Issuer), Name(top.Subject))
	if top == c[0] {
		missing = fmt.Sprintf("its issuer %q", Name(top.Issuer))
	}
	hasOthers := slices.ContainsFunc(c, func(other *x509.Certificate) bool { return !other.Equal(top) })
	namesIssuer := len(top.IssuingCertificateURL) > 0 // as public authorities always do
	wasIntermediate := len(append(Chain{top}, known...).Intermediates()) > 0
	missesItsRoot := slices.ContainsFunc(c, selfIssued)
	switch {
	case top == c[0] && hasOthers:
		return "it comes with a wrong intermediate certificate, and needs that of " + missing
	case namesIssuer, wasIntermediate, missesItsRoot:
		return "it comes without the certificate of " + missing
	}
	return ""
}

// unknownIssuer is the flaw of a lone certificate with a new issuer, which may be an intermediate or another root.
func (c Chain) unknownIssuer(known Chain) string {
	if len(known) == 0 || selfIssued(known[0]) || !c.lacksIssuer() || sameIssuer(known.top(), c[0]) {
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
