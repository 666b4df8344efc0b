package certchain

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Clients are all who accept the present certificates. They are taken to trust the public roots, and the root to which
// the present chain leads. A self-signed certificate tells nothing of whom they trust.
type Clients struct {
	Now    time.Time
	Usage  x509.ExtKeyUsage
	Public func() *x509.CertPool // returns the public roots, and others that this machine trusts

	NeedRSA bool // the server's cipher suites for TLS 1.2 work with no other key
}

// Refusals says why some of the clients would refuse a server that replaces its certificates, with a clause for each
// reason. The ordered names get their certificates in another way.
func (cl Clients) Refusals(present, next []Chain, ordered []string) (all []string) {
	was, is := cl.byHost(present), cl.byHost(next)
	var lost []string
	refused, verdicts := map[string][]string{}, map[[2]*x509.Certificate]string{}
	for _, host := range slices.Sorted(maps.Keys(was)) {
		for needs := rareKey; needs <= rsaKey; needs++ {
			old, renewed := cl.choose(was, host, needs), cl.choose(is, host, needs)
			if old == nil || supportOf(old[0]) < needs || cl.outOfDate(old[0]) != "" {
				continue
			}
			if renewed == nil {
				if !slices.Contains(ordered, host) && !slices.Contains(ordered, wildcardOf(host)) {
					lost = append(lost, host)
				}
				break
			}
			pair := [2]*x509.Certificate{old[0], renewed[0]}
			why, known := verdicts[pair]
			if !known {
				why = cl.refusal(old, renewed)
				verdicts[pair] = why
			}
			if why == "" && supportOf(renewed[0]) < needs {
				why = cl.keyRefusal(old[0], renewed[0])
			}
			if why != "" {
				refused[why] = append(refused[why], host)
				break
			}
		}
	}
	if lost != nil {
		all = append(all, "no certificate is for "+list(lost)+" any more")
	}
	for _, why := range slices.Sorted(maps.Keys(refused)) {
		all = append(all, "the new certificate for "+list(refused[why])+" may be refused: "+why)
	}
	return all
}

func (cl Clients) byHost(chains []Chain) map[string][]Chain {
	if cl.Usage == x509.ExtKeyUsageClientAuth { // nobody asks for a name
		return map[string][]Chain{"the backends": chains}
	}
	all := map[string][]Chain{}
	for i, c := range chains {
		hosts := c.Hosts()
		switch {
		case i > 0: // a client of an address sends no name, and gets the first certificate
			hosts = c.names()
		case len(c[0].DNSNames)+len(hosts) == 0 && c[0].Subject.CommonName != "": // OpenSSL still accepts that
			hosts = []string{strings.ToLower(c[0].Subject.CommonName)}
		}
		for _, host := range hosts {
			all[host] = append(all[host], c)
		}
	}
	return all
}

func wildcardOf(host string) string {
	_, domain, _ := strings.Cut(host, ".")
	return "*." + domain
}

// choose returns the chain that a frontend gives to a client, or nil if none is for the host.
func (cl Clients) choose(byHost map[string][]Chain, host string, needs keySupport) Chain {
	fitting := slices.Concat(byHost[host], byHost[wildcardOf(host)])
	if len(fitting) == 0 {
		return nil
	}
	return fitting[max(0, slices.IndexFunc(fitting, func(c Chain) bool { return supportOf(c[0]) >= needs && cl.outOfDate(c[0]) == "" }))]
}

// keySupport orders the types of keys by how many clients know them.
type keySupport int

const (
	rareKey  keySupport = iota // browsers do not
	curveKey                   // all but old clients do
	rsaKey
)

func supportOf(c *x509.Certificate) keySupport {
	switch key := c.PublicKey.(type) {
	case *rsa.PublicKey:
		return rsaKey
	case *ecdsa.PublicKey:
		if key.Curve == elliptic.P256() || key.Curve == elliptic.P384() {
			return curveKey
		}
	}
	return rareKey
}

// keyRefusal judges a change to a type of key with less support. Clients of TLS 1.2 and later know the common curves.
func (cl Clients) keyRefusal(old, renewed *x509.Certificate) string {
	switch {
	case supportOf(renewed) == rareKey:
		return fmt.Sprintf("its key is %s, which fewer clients know than %s", keyType(renewed), keyType(old))
	case cl.NeedRSA:
		return fmt.Sprintf("its key is %s, and all ciphers of the frontend need RSA", keyType(renewed))
	}
	return ""
}

func (cl Clients) outOfDate(c *x509.Certificate) string {
	switch {
	case cl.Now.After(c.NotAfter):
		return "expired on " + date(c.NotAfter)
	case cl.Now.Before(c.NotBefore):
		return "is not valid before " + date(c.NotBefore)
	}
	return ""
}

// refusal says why a client that accepts old would refuse renewed, apart from names and the type of the key.
func (cl Clients) refusal(old, renewed Chain) string {
	if slices.EqualFunc(old, renewed, (*x509.Certificate).Equal) {
		return ""
	}
	if why := cl.outOfDate(renewed[0]); why != "" {
		return "it " + why
	}
	if why := leafFlaw(renewed[0], cl.Usage); why != "" && why != leafFlaw(old[0], cl.Usage) {
		return why
	}
	if selfIssued(old[0]) {
		return ""
	}
	oldTop := old.top()
	newTop := renewed.top()
	// The root itself is seldom in a file, so the certificates that it has issued stand in for it.
	anchors := renewed.where(func(c *x509.Certificate) bool { return sameIssuer(oldTop, c) })
	err := cl.verify(renewed, anchors.pool())
	if err == nil || cl.verify(renewed, cl.Public()) == nil {
		return ""
	}
	for _, c := range renewed.Intermediates() {
		if why := cl.outOfDate(c); why != "" {
			return fmt.Sprintf("its intermediate certificate %q %s", Name(c.Subject), why)
		}
	}
	why := fmt.Sprintf("it leads to the root %q, which is neither public nor %q, at which the present chain ends", Name(newTop.Issuer), Name(oldTop.Issuer))
	switch {
	case len(anchors) > 0:
		why = strings.TrimPrefix(err.Error(), "x509: ")
	case selfIssued(renewed[0]):
		why = "it is self-signed"
	case bytes.Equal(oldTop.RawIssuer, newTop.RawIssuer):
		why = fmt.Sprintf("the issuer %q has another key than the present one of that name", Name(newTop.Issuer))
	case !selfIssued(newTop):
		why = fmt.Sprintf("the issuer %q is not in the file, and is neither a public root nor %q, at which the present chain ends", Name(newTop.Issuer), Name(oldTop.Issuer))
	}
	return cmp.Or(renewed.gap(old), why)
}

func sameIssuer(top, c *x509.Certificate) bool {
	switch {
	case selfIssued(top):
		return signed(top, c)
	case selfIssued(c):
		return signed(c, top)
	}
	return bytes.Equal(top.RawIssuer, c.RawIssuer) && mayBeSameKey(top.AuthorityKeyId, c.AuthorityKeyId)
}

func (cl Clients) verify(c Chain, roots *x509.CertPool) error {
	_, err := c[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: c[1:].pool(), CurrentTime: cl.Now, KeyUsages: []x509.ExtKeyUsage{cl.Usage}})
	return err
}

func (c Chain) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range c {
		pool.AddCert(cert)
	}
	return pool
}
