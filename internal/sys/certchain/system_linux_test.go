package certchain

import (
	"bytes"
	"crypto/x509"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/certtest"
)

func TestTheSystemsRootsChangeOnlyAtAReload(t *testing.T) {
	bundle, dir := filepath.Join(t.TempDir(), "bundle"), t.TempDir()
	t.Setenv("SSL_CERT_FILE", bundle)
	t.Setenv("SSL_CERT_DIR", os.DevNull+":"+dir)
	t.Cleanup(func() { systemRoots.pool = nil })
	company, link := filepath.Join(dir, "company.pem"), filepath.Join(dir, "1a2b3c4d.0")
	newRoot := func() []byte { return []byte(certtest.PEM(certtest.Issue(nil, "root", certtest.CA))) }
	a, b := newRoot(), newRoot()
	for _, step := range []struct {
		name  string
		do    func() error
		want  [][]byte
		fails bool
	}{
		{"a bundle that is cut from the start", func() error { return os.WriteFile(bundle, slices.Concat(b, a[:99]), 0o600) }, [][]byte{b}, false},
		{"it is emptied", func() error { return os.WriteFile(bundle, nil, 0o600) }, [][]byte{b}, true},
		{"a bundle", func() error { return os.WriteFile(bundle, a, 0o600) }, [][]byte{a}, false},
		{"another root", func() error { return os.WriteFile(company, b, 0o600) }, [][]byte{a, b}, false},
		{"its link", func() error { return os.Symlink(company, link) }, [][]byte{a, b}, false},
		{"its mode", func() error { return os.Chmod(company, 0o644) }, [][]byte{a, b}, false},
		{"no bundle", func() error { return os.Remove(bundle) }, [][]byte{a, b}, true},
		{"an empty bundle", func() error { return os.WriteFile(bundle, nil, 0o600) }, [][]byte{a, b}, true},
		{"a cut bundle", func() error { return os.WriteFile(bundle, slices.Concat(b, a[:len(a)/2]), 0o600) }, [][]byte{a, b}, true},
		{"the bundle again", func() error { return os.WriteFile(bundle, bytes.TrimSpace(a), 0o600) }, [][]byte{a, b}, false},
		{"a cut root", func() error { return os.WriteFile(company, b[:len(b)-3], 0o600) }, [][]byte{a, b}, true},
		{"the root is emptied", func() error { return os.WriteFile(company, nil, 0o600) }, [][]byte{a}, false},
		{"the root again", func() error { return os.WriteFile(company, b, 0o600) }, [][]byte{a, b}, false},
		{"the root is removed", func() error { return os.Remove(company) }, [][]byte{a}, false},
		{"no directory", func() error { return os.RemoveAll(dir) }, [][]byte{a}, true},
	} {
		before, sum := SystemRoots(), SystemRootsSum()
		if err := step.do(); err != nil {
			t.Fatal(err)
		}
		if SystemRoots() != before || SystemRootsSum() == sum {
			t.Errorf("%s: before the reload, want the former roots and a new digest", step.name)
		}
		want := x509.NewCertPool()
		want.AppendCertsFromPEM(slices.Concat(step.want...))
		var logged bytes.Buffer
		ReloadSystemRoots(slog.New(slog.NewTextHandler(&logged, nil)))
		if (logged.Len() > 0) != step.fails || !SystemRoots().Equal(want) {
			t.Errorf("%s: logged %q; the roots are right: %v", step.name, &logged, SystemRoots().Equal(want))
		}
	}
}
