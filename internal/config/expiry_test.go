package config

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io/fs"
	"maps"
	"strings"
	"testing"
	"time"

	ct "github.com/tandem-lb/tandem/internal/test/certtest"
)

func TestWhatIsSaidOfCertificateFiles(t *testing.T) {
	const conf = `
vip = [{ address = "192.168.42.42" }]
frontend = [{ listen = ":443", pool = "web", tls = { certificates = ["site.pem"], client_ca_file = "clients.pem" } }]
pool.web.tls = { ca_file = "backends.pem", certificate = "own.pem" }
control.status_certificate = "status.pem"
`
	type disk = map[string]string
	root, expired := ct.Issue(nil, "Root", ct.CA), ct.Valid(-9*ct.Day, -ct.Day)
	one, old := ct.Issue(root, "One", ct.CA), ct.Issue(root, "Old", ct.CA, expired)
	site := ct.Issue(one, "www")
	file := func(o ct.Option) string { return ct.Issue(one, "www", o).File(one) }
	public := ct.Issue(one, "www", func(c *ct.Cert) { c.IssuingCertificateURL = []string{"http://ca.example/one"} })
	der, _ := pem.Decode([]byte(root.Revoke(ct.Day, one)))
	private := ct.Issue(ct.Issue(nil, "Company", ct.CA), "Private", ct.CA)
	trusted := x509.NewCertPool()
	trusted.AddCert(root.Certificate)
	system := publicRoots
	publicRoots = func() *x509.CertPool { return trusted }
	t.Cleanup(func() { publicRoots = system })
	for i, c := range []struct {
		files disk
		says  string
	}{
		{disk{"site.pem": ct.PEM(site, one), "site.pem.key": site.KeyPEM()}, ""},
		{disk{"site.pem": ct.PEM(site, one), "site.pem.key": site.KeyPEM(), "site.key": old.KeyPEM()}, ""},
		{disk{"site.pem": ct.PEM(site, one), "site.pem.key": one.KeyPEM(), "site.key": site.KeyPEM()}, ""},
		{disk{"site.pem": file(ct.Valid(-time.Hour, 159*time.Hour))}, ""},
		{disk{"site.pem": file(ct.Valid(-110*time.Hour, 50*time.Hour))}, "site.pem expires on"},
		{disk{"site.pem": site.File()}, "only clients that trust \"One\""},
		{disk{"site.pem": public.File()}, "without the certificate of its issuer"},
		{disk{"site.pem": site.File(root)}, "wrong intermediate"},
		{disk{"site.pem": ct.Issue(old, "www").File(old)}, "intermediate certificate \"Old\" in site.pem expired"},
		{disk{"clients.pem": ct.PEM(root, old)}, "authority \"Old\" in clients.pem expired"},
		{disk{"clients.pem": ct.PEM(old, ct.Issue(root, "Old", ct.CA))}, ""},
		{disk{"clients.pem": ct.PEM(root) + root.Revoke(5*ct.Day)}, ""},
		{disk{"clients.pem": ct.PEM(root) + root.Revoke(-ct.Day)}, "all clients of that authority are refused"},
		{disk{"clients.pem": ct.PEM(root) + root.Revoke(-ct.Day) + root.Revoke(5*ct.Day)}, ""},
		{disk{"clients.pem": ct.PEM(root) + ct.Issue(nil, "Stranger", ct.CA).Revoke(5*ct.Day)}, "matches no authority"},
		{disk{"clients.pem": ct.PEM(root) + "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n"}, "list is damaged"},
		{disk{"backends.pem": ct.PEM(root) + root.Revoke(ct.Day)}, "has no effect"},
		{disk{"clients.pem": ct.PEM(root) + string(der.Bytes[:99])}, "binary data"},
		{disk{"site.pem": ct.Issue(private, "www").File(private)}, "leads to no root that this machine trusts"},
		{disk{"backends.pem": ct.PEM(old)}, "backends.pem expired"},
		{disk{"backends.pem": strings.Repeat(ct.PEM(root), 30) + ct.PEM(old)}, ""},
		{disk{"own.pem": file(expired)}, "own.pem expired"},
		{disk{"status.pem": file(expired)}, "status.pem expired"},
	} {
		all := disk{"site.pem": site.File(one), "own.pem": site.File(one), "status.pem": site.File(one), "clients.pem": ct.PEM(root), "backends.pem": ct.PEM(root)}
		maps.Copy(all, c.files)
		cfg, err := Parse("tandem.toml", []byte(conf), func(name string) ([]byte, error) {
			if text, found := all[name]; found {
				return []byte(text), nil
			}
			return nil, fs.ErrNotExist
		})
		if isError := c.says == "list is damaged" || c.says == "binary data"; isError != (err != nil) {
			t.Fatalf("case %d: %v", i, err)
		}
		if err != nil {
			if !strings.Contains(err.Error(), c.says) {
				t.Errorf("case %d: %v, want %q", i, err, c.says)
			}
			continue
		}
		said := cfg.Notes()
		for _, w := range cfg.Warnings {
			said = append(said, w.Msg)
		}
		if len(said) != min(1, len(c.says)) || !strings.Contains(fmt.Sprint(said), c.says) {
			t.Errorf("case %d: %q, want %q", i, said, c.says)
		}
	}
}
