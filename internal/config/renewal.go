package config

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Renewed returns the bundle with the renewals that later has, and the names of those certificates. A renewal is a certificate
// in the same file that lasts longer, and is for all hosts of the old one. Both bundles belong at home.
func (b *Bundle) Renewed(later *Bundle, home string) (_ *Bundle, renewed []string, err error) {
	was, err := b.Parse(home)
	if err != nil {
		return nil, nil, err
	}
	is, err := later.Parse(home)
	if err != nil {
		return nil, nil, err
	}
	files, newer := maps.Clone(b.Files), is.certificates()
	for name, old := range was.certificates() {
		if !renews(newer[name], old) {
			continue
		}
		renewed = append(renewed, name)
		key := strings.TrimSuffix(name, path.Ext(name)) + ".key"
		if dir, ok := strings.CutSuffix(name, "/fullchain.pem"); ok {
			key = dir + "/privkey.pem"
		}
		for _, part := range []string{name, key} {
			if f, found := later.Files[part]; found {
				files[part] = f
			}
		}
	}
	slices.Sort(renewed)
	_, b, err = parseBundle(home, b.Text, (&Bundle{Files: files}).read)
	return b, renewed, err
}

// certificates returns all certificates that the balancer shows, by the names of their files.
func (c *Config) certificates() map[string]*x509.Certificate {
	all := map[string]*x509.Certificate{}
	add := func(cert *settings.Certificate) {
		if cert == nil {
			return
		}
		if pair, err := tls.X509KeyPair(cert.Chain, cert.Key); err == nil {
			all[cert.File] = pair.Leaf
		}
	}
	for _, f := range c.Frontends {
		for i := 0; f.TLS != nil && i < len(f.TLS.Certificates); i++ {
			add(&f.TLS.Certificates[i])
		}
	}
	for _, p := range c.Pools {
		if p.TLS != nil {
			add(p.TLS.Certificate)
		}
	}
	add(c.Control.StatusCert)
	return all
}

func renews(newer, old *x509.Certificate) bool {
	if newer == nil || !newer.NotAfter.After(old.NotAfter) {
		return false
	}
	hosts := hostsOf(newer)
	return !slices.ContainsFunc(hostsOf(old), func(host string) bool { return !slices.Contains(hosts, host) })
}

func hostsOf(cert *x509.Certificate) []string {
	hosts := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	if hosts == nil { // as in a certificate for backends
		return []string{cert.Subject.CommonName}
	}
	return hosts
}
