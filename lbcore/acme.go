package lbcore

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"strings"
	"sync/atomic"
	"time"
)

// A Proof is the response to an ACME challenge: it shows a certificate authority that we control the domain Name. An
// HTTP challenge gets Text at the path /.well-known/acme-challenge/Token (RFC 8555, 8.3). A TLS challenge gets a
// certificate that is made from Text (RFC 8737).
type Proof struct {
	Name, Token, Text string
}

// Proofs is a set of responses to ACME challenges. A frontend that has it in FrontendConfig.Proofs serves them before
// any rule or limit looks at a request. Any goroutine may change the set at any time. The zero value is an empty set.
type Proofs struct {
	now atomic.Pointer[proofs]
}

// proofs is the content of a Proofs. It is immutable: Set replaces it as a whole.
type proofs struct {
	texts map[string][]byte      // by path
	certs map[string]*tls.Config // by name
}

const (
	challengePath = "/.well-known/acme-challenge/"
	alpnACME      = "acme-tls/1"
)

// acmeIdentifier is the X.509 extension that holds a proof (RFC 8737, 3).
var acmeIdentifier = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 31}

// Set replaces all proofs by list.
func (p *Proofs) Set(list []Proof) error {
	next := &proofs{texts: make(map[string][]byte), certs: make(map[string]*tls.Config)}
	for _, proof := range list {
		cert, err := proof.certificate()
		if err != nil {
			return fmt.Errorf("lbcore: proof for %s: %w", proof.Name, err)
		}
		next.texts[challengePath+proof.Token] = []byte(proof.Text)
		next.certs[strings.ToLower(proof.Name)] = &tls.Config{
			Certificates: []tls.Certificate{*cert}, NextProtos: []string{alpnACME}, MinVersion: tls.VersionTLS12, SessionTicketsDisabled: true,
		}
	}
	if len(list) == 0 {
		next = nil
	}
	p.now.Store(next)
	return nil
}

func (p *Proof) certificate() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(p.Text))
	value, err := asn1.Marshal(sum[:])
	if err != nil {
		return nil, err
	}
	now := time.Now()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: now.Add(-time.Hour), NotAfter: now.Add(24 * time.Hour), DNSNames: []string{p.Name},
		ExtraExtensions: []pkix.Extension{{Id: acmeIdentifier, Critical: true, Value: value}},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// text returns the proof for a request target, or nil. Without a proof the request is served as usual, since the
// challenge may be meant for a backend.
func (p *Proofs) text(target []byte) []byte {
	now := p.now.Load()
	if now == nil || !bytes.HasPrefix(target, []byte(challengePath)) {
		return nil
	}
	return now.texts[string(target)]
}

// config implements tls.Config.GetConfigForClient. A client that offers only the protocol acme-tls/1 is a certificate
// authority, and gets the certificate of the proof for its server name.
func (p *Proofs) config(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if len(hello.SupportedProtos) != 1 || hello.SupportedProtos[0] != alpnACME {
		return nil, nil
	}
	if now := p.now.Load(); now != nil {
		return now.certs[strings.ToLower(hello.ServerName)], nil
	}
	return nil, nil
}
