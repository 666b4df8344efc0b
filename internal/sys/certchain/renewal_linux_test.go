package certchain

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	ct "github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const www, shop = "www.example.com", "shop.example.com"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// curlAccepts reports whether curl gets both hosts from a server with this file.
func curlAccepts(t *testing.T, file, roots string, flags []string) bool {
	pair, err := tls.X509KeyPair([]byte(file), []byte(file))
	must(t, err)
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.TLS, s.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{pair}}, log.New(io.Discard, "", 0)
	s.StartTLS()
	defer s.Close()
	args := []string{"-q", "-sS", "--fail-early", "--noproxy", "*", "--cacert", roots, "--connect-to", "::" + s.Listener.Addr().String(), "https://" + www, "https://" + shop}
	out, err := exec.Command("curl", append(args, flags...)...).CombinedOutput()
	t.Logf("%.100s", out)
	return err == nil
}

func chainsOf(files ...string) (all []Chain) {
	for _, f := range files {
		all = append(all, Parse([]byte(f)))
	}
	return all
}

func TestTheVerdictOnARenewalIsThatOfCurl(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		testenv.Missing(t, "curl: apt-get install curl")
	}
	root, public, stranger := ct.Issue(nil, "Root", ct.CA), ct.Issue(nil, "Public", ct.CA), ct.Issue(nil, "Stranger", ct.CA)
	one, two := ct.Issue(root, "One", ct.CA), ct.Issue(root, "Two", ct.CA)
	leaf := func(by *ct.Cert, o ...ct.Option) *ct.Cert {
		return ct.Issue(by, www, append([]ct.Option{ct.Hosts(www, shop)}, o...)...)
	}
	full := func(by *ct.Cert, o ...ct.Option) string { return leaf(by, o...).File(by) }
	key := func(k crypto.Signer) ct.Option { return func(c *ct.Cert) { c.Key = k } }
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	weakKey, err := rsa.GenerateKey(rand.Reader, 1024)
	must(t, err)
	expired := ct.Valid(-9*ct.Day, -ct.Day)
	deep, present := ct.Issue(two, "Deep", ct.CA), full(one)
	roots := filepath.Join(t.TempDir(), "roots.pem")
	must(t, os.WriteFile(roots, []byte(ct.PEM(root, public)), 0o600))
	clients := Clients{Now: time.Now(), Usage: x509.ExtKeyUsageServerAuth, Public: Chain{public.Certificate}.pool}
	for _, c := range []struct{ name, was, is, says, flags string }{
		{"the same again", present, full(one), "", ""},
		{"another intermediate", present, full(two), "", ""},
		{"with the root", present, leaf(one).File(root, one), "", ""},
		{"without the root", leaf(one).File(one, root), present, "", ""},
		{"by the root itself", present, leaf(root).File(), "", ""},
		{"never an intermediate", leaf(root).File(), leaf(root).File(), "", ""},
		{"two intermediates", present, leaf(deep).File(two, deep), "", ""},
		{"a public authority", present, full(ct.Issue(public, "P1", ct.CA)), "", ""},
		{"a cross-signed root", present, leaf(stranger).File(ct.Issue(root, "Stranger", ct.CA, key(stranger.Key))), "", ""},
		{"a wildcard", present, full(one, ct.Hosts("*.example.com")), "", ""},
		{"capitals", present, full(one, ct.Hosts(www, "SHOP.example.com")), "", ""},
		{"to RSA", present, full(one, key(rsaKey)), "", ""},
		{"a lost name", present, full(one, ct.Hosts(www)), "no certificate is for " + shop, ""},
		{"a lost wildcard", full(one, ct.Hosts("*.example.com")), full(one, ct.Hosts(www)), "for *.example.com", ""},
		{"no intermediate", present, leaf(one).File(), "without the certificate of its issuer", ""},
		{"no new intermediate", present, leaf(two).File(), "\"Two\" is not in the file", ""},
		{"one of two intermediates", present, full(deep), "\"Two\" is not in the file", ""},
		{"a wrong intermediate", present, leaf(two).File(one), "wrong intermediate", ""},
		{"its namesake", present, leaf(one).File(ct.Issue(root, "One", ct.CA)), "wrong intermediate", ""},
		{"an expired intermediate", present, full(ct.Issue(root, "Old", ct.CA, expired)), "\"Old\" expired", ""},
		{"an issuer that is no authority", present, full(ct.Issue(root, "plain")), "cannot sign", ""},
		{"expired", present, full(one, expired), "it expired", ""},
		{"too early", present, full(one, ct.Valid(ct.Day, 9*ct.Day)), "not valid before", ""},
		{"for clients", present, full(one, func(c *ct.Cert) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }), "lacks serverAuth", ""},
		{"not for signatures", present, full(one, func(c *ct.Cert) { c.KeyUsage = x509.KeyUsageCRLSign }), "lacks digitalSignature", ""},
		{"another root", present, full(stranger), "neither public nor", ""},
		{"a root of the same name", present, leaf(ct.Issue(nil, "Root", ct.CA)).File(), "another key", ""},
		{"self-signed", present, leaf(nil).File(), "self-signed", ""},
		{"a short key", present, full(one, key(weakKey)), "1024 bits", "--ciphers DEFAULT@SECLEVEL=2"},
		{"from RSA", full(one, key(rsaKey)), present, "", "--tls-max 1.2"},
		{"from RSA, with only its ciphers", full(one, key(rsaKey)), present, "need RSA", "--tls-max 1.2 --ciphers aRSA"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if !curlAccepts(t, c.was, roots, strings.Fields(c.flags)) {
				t.Fatal("curl refuses the present certificate")
			}
			clients.NeedRSA = strings.HasSuffix(c.flags, "aRSA")
			got := strings.Join(clients.Refusals(chainsOf(c.was), chainsOf(c.is), nil), "\n")
			if accepts := curlAccepts(t, c.is, roots, strings.Fields(c.flags)); accepts != (got == "") || accepts != (c.says == "") || !strings.Contains(got, c.says) {
				t.Errorf("curl accepts it: %v; the verdict is %q, want %q", accepts, got, c.says)
			}
		})
	}
}

