package config

import (
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/certchain"
)

// expiryWarning is how long before its end a certificate causes a warning, unless its life is short.
const expiryWarning = 7 * 24 * time.Hour

// ExpiryKind says what expires.
type ExpiryKind string

// The kinds appear in the status and in metrics.
const (
	FrontendCertificate ExpiryKind = "certificate"
	PoolCertificate     ExpiryKind = "pool certificate"
	StatusCertificate   ExpiryKind = "status certificate"
	Intermediate        ExpiryKind = "intermediate certificate"
	Authority           ExpiryKind = "authority"
	RevocationList      ExpiryKind = "revocation list"
)

// Expiry is the first of its kind to expire in a file.
type Expiry struct {
	Kind                ExpiryKind
	File, Name          string
	NotBefore, NotAfter time.Time
	Vital               bool // handshakes are sure to fail afterwards
}

// Expiries returns what expires in the files that the configuration names.
func (c *Config) Expiries() []Expiry { return c.expiries }

func (e Expiry) sameAs(other Expiry) bool { return e.Kind == other.Kind && e.File == other.File }

// watch records the first of these to expire, and warns about its dates.
func (f *files) watch(at position, all ...Expiry) {
	if len(all) == 0 || slices.ContainsFunc(f.expiries, all[0].sameAs) {
		return
	}
	e := slices.MinFunc(all, func(a, b Expiry) int { return a.NotAfter.Compare(b.NotAfter) })
	f.expiries = append(f.expiries, e)
	const renew = "renew it, then: tandem apply (without apply = true: tandem reload)"
	what, effect, remedy := fmt.Sprintf("the %s %q in %s", e.Kind, e.Name, e.File), "handshakes that need it will fail", renew
	switch e.Kind {
	case FrontendCertificate, StatusCertificate:
		what, effect, remedy = "the certificate in "+e.File, "clients will refuse it", "renew it; it is served all the same"
	case RevocationList:
		effect = "all clients of that authority are refused"
	default:
	}
	switch now := time.Now(); {
	case e.NotAfter.Before(now):
		f.warn(at, fmt.Sprintf("%s expired on %s: %s", what, formatDate(e.NotAfter), effect), remedy)
	case e.NotBefore.After(now) && e.Kind != RevocationList:
		f.warn(at, fmt.Sprintf("%s is not valid before %s: %s until then", what, formatDate(e.NotBefore), effect), "is this machine's clock right?")
	case now.After(certchain.Due(e.NotBefore, e.NotAfter, expiryWarning)):
		f.warn(at, fmt.Sprintf("%s expires on %s", what, formatDate(e.NotAfter)), renew)
	}
}

// watchChain watches a certificate and its intermediate ones.
func (f *files) watchChain(at position, kind ExpiryKind, file string, chain certchain.Chain) {
	f.watch(at, Expiry{kind, file, certchain.Name(chain[0].Subject), chain[0].NotBefore, chain[0].NotAfter, true})
	var above []Expiry
	for i, c := range chain.Intermediates() { // a later one may be a cross-signed root, which most clients do not need
		above = append(above, Expiry{Intermediate, file, certchain.Name(c.Subject), c.NotBefore, c.NotAfter, i == 0})
	}
	f.watch(at, above...)
}

func formatDate(t time.Time) string { return t.UTC().Format("2 January 2006 15:04 MST") }

// Renewed returns the files in which something lasts longer in new than in s.
func (s *Summary) Renewed(new *Summary) (files []string) {
	for _, e := range new.Expiries {
		if i := slices.IndexFunc(s.Expiries, e.sameAs); i >= 0 && e.NotAfter.After(s.Expiries[i].NotAfter) {
			files = append(files, e.File)
		}
	}
	slices.Sort(files)
	return slices.Compact(files)
}
