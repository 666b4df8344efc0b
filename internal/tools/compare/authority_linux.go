package compare

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
)

// mockName is the common name of the certificates that are made here.
const mockName = "tandem-compare"

// authorities stand in for the ca-files of the old file, whose keys nobody here has. They sign the certificates of mocks
// and clients. Tandem gets a stand-in only where its file names the same path as HAProxy reads.
type authorities struct {
	byName  map[string]*authority // by the word after ca-file
	unknown *authority            // nobody trusts it
}

type authority struct {
	tls.Certificate
	real, file string // the path that it stands in for, and its own
}

// newAuthorities makes a stand-in in dir for each file that exists.
func newAuthorities(dir string, paths map[string]string) (*authorities, error) {
	all := &authorities{byName: map[string]*authority{}, unknown: new(authority)}
	var err error
	if all.unknown.Certificate, err = certify(nil, nil); err != nil {
		return nil, err
	}
	byPath := map[string]*authority{}
	for name, path := range paths {
		if _, err := os.Stat(path); err != nil {
			continue
		}
		if byPath[path] == nil {
			a := &authority{real: path, file: filepath.Join(dir, fmt.Sprintf("ca-%d.pem", len(byPath)))}
			if a.Certificate, err = certify(nil, nil); err != nil {
				return nil, err
			}
			if err := os.WriteFile(a.file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Leaf.Raw}), 0o644); err != nil {
				return nil, err
			}
			byPath[path] = a
		}
		all.byName[name] = byPath[path]
	}
	return all, nil
}

// certify makes a certificate for some names; without a signer, that of an authority.
func certify(signer *tls.Certificate, names []string) (c tls.Certificate, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return c, err
	}
	t := &x509.Certificate{Subject: pkix.Name{CommonName: mockName}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour), BasicConstraintsValid: true}
	for _, name := range names {
		if hostName().MatchString(name) {
			t.DNSNames = append(t.DNSNames, name)
		}
	}
	if signer == nil {
		t.IsCA, t.KeyUsage, t.Subject.CommonName = true, x509.KeyUsageCertSign|x509.KeyUsageDigitalSignature, rand.Text()
		signer = &tls.Certificate{Leaf: t, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, t, signer.Leaf, &key.PublicKey, signer.PrivateKey)
	if err != nil {
		return c, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

var hostName = lazyregexp.New(`^[A-Za-z0-9_.-]*[A-Za-z][A-Za-z0-9_.-]*$`)

// sign makes a certificate that the ca-file of that name trusts, if there is one.
func (all *authorities) sign(name string, hosts []string) (*tls.Certificate, error) {
	by := all.byName[name]
	if by == nil {
		by = all.unknown
	}
	c, err := certify(&by.Certificate, hosts)
	return &c, err
}

// client returns what a client shows to a bind with that ca-file.
func (all *authorities) client(name string, which certificateKind) (*tls.Certificate, error) {
	switch {
	case which == none || name == "":
		return new(tls.Certificate), nil
	case which == foreign:
		name = ""
	}
	return all.sign(name, nil)
}

func (all *authorities) rewriteHAProxy(text []byte) []byte {
	for name, a := range all.byName {
		text = regexp.MustCompile(`(\sca-file\s+)["']?`+regexp.QuoteMeta(name)+`["']?(\s|$)`).ReplaceAll(text, []byte("${1}"+a.file+"${2}"))
	}
	return text
}

func (all *authorities) rewriteTandem(text string) string {
	for _, a := range all.byName {
		text = strings.ReplaceAll(text, "ca_file = "+strconv.Quote(a.real), "ca_file = "+strconv.Quote(a.file))
	}
	return text
}