func TestAllCertificatesOfAFrontendAreJudgedTogether(t *testing.T) {
	root := ct.Issue(nil, "Root", ct.CA)
	file := func(name string, o ...ct.Option) string { return ct.Issue(root, name, o...).File() }
	both, expired := chainsOf(file(www, ct.Hosts(www, shop))), ct.Valid(-9*ct.Day, -ct.Day)
	address := func(c *ct.Cert) { c.IPAddresses = []net.IP{{192, 0, 2, 1}} }
	rare := func(c *ct.Cert) { c.Key = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)) }
	clients := Clients{Now: time.Now(), Usage: x509.ExtKeyUsageServerAuth, Public: x509.NewCertPool}
	for name, c := range map[string]struct {
		was, is []Chain
		ordered []string
		refused bool
	}{
		"a file for each name":  {both, chainsOf(file(www), file(shop)), nil, false},
		"one name is ordered":   {both, chainsOf(file(www)), []string{shop}, false},
		"a wildcard stands in":  {both, chainsOf(file(www, expired), file("*.example.com")), nil, false},
		"an expired one goes":   {chainsOf(file(www), file(shop, expired)), chainsOf(file(www)), nil, false},
		"self-signed as before": {chainsOf(ct.Issue(nil, www).File()), chainsOf(ct.Issue(nil, www).File()), nil, false},
		"a rare key as well":    {both, append(chainsOf(file(www, rare)), both...), nil, false},
		"only a rare key":       {both, chainsOf(file(www, rare), file(shop)), nil, true},
		"an address as a name":  {chainsOf(file(www, address)), chainsOf(file(www, ct.Hosts(www, "192.0.2.1"))), nil, true},
		"a bad one comes first": {both, append(chainsOf(ct.Issue(nil, www).File()), both...), nil, true},
	} {
		if got := clients.Refusals(c.was, c.is, c.ordered); (got != nil) != c.refused {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestAChainHasAFlawIfCurlFindsNoWayToARoot(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		testenv.Missing(t, "curl: apt-get install curl")
	}
	url := func(c *ct.Cert) { c.IssuingCertificateURL = []string{"http://ca.invalid/"} }
	root := ct.Issue(nil, "Root", ct.CA)
	young := ct.Issue(root, "Young", ct.CA, url)
	issuer := ct.Issue(young, "Issuer", ct.CA, url)
	leaf := ct.Issue(issuer, www, ct.Hosts(www, shop), url)
	quiet := ct.Issue(young, "Quiet", ct.CA)
	crossSigned := ct.Issue(ct.Issue(nil, "Retired", ct.CA), "Root", ct.CA, url, func(c *ct.Cert) { c.Key = root.Key })
	roots := filepath.Join(t.TempDir(), "roots.pem")
	must(t, os.WriteFile(roots, []byte(ct.PEM(root)), 0o600))
	clients := Clients{Now: time.Now(), Usage: x509.ExtKeyUsageServerAuth, Public: Chain{root.Certificate}.pool}
	for name, c := range map[string]struct{ file, says string }{
		"alone":              {leaf.File(), `its issuer "Issuer"`},
		"with its issuer":    {leaf.File(issuer), `"Young", the issuer of "Issuer"`},
		"without the middle": {leaf.File(issuer, root), `"Young", the issuer of "Issuer"`},
		"without its issuer": {leaf.File(young), "wrong intermediate"},
		"the same, no URL":   {ct.Issue(quiet, www, ct.Hosts(www, shop)).File(quiet, root), `"Young", the issuer of "Quiet"`},
		"whole":              {leaf.File(issuer, young), ""},
		"in another order":   {leaf.File(young, issuer), ""},
		"beyond the root":    {leaf.File(issuer, young, crossSigned), ""},
		"by the root itself": {ct.Issue(root, www, ct.Hosts(www, shop), url).File(), ""},
	} {
		got := clients.Flaw(Parse([]byte(c.file)), nil)
		if accepts := curlAccepts(t, c.file, roots, nil); accepts != (got == "") || !strings.Contains(got, c.says) {
			t.Errorf("%s: curl accepts it: %v; the flaw is %q, want %q", name, accepts, got, c.says)
		}
	}
	clients.Public = x509.NewCertPool
	private := Parse([]byte(leaf.File(issuer, young, root)))
	if flaw, doubt := clients.Flaw(private, nil), clients.Doubt(private); flaw != "" || !strings.Contains(doubt, `"Root"`) {
		t.Errorf("with a private root in the file, the flaw is %q and the doubt %q; want only a doubt", flaw, doubt)
	}
}
