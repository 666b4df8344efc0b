package apply

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	ct "github.com/tandem-lb/tandem/internal/test/certtest"
)

// withSite returns a version with a certificate in site + ".pem", and its key in a file with that ending.
func withSite(text, site, keyEnding string, c *ct.Cert) *config.Bundle {
	b := version(text)
	b.Text = append(b.Text, "[[frontend]]\nlisten = ':443'\npool = 'web'\ntls = { certificates = ['"+site+".pem'] }\n"...)
	b.Files[site+".pem"], b.Files[site+keyEnding] = config.File{Data: []byte(ct.PEM(c))}, config.File{Data: []byte(c.KeyPEM())}
	return b
}

func insideAndOutside(t *testing.T, test func(t *testing.T, p place, site string)) {
	t.Run("inside", func(t *testing.T) { test(t, newPlace(t), "site") })
	t.Run("outside", func(t *testing.T) { test(t, newPlace(t), filepath.Join(t.TempDir(), "site")) })
}

func TestAKeyFileThatIsLeftOverIsNoPartOfAVersion(t *testing.T) {
	insideAndOutside(t, func(_ *testing.T, p place, site string) {
		first, key := ct.Issue(nil, "www"), config.Resolve(p.path, site+".key")
		old := withSite("", site, ".key", first)
		p.write(key, first.KeyPEM())
		p.install(old)
		for _, c := range []*ct.Cert{ct.Issue(nil, "www"), first} {
			next := withSite("", site, ".pem.key", c)
			p.install(next)
			if p.has(key, first.KeyPEM()); p.loaded() != next.Sum() {
				p.t.Error("a start would read the other key file")
			}
			p.install(old)
		}
	})
}

func TestARenewalThatWasNotAppliedOutlastsOtherVersions(t *testing.T) {
	insideAndOutside(t, func(t *testing.T, p place, site string) {
		first, second := ct.Issue(nil, "www", ct.Valid(-ct.Day, ct.Day)), ct.Issue(nil, "www")
		with := func(text string, c *ct.Cert) *config.Bundle { return withSite(text, site, ".key", c) }
		expect := func(next *config.Bundle) {
			t.Helper()
			if b, _, err := config.Collect(p.path, p.path); err != nil || b.Sum() != next.Sum() || p.loaded() != next.Sum() {
				t.Fatalf("the next apply or start takes other files: %v", err)
			}
		}
		file := config.Resolve(p.path, site+".pem")
		p.install(with("1", first))
		p.write(file, ct.PEM(second))
		p.write(config.Resolve(p.path, site+".key"), second.KeyPEM())
		p.install(with("2", first))
		p.install(with("1", first))
		expect(with("1", second))

		third := ct.Issue(nil, "www", func(c *ct.Cert) { c.Key = second.Key })
		p.write(file, ct.PEM(third))
		expect(with("1", third))
		p.install(with("1", third))
		p.install(with("1", first)) // --old-certificates
		expect(with("1", first))
	})
}

func TestARenewalTakesOnlyCertificatesFromTheDraft(t *testing.T) {
	insideAndOutside(t, func(t *testing.T, p place, site string) {
		first, second := ct.Issue(nil, "www", ct.Valid(-ct.Day, ct.Day)), ct.Issue(nil, "www")
		old := withSite("in effect", site, ".key", first)
		p.install(old)
		p.write(p.path, "half an edi")
		p.write(p.in("balancer.key"), "")
		p.write(config.Resolve(p.path, site+".pem"), ct.PEM(second))
		p.write(config.Resolve(p.path, site+".key"), second.KeyPEM())
		inEffect, _ := json.Marshal(old)
		only := func(paths []string) *Only { return &Only{Home: p.path, Paths: paths} }
		for _, paths := range [][]string{nil, {config.Resolve(p.path, site+".pem"), config.Resolve(p.path, site+".key")}} {
			if _, sum, err := only(paths).Amend(inEffect); err != nil || sum != withSite("in effect", site, ".key", second).Sum() {
				t.Errorf("only %q brings other files: %v", paths, err)
			}
		}
		if _, _, err := only([]string{p.path}).Amend(inEffect); err == nil || !strings.Contains(err.Error(), "does not name") {
			t.Errorf("a file that is not named: %v", err)
		}
		p.write(config.Resolve(p.path, site+".key"), first.KeyPEM())
		renewal := only(nil)
		if _, sum, err := renewal.Amend(inEffect); err != nil || sum != old.Sum() || len(renewal.LeftOut) != 1 {
			t.Errorf("with the wrong key, it leaves out %q: %v", renewal.LeftOut, err)
		}
	})
}

