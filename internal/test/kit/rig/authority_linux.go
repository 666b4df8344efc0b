package rig

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/acmetest"
)

// authorityVar makes the test binary a certificate authority. Its value is the directory with these files:
//
//	own.pem     the certificate of its HTTPS server, which has signed it itself
//	root.pem    the root certificate for those that it issues
//	hold        while this exists, the request that finishes an order gets no answer
//	finished    a line for each order that was finished
const authorityVar = "TANDEM_E2E_AUTHORITY"

const AuthorityAddr = "192.168.42.23"

func runAuthority(dir string) int {
	if err := serveAuthority(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return 1
}

func serveAuthority(dir string) error {
	a, err := acmetest.New(VIP, 80, 443, log.New(os.Stderr, "", log.Lmicroseconds))
	if err != nil {
		return err
	}
	var finished atomic.Int32
	a.After = func(r *http.Request) {
		now := a.Finalized.Load()
		if !strings.HasPrefix(r.URL.Path, "/finalize-order/") || finished.Swap(now) == now { // or the nonce of this request was refused
			return
		}
		_ = AppendTo(filepath.Join(dir, "finished"), "one\n")
		for {
			if _, err := os.Stat(filepath.Join(dir, "hold")); err != nil {
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.ParseIP(AuthorityAddr)}, IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	for name, data := range map[string][]byte{"root.pem": a.Root(), "own.pem": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o644); err != nil {
			return err
		}
	}
	l, err := tls.Listen("tcp", ":14000", &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}})
	if err != nil {
		return err
	}
	return http.Serve(l, a)
}

// Trusting configures a client that connects to a name and trusts the authority's certificates.
func Trusting(t *testing.T, dir, name string) *tls.Config {
	t.Helper()
	root, err := os.ReadFile(filepath.Join(dir, "root.pem"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(root)
	return &tls.Config{ServerName: name, RootCAs: roots}
}

// Authority starts an authority in web3, and returns the directory of its files.
func (s *Site) Authority() (dir string) {
	s.T.Helper()
	dir = s.T.TempDir()
	Write(s.T, filepath.Join(dir, "finished"), "")
	s.Logs["web3"] = new(testsite.Tail)
	if _, err := s.Hosts["web3"].Start(lab.Command{Env: append(os.Environ(), authorityVar+"="+dir), Stderr: s.Logs["web3"]}); err != nil {
		s.T.Fatal(err)
	}
	s.Until("the authority is there", func() (bool, string) {
		_, err := os.Stat(filepath.Join(dir, "own.pem"))
		return err == nil, fmt.Sprint(err)
	})
	return dir
}

// TLSFile writes a self-signed certificate for www.example, and its key.
func TLSFile(t testing.TB, file string, serial int64) *x509.CertPool {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(serial), DNSNames: []string{"www.example"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(30 * 24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	out := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
	Write(t, file, out)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(out))
	return roots
}
