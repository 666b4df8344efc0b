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
				read = diskAt(home)
			}
			if parts := old.renewal(set.clients(), read); parts != nil && !slices.Contains(renewed, old.Name) {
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

// RenewalsOnDisk returns the certificates of the bundle that are renewed on the disk, each with the files of its renewal.
func (b *Bundle) RenewalsOnDisk(home string) map[string]map[string]File {
	cfg, err := b.Parse(home)
	if err != nil {
		return nil // then nothing is known to be a certificate
	}
	return renewalsOnDisk(cfg, home, func(string) bool { return true })
}

// WaitingRenewals returns the files with a renewed certificate in whose place [Load] has read an applied copy.
func (c *Config) WaitingRenewals() []string { return c.waiting }

func (c Copies) waitingRenewals(cfg *Config, home string) []string {
	return slices.Sorted(maps.Keys(renewalsOnDisk(cfg, home, func(name string) bool { return c[Resolve(home, name)].Waits })))
}

func renewalsOnDisk(cfg *Config, home string, wanted func(name string) bool) map[string]map[string]File {
	all := map[string]map[string]File{}
	for _, set := range chainSetsOf(cfg) {
		for _, old := range set.Files {
			if !wanted(old.Name) {
				continue
			}
			if parts := old.renewal(set.clients(), diskAt(home)); parts != nil {
				all[old.Name] = parts
			}
		}
	}
	return all
}

// RivalKeys returns the paths of key files on the disk that would be read in place of the bundle's: a site.key that fits as well as
// its site.pem.key.
func (b *Bundle) RivalKeys(home string) (paths []string) {
	has := func(name string) bool { _, found := b.Files[name]; return found }
	for file := range b.Files {
		if !has(file + ".key") {
			continue
		}
		_, parts := readChain(file, func(name string) ([]byte, error) {
			if has(name) || !strings.HasSuffix(name, ".key") {
				return b.read(name)
			}
			return diskAt(home)(name)
		})
		for name := range parts {
			if !has(name) {
				paths = append(paths, Resolve(home, name))
			}
		}
	}
	return paths
}

func diskAt(home string) func(string) ([]byte, error) {
	return func(name string) ([]byte, error) { return readKeyFile(Resolve(home, name)) }
}

// renewal returns the files of the certificate and its key if read finds it renewed, and else nil.
func (f chainFile) renewal(clients certchain.Clients, read func(string) ([]byte, error)) map[string]File {
	if newer, parts := readChain(f.Name, read); newer != nil && renews(newer, certchain.Parse(f.PEM), clients) {
		return parts
	}
	return nil
}

// readChain returns the chain in a file, and the files that hold it and its key. The chain is nil if it cannot be used.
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
		clear(parts)
		if cert, ok := f.findPair(text{V: name}); ok {
			maps.DeleteFunc(parts, func(name string, _ File) bool { return slices.Contains(f.passedOver, name) })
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
