package certchain

import (
	"crypto/x509"
	"slices"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// PublicRoots returns the roots of the system. A container that holds nothing but Tandem has none; Mozilla's list
// replaces them.
func PublicRoots(system *x509.CertPool) *x509.CertPool {
	pool := x509.NewCertPool()
	if system != nil && !system.Equal(pool) {
		return system
	}
	for root := range bundle.Roots() {
		if cert, err := x509.ParseCertificate(root.Certificate); err == nil {
			pool.AddCertWithConstraint(cert, root.Constraint)
		}
	}
	return pool
}

// maxChosen is the most authorities that a file is taken to name one by one.
const maxChosen = 20

// Ends returns the first and the last to expire of some authorities. One that has a successor with its name does not
// count. A collection such as the system's always has some that expire, so only its last one counts.
func Ends(authorities []*x509.Certificate) (first, last *x509.Certificate) {
	last = slices.MaxFunc(authorities, byEnd)
	if len(authorities) > maxChosen {
		return last, last
	}
	newest := Chain(authorities).where(func(c *x509.Certificate) bool {
		return !slices.ContainsFunc(authorities, func(o *x509.Certificate) bool { return slices.Equal(o.RawSubject, c.RawSubject) && byEnd(o, c) > 0 })
	})
	return slices.MinFunc(newest, byEnd), last
}
