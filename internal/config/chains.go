package config

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// maxDetailed limits the files that one line of a difference describes.
const maxDetailed = 3

// chainSet is the certificates that one key names, without their private keys.
type chainSet struct {
	Key     string
	Kind    ExpiryKind
	Listen  string   // of a frontend, whose clients stay if it is renamed
	Ordered []string // names of a frontend
	NeedRSA bool     // see certchain.Clients
	Damaged bool     // a part of a file with authorities is unreadable
	Files   []chainFile
}

type chainFile struct {
	Name  string
	PEM   []byte
	Flaw  string // set by [Summary.FindFlaws]
	Sound []byte // likewise: the PEM from before the flaw, if that is known
}

func (f chainFile) lastSound() []byte {
	if f.Sound != nil {
		return f.Sound
	}
	return f.PEM
}

func (f chainFile) equal(other chainFile) bool { return bytes.Equal(f.PEM, other.PEM) }

func chainSetsOf(c *Config) (all []chainSet) {
	add := func(set chainSet, certs ...settings.Certificate) {
		for _, cert := range certs {
			set.Files = append(set.Files, chainFile{Name: cert.File, PEM: cert.Chain})
		}
		all = append(all, set)
	}
	for _, f := range c.Frontends {
		if f.TLS != nil {
			add(chainSet{
				Key: "frontend." + f.Name + ".tls.certificates", Kind: FrontendCertificate, Listen: f.Listen,
				Ordered: f.TLS.Names, NeedRSA: needRSA(f.TLS.CipherSuites),
			}, f.TLS.Certificates...)
		}
	}
	for _, p := range c.Pools {
		if p.TLS != nil && p.TLS.Certificate != nil {
			add(chainSet{Key: "pool." + p.Name + ".tls.certificate", Kind: PoolCertificate}, *p.TLS.Certificate)
		}
	}
	if cert := c.Control.StatusCert; cert != nil {
		add(chainSet{Key: "control.status_certificate", Kind: StatusCertificate}, *cert)
	}
	return all
}

// needRSA reports whether some cipher suites are chosen, and all of them need an RSA key.
func needRSA(suites []uint16) bool {
	forCurves := func(id uint16) bool { return strings.Contains(tls.CipherSuiteName(id), "_ECDSA_") }
	return len(suites) > 0 && !slices.ContainsFunc(suites, forCurves)
}

// clientAuthoritiesOf returns a set for each client_ca_file. It has one file, without a name.
func clientAuthoritiesOf(c *Config) (all []chainSet) {
	for _, f := range c.Frontends {
		if f.TLS != nil && f.TLS.ClientCAs != nil {
			all = append(all, chainSet{
				Key: "frontend." + f.Name + ".tls.client_ca_file", Kind: Authority, Listen: f.Listen,
				Files: []chainFile{{PEM: f.TLS.ClientCAs}}, Damaged: slices.Contains(c.damagedCAs, accepted.Digest(f.TLS.ClientCAs)),
			})
		}
	}
	return all
}

func (s chainSet) chains() (all []certchain.Chain) {
	for _, f := range s.Files {
		all = append(all, certchain.Parse(f.PEM))
	}
	return all
}

// file returns the zero value if there is none of this name.
func (s chainSet) file(name string) chainFile {
	if i := slices.IndexFunc(s.Files, func(f chainFile) bool { return f.Name == name }); i >= 0 {
		return s.Files[i]
	}
	return chainFile{}
}

// counterpart returns the set that has the same clients as one of another summary, or the zero value.
func (s *Summary) counterpart(of chainSet) (found chainSet) {
	for _, set := range s.Chains {
		if set.Listen != "" && set.Listen == of.Listen && set.Kind == of.Kind {
			return set
		}
		if set.Key == of.Key {
			found = set
		}
	}
	return found
}

func (k ExpiryKind) usage() x509.ExtKeyUsage {
	if k == PoolCertificate {
		return x509.ExtKeyUsageClientAuth
	}
	return x509.ExtKeyUsageServerAuth
}

var publicRoots = sync.OnceValue(func() *x509.CertPool {
	system, _ := x509.SystemCertPool() // nil if they cannot be read
	return certchain.PublicRoots(system)
})

func (k ExpiryKind) clients() certchain.Clients {
	return certchain.Clients{Now: time.Now(), Usage: k.usage(), Public: publicRoots}
}

func (s chainSet) clients() certchain.Clients {
	clients := s.Kind.clients()
	clients.NeedRSA = s.NeedRSA
	return clients
}

