package e2e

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
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/acmetest"
)

// authorityVar makes the test binary a certificate authority. Its value is the directory with these files:
//
//	own.pem     the certificate of its HTTPS server, which has signed it itself
//	root.pem    the root certificate for those that it issues
//	hold        while this exists, the request that finishes an order gets no answer
//	finished    a line for each order that was finished
const authorityVar = "TANDEM_E2E_AUTHORITY"

const authorityAddr = "192.168.42.23"

func runAuthority(dir string) int {
	if err := serveAuthority(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return 1
}

func serveAuthority(dir string) error {
	a, err := acmetest.New(vip, 80, 443, log.New(os.Stderr, "", log.Lmicroseconds))
	if err != nil {
		return err
	}
	var finished atomic.Int32
	a.After = func(r *http.Request) {
		now := a.Finalized.Load()
		if !strings.HasPrefix(r.URL.Path, "/finalize-order/") || finished.Swap(now) == now { // or the nonce of this request was refused
			return
		}
		_ = appendTo(filepath.Join(dir, "finished"), "one\n")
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
		IPAddresses: []net.IP{net.ParseIP(authorityAddr)}, IsCA: true, BasicConstraintsValid: true,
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

// trusting configures a client that connects to a name and trusts the authority's certificates.
func trusting(t *testing.T, dir, name string) *tls.Config {
	t.Helper()
	root, err := os.ReadFile(filepath.Join(dir, "root.pem"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(root)
	return &tls.Config{ServerName: name, RootCAs: roots}
}

// If nothing listens on port 80, the proof is a TLS certificate. A single balancer needs no key for that.
func TestACertificateIsOrderedThroughPort443Alone(t *testing.T) {
	s := newSite(t)
	dir := s.authority()
	s.configured("lb1", fmt.Sprintf(`
[control]
state_dir = %q
[acme]
directory = "https://%s:14000%s"
ca_file = %q
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":443"
pool = "web"
tls = { names = ["www.example.com"] }
[pool.web]
`, filepath.Join(dir, "lb1"), authorityAddr, acmetest.DirectoryPath, filepath.Join(dir, "own.pem")))
	s.startApp("web1")
	s.until("clients trust the certificate", func() (bool, string) {
		_, _, err := s.tlsVIP(trusting(t, dir, "www.example.com"))
		return err == nil, fmt.Sprint(err)
	})
}

// The authority has issued a certificate, and the active loses power before any balancer has it. The backup, which
// knows of the order, takes the VIP and fetches the certificate. When the former active is back, it gets it from its
// peer.
func TestACertificateIsOrderedOnceThoughTheActiveLosesItsPower(t *testing.T) {
	s := newSite(t)
	dir := s.authority()
	write(t, filepath.Join(dir, "hold"), "")
	var once sync.Once
	release := func() { once.Do(func() { os.Remove(filepath.Join(dir, "hold")) }) }
	defer release()
	read := func(name string) string {
		data, _ := os.ReadFile(filepath.Join(dir, name))
		return string(data)
	}
	conf := func(lb string) string {
		return strings.Replace(pairConf(fmt.Sprintf("balancer_key_file = %q", s.keyFile(lb+".key", key('a')))), "[[vip]]", fmt.Sprintf(`
[control]
state_dir = %q
[acme]
directory = "https://%s:14000%s"
ca_file = %q
[[vip]]`, filepath.Join(dir, lb), authorityAddr, acmetest.DirectoryPath, filepath.Join(dir, "own.pem")), 1) + `
[[frontend]]
name = "https"
listen = ":443"
pool = "web"
[frontend.tls]
names = ["www.example.com"]
email = "admin@example.com"
`
	}
	file := func(lb string) string { return filepath.Join(dir, lb+".toml") }
	for _, lb := range []string{"lb1", "lb2"} {
		write(t, file(lb), conf(lb))
		s.start(lb, "lb", "--config", file(lb))
	}
	active := s.settled()

	// Until there is a certificate, clients can read why.
	_, state, err := s.tlsVIP(&tls.Config{ServerName: "www.example.com", InsecureSkipVerify: true})
	if err != nil || !strings.Contains(state.PeerCertificates[0].Subject.CommonName, "no certificate yet") {
		t.Errorf("before there is a certificate: %v, %v", state.PeerCertificates, err)
	}
	s.until("the authority has issued a certificate", func() (bool, string) { return read("finished") != "", "" })
	s.power(active, false)
	release()
	s.untilOwnedBy(other(active))

	shown := func(name string) (serial string) {
		t.Helper()
		s.until("clients trust the certificate for "+name, func() (bool, string) {
			_, state, err := s.tlsVIP(trusting(t, dir, name))
			if err == nil {
				serial = state.PeerCertificates[0].SerialNumber.String()
			}
			return err == nil, fmt.Sprint(err)
		})
		return serial
	}
	first := shown("www.example.com")

	s.power(active, true)
	s.start(active, "lb", "--config", file(active))
	s.untilFit(active)
	s.until("the one that was lost has it", func() (bool, string) {
		var st struct {
			Certificates []struct {
				Names    []string
				NotAfter time.Time `json:"not_after"`
			}
		}
		err := s.getJSON(active, "/v1/status", &st)
		return err == nil && len(st.Certificates) == 1 && !st.Certificates[0].NotAfter.IsZero(), fmt.Sprint(st, err)
	})
	if out, err := s.tandem(other(active), "handover"); err != nil {
		t.Fatalf("handover: %s, %v", out, err)
	}
	s.untilOwnedBy(active)
	if second := shown("www.example.com"); second != first || read("finished") != "one\n" {
		t.Errorf("certificates %s and %s; finished orders: %q", first, second, read("finished"))
	}

	// A reload adds a name. Only its certificate is ordered.
	for _, lb := range []string{"lb1", "lb2"} {
		write(t, file(lb), strings.Replace(read(lb+".toml"), `names = ["www.example.com"`, `names = ["www.example.com", "shop.example.com"`, 1))
		if out, err := s.tandem(lb, "reload"); err != nil || !strings.Contains(out, "frontend.https.tls.names") {
			t.Fatalf("reload of %s: %q, %v", lb, out, err)
		}
	}
	shown("shop.example.com")
	if again := shown("www.example.com"); again != first || read("finished") != "one\none\n" {
		t.Errorf("certificates %s and %s; finished orders: %q", first, again, read("finished"))
	}

	if out, err := s.tandem(other(active), "renew", "--new-key", "blog.example.com"); err == nil {
		t.Errorf("a name that is not ordered: %s", out)
	}
	_, err = s.tandem(other(active), "renew", "--new-key", "WWW.example.com")
	s.must(err)
	s.until("clients get another certificate", func() (bool, string) { return shown("www.example.com") != first, "" })
}
