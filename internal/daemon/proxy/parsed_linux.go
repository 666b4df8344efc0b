package proxy

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"weak"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
)

// A reload brings all certificates again, and many frontends or pools may name the same one. Each is parsed once, and
// shared for as long as anything uses it.
var (
	keyPairs          parseCache[keyPair]
	certPools         parseCache[x509.CertPool]
	clientAuthorities parseCache[authorities]
)

// parseCache finds values by the bytes that they were parsed from. It does not keep them alive.
type parseCache[T any] struct {
	values sync.Map // weak.Pointer[T] by SHA-256 digest
}

// get returns the value for these texts. It calls parse if there is none.
func (c *parseCache[T]) get(parse func() (*T, error), texts ...[]byte) (*T, error) {
	h := sha256.New()
	for _, text := range texts {
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(text))))
		h.Write(text)
	}
	digest := [sha256.Size]byte(h.Sum(nil))
	if known, ok := c.values.Load(digest); ok {
		if v := known.(weak.Pointer[T]).Value(); v != nil {
			return v, nil
		}
	}
	v, err := parse()
	if err != nil {
		return nil, err
	}
	entry := weak.Make(v)
	c.values.Store(digest, entry)
	runtime.AddCleanup(v, func(entry weak.Pointer[T]) { c.values.CompareAndDelete(digest, entry) }, entry)
	return v, nil
}

// keyPair holds the leaf of its certificate, so that each copy of cert keeps the keyPair in its cache.
type keyPair struct {
	cert tls.Certificate
	leaf x509.Certificate
}

func parseKeyPair(c settings.Certificate) (tls.Certificate, error) {
	pair, err := keyPairs.get(func() (*keyPair, error) {
		cert, err := tls.X509KeyPair(c.Chain, c.Key)
		if err != nil {
			return nil, err
		}
		pair := &keyPair{cert: cert, leaf: *cert.Leaf}
		pair.cert.Leaf = &pair.leaf
		return pair, nil
	}, c.Chain, c.Key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return pair.cert, nil
}

// parseCAs reads the authorities in a PEM text. whose names their purpose in the error.
func parseCAs(text []byte, whose string) (*x509.CertPool, error) {
	return certPools.get(func() (*x509.CertPool, error) {
		pool := x509.NewCertPool()
		if !pool.AppendCertsFromPEM(text) {
			return nil, errors.New("cannot read any CA certificate for " + whose)
		}
		return pool, nil
	}, text)
}

// authorities are those that sign the certificates of clients, with their revocation lists.
type authorities struct {
	pool    *x509.CertPool
	revoked func([]*x509.Certificate) error // nil: there are no lists
}

// check is a method, so that a configuration that has it keeps a in its cache.
func (a *authorities) check(chain []*x509.Certificate) error { return a.revoked(chain) }

func parseClientAuthorities(text []byte) (*authorities, error) {
	return clientAuthorities.get(func() (*authorities, error) {
		pool, err := parseCAs(text, "clients")
		if err != nil {
			return nil, err
		}
		revoked, err := certchain.Revocations(text)
		if err != nil {
			return nil, fmt.Errorf("the authorities for clients: %w", err)
		}
		return &authorities{pool, revoked}, nil
	}, text)
}