func TestWithdrawnCredentialsStayWithdrawnInARollback(t *testing.T) {
	root, other := ct.Issue(nil, "Root", ct.CA), ct.Issue(nil, "Other", ct.CA)
	site, bob := ct.Issue(nil, "www"), ct.Issue(root, "bob")
	authorities := map[string]string{
		"root": ct.PEM(root), "both": ct.PEM(root, other), "revoked": ct.PEM(root) + root.Revoke(ct.Day, bob),
		"refreshed": ct.PEM(root) + root.Revoke(2*ct.Day, bob),
	}
	// A version is written as its authorities, its tokens and its users. A dash stands for none.
	with := func(text, words string) *config.Bundle {
		b, w := withSite(text, "site", ".key", site), strings.Fields(words)
		if w[0] != "-" {
			b.Text = bytes.Replace(b.Text, []byte("] }"), []byte("], client_ca_file = 'ca.pem' }"), 1)
			b.Files["ca.pem"] = config.File{Data: []byte(authorities[w[0]])}
		}
		var users []string
		for _, name := range w[2] {
			users = append(users, fmt.Sprintf("'%c:%s'", name, someHash))
		}
		b.Text = fmt.Appendf(b.Text, "[[frontend.filter]]\nauth = 'staff'\n[auth.staff]\nusers = [%s]\n", strings.Join(users, ", "))
		if w[1] != "-" {
			b.Text = append(b.Text, "[control]\nadmin_token_file = 'token'\n"...)
			b.Files["token"] = config.File{Data: keyFile(w[1])}
		}
		return b
	}
	for _, c := range []struct{ old, present, want string }{
		{"root a x", "revoked b x", "revoked b x"},
		{"revoked a x", "refreshed a x", "refreshed a x"},
		{"both ab x", "root b x", "root b x"},
		{"root a x", "both ab xy", "root a x"},
		{"revoked - x", "root a x", "revoked - x"},
		{"- a x", "root a x", "- a x"},
		{"- a x", "revoked a x", "refused: the clients whose certificates ca.pem revokes"},
		{"root a x", "root - x", "refused: the admin token"},
		{"root a xy", "root a x", "refused: the former password of y in auth.staff"},
	} {
		r := Review{Home: newPlace(t).path}
		old, _ := json.Marshal(with("old", c.old))
		present, _ := json.Marshal(with("present", c.present))
		got, err := r.Restore(Older{})(old, present)
		if why, refused := strings.CutPrefix(c.want, "refused: "); refused {
			if err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("%+v: %v", c, err)
			}
		} else if err != nil || got.Sum != with("old", c.want).Sum() {
			t.Errorf("%+v: it keeps %q: %v", c, got.Credentials, err)
		}
		if got, err := r.Restore(Older{Credentials: true})(old, present); err != nil || !bytes.Equal(got.Bundle, old) {
			t.Errorf("%+v: --old-credentials keeps %q: %v", c, got.Credentials, err)
		}
	}
}

const someHash = "$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC"

func TestAStartKeepsANewCertificateAndItsKeyBesideABadFile(t *testing.T) {
	p, renewed := newPlace(t), ct.Issue(nil, "www")
	p.install(withSite("", "site", ".key", ct.Issue(nil, "www")))
	p.write(p.in("site.pem"), ct.PEM(renewed))
	p.write(p.in("site.key"), renewed.KeyPEM())
	p.write(p.in("balancer.key"), "half a ke")
	cfg, err := config.LoadForStart(p.path, accepted.Saved, config.Overrides{Name: "lb1"})
	if err != nil || cfg.Bundle().Sum() != withSite("", "site", ".key", renewed).Sum() {
		t.Errorf("it starts with other files: %v", err)
	}
}