// Refusals says why clients that accept the certificates of s would refuse those of new, or be refused.
func (s *Summary) Refusals(new *Summary) (all []string) {
	for _, is := range new.Chains {
		if was := s.counterpart(is); !slices.EqualFunc(was.Files, is.Files, chainFile.equal) {
			for _, why := range was.refusals(is) {
				all = append(all, is.Key+": "+why)
			}
		}
	}
	return all
}

func (s chainSet) refusals(next chainSet) []string {
	clients := next.clients()
	if next.Kind == Authority {
		if why := clients.Lockout(slices.Concat(s.chains()...), slices.Concat(next.chains()...)); why != "" {
			return []string{why}
		}
		if next.Damaged && len(s.Files) > 0 && certchain.Unrevoked(s.Files[0].PEM, next.Files[0].PEM) > 0 {
			return []string{"a part of the file is damaged, so revoked certificates would be accepted again"}
		}
		return slices.Concat(s.newStrayLists(next), s.newExpiredLists(next, clients.Now))
	}
	if clients.Refusals(s.chains(), next.chains(), next.Ordered) == nil {
		return nil
	}
	var sound []certchain.Chain // a flawed chain does not show whom clients trust
	for _, f := range s.Files {
		sound = append(sound, certchain.Parse(f.lastSound()))
	}
	return clients.Refusals(sound, next.chains(), next.Ordered)
}

// newStrayLists describes the revocation lists of next that match no authority, unless s has such a list of that issuer.
func (s chainSet) newStrayLists(next chainSet) (all []string) {
	known := certchain.StrayLists(s.file("").PEM)
	for _, issuer := range certchain.StrayLists(next.file("").PEM) {
		if !slices.Contains(known, issuer) {
			all = append(all, strayList(issuer))
		}
	}
	return all
}

// newExpiredLists describes the expired revocation lists of next, unless s refuses the clients of that issuer already.
func (s chainSet) newExpiredLists(next chainSet, now time.Time) (all []string) {
	known := certchain.ExpiredLists(s.file("").PEM, now)
	for _, issuer := range certchain.ExpiredLists(next.file("").PEM, now) {
		if !slices.Contains(known, issuer) {
			all = append(all, fmt.Sprintf("the revocation list of %q has expired, so all its clients would be refused", issuer))
		}
	}
	return all
}

// chainDifference says how the certificates that a key names have changed; "" if it names none.
func (s *Summary) chainDifference(new *Summary, key string) string {
	var parts []string
	was := s.counterpart(chainSet{Key: key})
	for _, f := range new.counterpart(chainSet{Key: key}).Files {
		if was.Kind == Authority {
			return certchain.AuthorityDifference(was.Files[0].PEM, f.PEM)
		}
		if old := was.file(f.Name); old.PEM != nil && !old.equal(f) {
			parts = append(parts, f.Name+": "+certchain.Difference(certchain.Parse(old.PEM), certchain.Parse(f.PEM)))
		}
	}
	if more := len(parts) - maxDetailed; more > 0 {
		parts = append(parts[:maxDetailed], "and "+plural.Count(more, "more file"))
	}
	return strings.Join(parts, "; ")
}

// FindFlaws returns why clients refuse certificates of frontends, by file. Only the chain that was there before may show that
// an intermediate certificate is missing, so s keeps the findings for the next call. before may be empty.
func (s *Summary) FindFlaws(before *Summary) map[string]string {
	flaws := map[string]string{}
	s.Chains = slices.Clone(s.Chains) // a copy of the summary keeps its own
	for k, set := range s.Chains {
		if set.Kind != FrontendCertificate {
			continue
		}
		set.Files = slices.Clone(set.Files)
		s.Chains[k] = set
		was := before.counterpart(set)
		for i, f := range set.Files {
			old := was.file(f.Name)
			flaw := old.Flaw
			if flaw != "" || !old.equal(f) { // this machine may have come to trust its root
				flaw = set.clients().Flaw(certchain.Parse(f.PEM), certchain.Parse(old.lastSound()))
			}
			if set.Files[i].Flaw = flaw; flaw != "" {
				flaws[f.Name], set.Files[i].Sound = flaw, old.lastSound()
			}
		}
	}
	return flaws
}

// Notes returns what the files alone cannot show to be right or wrong.
func (c *Config) Notes() (all []string) {
	for _, set := range chainSetsOf(c) {
		for i, chain := range set.chains() {
			doubt := set.clients().Doubt(chain)
			if set.Kind != PoolCertificate && doubt != "" && set.clients().Flaw(chain, nil) == "" {
				all = append(all, set.Files[i].Name+" "+doubt)
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
