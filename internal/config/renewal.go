package config

import (
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
)

// Renewed returns the bundle with the renewals that later has, and the names of those certificates. A renewal is a
// certificate in the same file that lasts longer, is for all hosts of the old one, and is accepted by its clients. A
// file that later lacks is read from the disk. Both bundles belong at home.
func (b *Bundle) Renewed(later *Bundle, home string) (_ *Bundle, renewed []string, err error) {
	return b.withCertificates(home, func(old chainFile, clients certchain.Clients) map[string]File {
		if _, inLater := later.Files[old.Name]; inLater {
			return old.renewal(clients, later.read)
		}
		return old.renewal(clients, func(name string) ([]byte, error) { return readKeyFile(Resolve(home, name)) })
	})
}

// WithDraftCertificates returns the bundle with the certificates and their keys that the draft at home has. One that
// cannot be used must not hold up the others, so it is left out and named. So is one that was refused before, unless it
// is a renewal.
func (b *Bundle) WithDraftCertificates(home string) (_ *Bundle, leftOut []string, _ error) {
	record, err := readRecord(home)
	if err != nil {
		return nil, nil, err
	}
	reading := record.Look(accepted.Saved)
	saved, draft := readerFor(reading, home).read, readerFor(reading.As(accepted.Draft), home).read
	next, _, err := b.withCertificates(home, func(old chainFile, clients certchain.Clients) map[string]File {
		if parts := old.renewal(clients, draft); parts != nil {
			return parts
		}
		chain, parts := readChain(old.Name, saved)
		drafted, _ := readChain(old.Name, draft)
		if isAll := drafted != nil && slices.EqualFunc(chain, drafted, (*x509.Certificate).Equal); !isAll {
			leftOut = append(leftOut, old.Name)
		}
		return parts
	})
	slices.Sort(leftOut)
	return next, slices.Compact(leftOut), err
}

// WithDraftFiles returns the bundle with the contents that the draft at home has for some of its files. Each path is
// that of a file that the bundle names or would find, or of a directory with such files. Where a pattern finds the
// files, new and deleted ones count, too. except has the absolute paths of files to leave as they are.
func (b *Bundle) WithDraftFiles(paths []string, home string, except ...string) (*Bundle, error) {
	record, err := readRecord(home)
	if err != nil {
		return nil, err
	}
	isIn := func(name, path string) bool {
		return strings.HasPrefix(Resolve(home, name)+"/", strings.TrimSuffix(Absolute(path), "/")+"/")
	}
	for _, path := range paths {
		named := slices.ContainsFunc(slices.Collect(maps.Keys(b.Files)), func(name string) bool {
			return isIn(name, path)
		})
		findable := slices.ContainsFunc(b.Patterns, func(p accepted.Pattern) bool {
			p = resolvePattern(home, p)
			return isIn(p.Dir, path) || p.Matches(Absolute(path)) || p.Matches(Absolute(path)+"/"+p.Below)
		})
		if _, err := os.Stat(path); err != nil && !(named && findable) {
			return nil, err
		}
		if !named && !findable {
			return nil, fmt.Errorf("the configuration in effect does not name %s", Absolute(path))
		}
	}
	draft := readerFor(record.Look(accepted.Draft), home)
	isChosen := func(name string) bool {
		return !slices.Contains(except, Resolve(home, name)) &&
			slices.ContainsFunc(paths, func(path string) bool { return isIn(name, path) })
	}
	takesFound := false // a site or a certificate, which may need files that the bundle lacks
	list := func(p accepted.Pattern) ([]string, error) {
		kept, _ := b.list(p)
		drafted, err := draft.list(p)
		concerns := func(path string) bool { return isIn(Absolute(path), Resolve(home, p.Dir)) }
		if err != nil && (isChosen(p.Dir) || slices.ContainsFunc(paths, concerns)) {
			return nil, err
		}
		drafted = slices.DeleteFunc(drafted, func(name string) bool { return !isChosen(name) })
		takesFound = takesFound || len(drafted) > 0
		return slices.Sorted(slices.Values(append(slices.DeleteFunc(kept, isChosen), drafted...))), nil
	}
	read := func(name string) ([]byte, error) {
		if _, has := b.Files[name]; isChosen(name) || !has && takesFound {
			return draft.read(name)
		}
		return b.read(name)
	}
	_, next, err := parseBundle(home, b.Text, reader{read, list})
	return next, err
}

// withCertificates returns the bundle with other certificates, and their names. replacement returns the files of a
// certificate and its key, or nil if the old one stays.
func (b *Bundle) withCertificates(home string, replacement func(chainFile, certchain.Clients) map[string]File) (*Bundle, []string, error) {
	was, err := b.Parse(home)
	if err != nil {
		return nil, nil, err
	}
	files := maps.Clone(b.Files)
	var replaced []string
	for _, set := range chainSetsOf(was) {
		for _, old := range set.Files {
			if parts := replacement(old, set.clients()); parts != nil && !slices.Contains(replaced, old.Name) {
				replaced = append(replaced, old.Name)
				maps.Copy(files, parts)
			}
		}
	}
	if replaced == nil {
		return b, nil, nil
	}
	slices.Sort(replaced)
	_, b, err = parseBundle(home, b.Text, (&Bundle{Files: files}).reader())
	return b, replaced, err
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
