package lbcore_test

import (
	"crypto/sha256"
	"crypto/tls"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestProofsAreShownBeforeAnythingElse(t *testing.T) {
	proofs := new(lbcore.Proofs)
	cert := newAuthority(t).sign("www.example.com")
	backend := httpBackend(t, "b", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "backend") })
	frontend := func(set func(*lbcore.FrontendConfig)) *testbed {
		return newTestbed(t, one(backend), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.Proofs = proofs
			set(f)
		})
	}
	plain := frontend(func(*lbcore.FrontendConfig) {})
	redirects := frontend(func(f *lbcore.FrontendConfig) { f.RedirectHTTPS = 443 })
	secure := frontend(func(f *lbcore.FrontendConfig) {
		f.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{cert}, StrictSNI: true}
	})
	get := func(l *testbed, path string) string {
		t.Helper()
		c := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
		resp, err := c.Get(l.url(path))
		must(t, err)
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		must(t, err)
		return string(b)
	}
	const path = "/.well-known/acme-challenge/token"
	if got := get(plain, path); got != "backend" {
		t.Errorf("without proofs: %q", got)
	}
	must(t, proofs.Set([]lbcore.Proof{{Name: "www.example.com", Token: "token", Text: "text"}}))
	if a, b := get(plain, path), get(redirects, path); a != "text" || b != "text" {
		t.Errorf("%q and %q", a, b)
	}
	if a, b := get(plain, path+"s"), get(plain, "/"); a != "backend" || b != "backend" {
		t.Errorf("others get %q and %q", a, b)
	}

	shake := func(name string, protocols ...string) (tls.ConnectionState, error) {
		conn, err := tls.Dial("tcp", secure.addr, &tls.Config{ServerName: name, NextProtos: protocols, InsecureSkipVerify: true})
		if err != nil {
			return tls.ConnectionState{}, err
		}
		defer conn.Close()
		return conn.ConnectionState(), nil
	}
	s, err := shake("WWW.example.com", "acme-tls/1")
	must(t, err)
	sum := sha256.Sum256([]byte("text"))
	ext := s.PeerCertificates[0].Extensions
	if e := ext[len(ext)-1]; s.NegotiatedProtocol != "acme-tls/1" || !e.Critical || e.Id.String() != "1.3.6.1.5.5.7.1.31" || string(e.Value[2:]) != string(sum[:]) {
		t.Errorf("%q, %v", s.NegotiatedProtocol, ext)
	}
	if s, err := shake("www.example.com", "http/1.1"); err != nil || !s.PeerCertificates[0].Equal(cert.Leaf) {
		t.Errorf("others get %v, %v", s.PeerCertificates, err)
	}
	if _, err := shake("other.example.com", "acme-tls/1"); err == nil {
		t.Error("there is a proof for a name without one")
	}
	must(t, proofs.Set(nil))
	if got := get(plain, path); got != "backend" {
		t.Errorf("when it is over: %q", got)
	}
}

// A client that looks at a proof is not asked for a certificate, and so may do nothing else.
func TestAProofIsNoWayAroundClientCertificates(t *testing.T) {
	proofs, a := new(lbcore.Proofs), newAuthority(t)
	must(t, proofs.Set([]lbcore.Proof{{Name: "www.example.com", Token: "token", Text: "text"}}))
	for _, mode := range []lbcore.Mode{lbcore.ModeHTTP, lbcore.ModeTCP} {
		l := newTestbed(t, one(httpBackend(t, "b", hello("backend"))), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.Mode, f.Proofs = mode, proofs
			f.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("www.example.com")}, ClientCerts: lbcore.ClientCertsRequired, ClientCAs: a.pool()}
		})
		c, err := l.dialTLS(&tls.Config{ServerName: "www.example.com", NextProtos: []string{"acme-tls/1"}, InsecureSkipVerify: true})
		must(t, err)
		must(t, c.SetDeadline(time.Now().Add(testenv.Patience)))
		_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\n\r\n") // fails if the proxy was quicker
		if got, _ := io.ReadAll(c); len(got) > 0 {
			t.Errorf("mode %v: it is answered %q", mode, got)
		}
	}
}
