package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Renewed returns the bundle with the renewals that later has, and the names of those certificates. A renewal is a certificate
// in the same file that lasts longer, and is for all hosts of the old one. A file that later lacks is read from the disk. Both
// bundles belong at home.
func (b *Bundle) Renewed(later *Bundle, home string) (_ *Bundle, renewed []string, err error) {
	was, err := b.Parse(home)
	if err != nil {
		return nil, nil, err
	}
	files := maps.Clone(b.Files)
	for name, old := range was.certificates() {
		key := strings.TrimSuffix(name, path.Ext(name)) + ".key"
		if dir, ok := strings.CutSuffix(name, "/fullchain.pem"); ok {
			key = dir + "/privkey.pem"
		}
		newer := map[string]File{}
		_, inLater := later.Files[name]
		for _, part := range []string{name, key} {
			if inLater {
				if f, found := later.Files[part]; found {
					newer[part] = f
				}
			} else if data, err := readKeyFile(Resolve(home, part)); err == nil || errors.Is(err, errTooOpen) {
				newer[part] = File{Data: data, Public: err != nil}
			}
		}
		pair, err := tls.X509KeyPair(newer[name].Data, slices.Concat(newer[name].Data, []byte("\n"), newer[key].Data))
		if err == nil && renews(pair.Leaf, old) {
			renewed = append(renewed, name)
			maps.Copy(files, newer)
		}
	}
	if renewed == nil {
		return b, nil, nil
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
	if !newer.NotAfter.After(old.NotAfter) {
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
