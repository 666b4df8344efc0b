package apply

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// place is a directory with a configuration, and one that must not be written.
type place struct {
	t             *testing.T
	path, outside string
}

func newPlace(t *testing.T) place {
	return place{t, filepath.Join(t.TempDir(), "tandem.toml"), t.TempDir()}
}

func (p place) in(name string) string { return filepath.Join(filepath.Dir(p.path), name) }

func (p place) write(path, text string) {
	p.t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

const balancerKey = "YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE=\n"

// version returns a bundle with these pages, each of which has the text that also heads the configuration.
func version(text string, pages ...string) *config.Bundle {
	b := &config.Bundle{Files: map[string]config.File{"balancer.key": {Data: []byte(balancerKey)}}}
	var list []string
	for i, name := range pages {
		list, b.Files[name] = append(list, fmt.Sprintf("'%d=%s'", 502+i, name)), config.File{Data: []byte(text), Public: true}
	}
	b.Text = fmt.Appendf(nil, "# %s\n[cluster]\napply = true\nbalancer_key_file = 'balancer.key'\n[[frontend]]\nlisten = ':80'\npool = 'web'\nerror_pages = [%s]\n[pool.web]\n", text, strings.Join(list, ", "))
	return b
}

// accept makes a version the accepted one, as a trial does.
func (p place) accept(b *config.Bundle, w rollout.Want, failure string) {
	p.t.Helper()
	s := store{p.path}
	data, _ := json.Marshal(b)
	var err error
	if w.Sum, err = s.Keep(data); err == nil {
		err = s.Accept(w, failure)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// install also commits it.
func (p place) install(b *config.Bundle) {
	p.t.Helper()
	p.accept(b, rollout.Want{}, "")
	s := store{p.path}
	l, _ := s.read()
	l.Line.Versions = append(l.Line.Versions, rollout.Version{Sum: b.Sum()})
	if err := s.Save(&l); err != nil {
		p.t.Fatal(err)
	}
	p.updateDraft()
	if cfg, err := config.LoadView(p.path, accepted.Only); err != nil || cfg.Bundle().Sum() != b.Sum() {
		p.t.Fatalf("a restart would not read what was installed: %v", err)
	}
}

func (p place) updateDraft() {
	p.t.Helper()
	if _, err := (store{p.path}).updateDraft(); err != nil {
		p.t.Fatal(err)
	}
}

func (p place) loaded() string {
	p.t.Helper()
	cfg, err := config.Load(p.path)
	if err != nil {
		p.t.Fatal(err)
	}
	return cfg.Bundle().Sum()
}

func (p place) has(path, want string) {
	p.t.Helper()
	if got, _ := os.ReadFile(path); !bytes.HasPrefix(got, []byte(want)) || want == "" && got != nil {
		p.t.Errorf("%s has %q, want %q", path, got, want)
	}
}

func TestNothingIsWrittenOutsideTheDirectory(t *testing.T) {
	p := newPlace(t)
	p.write(filepath.Join(p.outside, "linked.html"), "theirs")
	for name, to := range map[string]string{"dir": p.outside, "file.html": filepath.Join(p.outside, "linked.html")} {
		if err := os.Symlink(to, p.in(name)); err != nil {
			testenv.Missing(t, "symbolic links: %v", err)
		}
	}
	up := "../" + filepath.Base(p.outside) + "/up.html"
	p.install(version("ours", "dir/new.html", "file.html", up))
	p.install(version("ours", "tandem.toml.applied/ledger.json"))
	p.has(p.in("tandem.toml.applied/ledger.json"), "{")
	p.has(filepath.Join(p.outside, "linked.html"), "theirs")
	if all, _ := os.ReadDir(p.outside); len(all) != 1 {
		t.Errorf("outside there is %v", all)
	}
	for name, want := range map[string]fs.FileMode{"balancer.key": 0o600, "tandem.toml": 0o600, "tandem.toml.applied/copies.json": 0o600} {
		if info, err := os.Stat(p.in(name)); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
}

func TestAFailedEditStaysAndAnUnconfirmedOneLeavesTheDraft(t *testing.T) {
	for _, failed := range []bool{true, false} {
		p := newPlace(t)
		old, next := version("old"), version("new")
		p.install(old)
		p.write(p.path, string(next.Text))
		p.accept(next, rollout.Want{}, "")
		p.accept(old, rollout.Want{Rejected: failed}, "no")
		if p.updateDraft(); p.loaded() != old.Sum() {
			t.Errorf("failed %v: a start would read the edit", failed)
		}
		if failed {
			p.has(p.path, "# new")
			p.has(p.path+accepted.KeptSuffix, "")
		} else {
			p.has(p.path, "# old")
			p.has(p.path+accepted.KeptSuffix, "# new")
		}
	}
}

func TestAStartFallsBackFromEditsThatCannotBeUsed(t *testing.T) {
	good := version("good")
	good.Text = bytes.Replace(good.Text, []byte("[pool"), []byte("deny_files = ['denied.txt']\n[pool"), 1)
	good.Files["denied.txt"] = config.File{Data: []byte("192.0.2.7\n203.0.113.0/24\n")}
	for _, c := range []struct{ file, text, refusal string }{
		{"tandem.toml", string(good.Text) + "retires = 1\n", "retires"},
		{"tandem.toml", string(good.Text) + "retries = 1\n", ""},
		{"balancer.key", "half a ke", "balancer.key"},
		{"denied.txt", "", "has lost all its networks"},
		{"denied.txt", "192.0.2.7\n203.0.113.0/2", "192.0.0.0/2"},
		{"denied.txt", "192.0.2.", "line 1"},
		{"denied.txt", "192.0.2.7", "ends in the middle of a line"},
		{"denied.txt", "192.0.2.7\n", ""},
		{"denied.txt", "\n", "has lost all its networks"},
		{"denied.txt", "# nobody\n", ""},
	} {
		p := newPlace(t)
		p.install(good)
		p.write(p.in(c.file), c.text)
		cfg, err := config.LoadForStart(p.path, accepted.Saved, config.Overrides{Name: "lb1"})
		if err != nil {
			t.Fatalf("%q: %v", c.text, err)
		}
		fellBack := cfg.Bundle().Sum() == good.Sum()
		if fellBack != (c.refusal != "") || !strings.Contains(fmt.Sprint(cfg.Ignored), c.refusal) {
			t.Errorf("%q: it falls back: %v; %v", c.text, fellBack, cfg.Ignored)
		}
		if c.file == "balancer.key" {
			continue
		}
		p.write(p.in("balancer.key"), balancerKey+string(keyFile("n")))
		if cfg, err := config.LoadForStart(p.path, accepted.Saved, config.Overrides{Name: "lb1"}); err != nil || len(cfg.Cluster.BalancerKeys) != 2 {
			t.Errorf("%q: a good edit of another file is not loaded: %v", c.text, err)
		}
	}
}

func TestARemovedFileIsAnErrorExceptForAStart(t *testing.T) {
	p := newPlace(t)
	p.install(version("good", "a.html"))
	if err := os.Remove(p.in("a.html")); err != nil {
		t.Fatal(err)
	}
	if _, _, err := config.Collect(p.path, p.path); err == nil || !strings.Contains(err.Error(), "a.html") {
		t.Errorf("an apply: %v", err)
	}
	if _, err := config.LoadForStart(p.path, accepted.Saved, config.Overrides{Name: "lb1"}); err != nil {
		t.Errorf("a start: %v", err)
	}
}

func TestABalancerThatHasLeftItsSiteFallsBackOnNothing(t *testing.T) {
	for how, leave := range map[string]func(place) error{
		"without apply": func(p place) error { return config.ForgetAccepted(p.path) },
		"as a clone":    func(p place) error { return os.WriteFile(p.in("balancer.key"), keyFile("c"), 0o600) },
	} {
		p := newPlace(t)
		p.install(version("long ago"))
		if err := leave(p); err != nil {
			t.Fatal(err)
		}
		p.write(p.path, "typo")
		if _, err := config.LoadForStart(p.path, accepted.Saved, config.Overrides{Name: "lb1"}); err == nil {
			t.Errorf("it starts %s", how)
		}
	}
}

func TestALinkThatIsBehindIsNotToBeTouched(t *testing.T) {
	p := newPlace(t)
	p.write(filepath.Join(p.outside, "git.toml"), string(version("old").Text))
	if err := os.Symlink(filepath.Join(p.outside, "git.toml"), p.path); err != nil {
		t.Fatal(err)
	}
	p.install(version("new"))
	_, notes, err := config.Collect(p.path, p.path)
	_, from, found := strings.Cut(strings.Join(notes, ""), "bring it up to date from ")
	if err != nil || !found || strings.Contains(notes[0], "touch") {
		t.Fatalf("%q, %v", notes, err)
	}
	p.has(from, "# new")
}

func TestACopyCountsUntilItsFileChanges(t *testing.T) {
	p := newPlace(t)
	far := filepath.Join(p.outside, "far.html")
	collected := func(want string, notes int) {
		t.Helper()
		b, said, err := config.Collect(p.path, p.path)
		if err != nil || string(b.Files[far].Data) != want || len(said) != notes {
			t.Fatalf("apply would take %+v, want %q; %q, %v", b, want, said, err)
		}
	}
	p.write(far, "stale")
	old := version("old", far)
	p.install(old)
	collected("old", 1)

	p.write(far, "renewed")
	collected("renewed", 0)
	renewed := version("old", far)
	renewed.Files[far] = config.File{Data: []byte("renewed")}
	if p.loaded() != renewed.Sum() {
		t.Error("a reload would not read the renewed file")
	}
	p.install(old) // from a peer, which knows nothing of the renewal
	collected("renewed", 0)
	p.accept(renewed, rollout.Want{}, "")
	p.accept(old, rollout.Want{}, "it was not confirmed")
	collected("renewed", 0) // for the next attempt

	p.install(renewed)
	p.install(old) // a rollback
	collected("old", 1)
	p.write(far, "renewed again")
	collected("renewed again", 0)
}

func TestABundleWithAFileThatItDoesNotNameIsRefused(t *testing.T) {
	b := version("any")
	b.Files["agent.toml"] = config.File{}
	if _, err := b.Parse("tandem.toml"); err == nil {
		t.Error("it is accepted")
	}
}

func TestAVersionThatDoesNotStartIsAbandoned(t *testing.T) {
	p := newPlace(t)
	s, old, next := store{p.path}, version("old"), version("new")
	for _, b := range []*config.Bundle{old, next} {
		data, _ := json.Marshal(b)
		if _, err := s.Keep(data); err != nil {
			t.Fatal(err)
		}
	}
	p.install(old)
	p.accept(next, rollout.Want{}, "")
	trial := &rollout.Trial{Line: rollout.Line{Versions: []rollout.Version{{ID: "a", Sum: next.Sum()}}}, Before: old.Sum(), Active: true}
	if err := s.Save(&rollout.Ledger{Trial: trial}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []bool{true, false} {
		if back, err := Abandon(p.path, "lb1", fs.ErrPermission); back != want || err != nil || p.loaded() != old.Sum() {
			t.Fatalf("%v, %v; want %v and the old version", back, err, want)
		}
	}
	if l, err := s.read(); err != nil || l.Dropped.Why != "lb1 did not start with it: permission denied" {
		t.Errorf("%+v, %v", l, err)
	}
	if _, _, err := s.files("../ledger.json"); err == nil || !strings.Contains(err.Error(), "not the sum") {
		t.Errorf("a path as a sum: %v", err)
	}
}

// What format 1 has stored opens in every later version.
func TestTheFirstFormatIsRead(t *testing.T) {
	p := newPlace(t)
	s := store{p.path}
	if err := s.makeDirs(); err != nil {
		t.Fatal(err)
	}
	const sum = "41974e085a8ae8eee179b2a3444128b1"
	p.write(s.ledgerFile(), `{"format":1,"line":{"versions":[{"number":3,"id":"a","sum":"`+sum+`","time":"2026-01-02T03:04:05Z","user":"ann","node":"lb1"}],"known":["a"]}}`)
	p.write(filepath.Join(s.versionsDir(), sum), `{"text":"IyBhCg==","files":{"a.html":{"data":"YQ==","public":true}}}`)
	p.write(p.in("tandem.toml.applied/copies.json"), `{"format":1,"copies":{"/a.html":{"digest":"ab","over":"cd 1","waits":true}}}`)
	l, err := s.read()
	if v := l.Line.Head(); err != nil || v.Number != 3 || v.User != "ann" || !l.Line.Has("a") {
		t.Errorf("%+v, %v", l, err)
	}
	if _, b, err := s.files(sum); err != nil || string(b.Text) != "# a\n" || !b.Files["a.html"].Public {
		t.Errorf("%+v, %v", b, err)
	}
	if c, err := accepted.Read(p.path); err != nil || c.Copies["/a.html"] != (accepted.Copy{Digest: "ab", Over: "cd 1", SetAside: true}) {
		t.Errorf("%+v, %v", c, err)
	}
	p.write(s.ledgerFile(), `{"format":2}`)
	if _, err := s.read(); err == nil {
		t.Error("a later format is read")
	}
}
