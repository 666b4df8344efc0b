package apply

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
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
		p.install(Installation{Bundle: old})
		for _, c := range []*ct.Cert{ct.Issue(nil, "www"), first} {
			next := withSite("", site, ".pem.key", c)
			p.install(Installation{Bundle: next, Over: old})
			p.has(key, first.KeyPEM())
			p.install(Installation{Bundle: old, Over: next})
		}
	})
}

func TestARenewalThatWasNotAppliedOutlastsOtherVersions(t *testing.T) {
	insideAndOutside(t, func(t *testing.T, p place, site string) {
		first, second := ct.Issue(nil, "www", ct.Valid(-ct.Day, ct.Day)), ct.Issue(nil, "www")
		with := func(text string, c *ct.Cert) *config.Bundle { return withSite(text, site, ".key", c) }
		expect := func(next *config.Bundle, waiting ...string) {
			t.Helper()
			if b, _, err := config.Collect(p.path, p.path); err != nil || b.Sum() != next.Sum() {
				t.Fatalf("the next apply takes other files: %v", err)
			}
			if cfg, err := config.Load(p.path); err != nil || !slices.Equal(cfg.WaitingRenewals(), waiting) {
				t.Fatalf("the status does not remind of %q alone: %v", waiting, err)
			}
		}
		file := config.Resolve(p.path, site+".pem")
		p.install(Installation{Bundle: with("1", first)})
		p.write(file, ct.PEM(second))
		p.write(config.Resolve(p.path, site+".key"), second.KeyPEM())
		in := Installation{Path: p.path, Bundle: with("2", first), Over: with("1", first)}
		if edits := in.Edits(); len(edits) != 1 || !edits[0].Renewed {
			t.Errorf("%+v", edits)
		}
		p.install(in)
		p.install(Installation{Bundle: in.Over, Over: in.Bundle})
		expect(with("1", second), site+".pem")

		third := ct.Issue(nil, "www", func(c *ct.Cert) { c.Key = second.Key })
		p.write(file, ct.PEM(third))
		expect(with("1", third))
		p.install(Installation{Bundle: with("1", third), Over: in.Over})
		p.install(Installation{Bundle: in.Over, Over: with("1", third)}) // --old-certificates
		expect(in.Over)
	})
}
