package config

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/certchain"
)

// Renewed returns the bundle with the renewals that later has, and the names of those certificates. A renewal is a certificate
// in the same file that lasts longer, is for all hosts of the old one, and is accepted by its clients. A file that later lacks is
// read from the disk. Both bundles belong at home.
func (b *Bundle) Renewed(later *Bundle, home string) (_ *Bundle, renewed []string, err error) {
	was, err := b.Parse(home)
	if err != nil {
		return nil, nil, err
	}
	files := maps.Clone(b.Files)
	for _, set := range chainSetsOf(was) {
		for _, old := range set.Files {
			read := later.read
			if _, inLater := later.Files[old.Name]; !inLater {
				read = func(name string) ([]byte, error) { return readKeyFile(Resolve(home, name)) }
			}
			newer, parts := readChain(old.Name, read)
			if newer != nil && !slices.Contains(renewed, old.Name) && renews(newer, certchain.Parse(old.PEM), set.Kind.clients()) {
				renewed = append(renewed, old.Name)
				maps.Copy(files, parts)
			}
		}
	}
	if renewed == nil {
		return b, nil, nil
	}
	slices.Sort(renewed)
	_, b, err = parseBundle(home, b.Text, (&Bundle{Files: files}).read)
	return b, renewed, err
}

// readChain returns the chain in a file, and the files that were read for it and its key. The chain is nil if it cannot be used.
func readChain(file string, read func(string) ([]byte, error)) (certchain.Chain, map[string]File) {
	parts := map[string]File{}
	f := files{read: func(name string) ([]byte, error) {
		data, err := read(name)
		if err == nil || errors.Is(err, errTooOpen) {
			parts[name] = File{Data: data, Public: err != nil}
		}
		return data, err
	}}
	names := []string{file}
	if dir, ok := strings.CutSuffix(file, "/fullchain.pem"); ok {
		names = []string{dir + "/", file}
	}
	for _, name := range names {
		if cert, ok := f.findPair(text{V: name}); ok {
			return certchain.Parse(cert.Chain), parts
		}
	}
	return nil, nil
}

func renews(newer, old certchain.Chain, clients certchain.Clients) bool {
	hosts := hostsOf(newer)
	return newer[0].NotAfter.After(old[0].NotAfter) &&
		!slices.ContainsFunc(hostsOf(old), func(host string) bool { return !slices.Contains(hosts, host) }) &&
		clients.Refusals([]certchain.Chain{old}, []certchain.Chain{newer}, nil) == nil
}

func hostsOf(c certchain.Chain) []string {
	if hosts := c.Hosts(); hosts != nil {
		return hosts
	}
	return []string{c[0].Subject.CommonName} // as in a certificate for backends
}
