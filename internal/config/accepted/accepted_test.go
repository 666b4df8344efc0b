package accepted

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// desk is a configuration's directory.
type desk struct {
	*testing.T
	home string
}

func newDesk(t *testing.T) desk {
	t.Cleanup(func() { wrote = func() {} })
	return desk{t, filepath.Join(t.TempDir(), "tandem.toml")}
}

func (d desk) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d desk) path(name string) string { return filepath.Join(filepath.Dir(d.home), name) }

func (d desk) save(name, text string) { d.must(os.WriteFile(d.path(name), []byte(text), 0o600)) }

func (d desk) record() *Record {
	r, err := Read(d.home)
	d.must(err)
	return r
}

// version has this text in the configuration, and in each of the other files.
func (d desk) version(text string, others ...string) Version {
	v := Version{Sum: text, Files: map[string]File{}}
	for _, name := range append(others, "tandem.toml") {
		v.Files[d.path(name)] = File{Data: []byte(text)}
	}
	return v
}

func (d desk) accept(v Version) {
	d.must(d.record().Accept(v, func(string) string { return "" }, func(string) bool { return false }))
}

// commit accepts a version, and updates the draft. The history has all texts that begin with "v".
func (d desk) commit(v Version) (kept []string) {
	d.accept(v)
	kept, err := d.record().UpdateDraft(func(_ string, data []byte) bool { return len(data) == 3 && data[0] == 'v' })
	d.must(err)
	return kept
}

// read returns the different contents of the listed files in a view.
func (d desk) read(view View) string {
	reading, texts := d.record().Look(view), map[string]bool{}
	for _, e := range reading.Entries {
		data, err := os.ReadFile(reading.Source(e.Path))
		d.must(err)
		texts[string(data)] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(texts)), "|")
}

func (d desk) expect(only, saved, draft string) {
	d.Helper()
	got, want := []string{d.read(Only), d.read(Saved), d.read(Draft)}, []string{only, saved, draft}
	if !slices.Equal(got, want) {
		d.Errorf("the views have %q, want %q", got, want)
	}
}

func TestEachViewHasItsEdits(t *testing.T) {
	d := newDesk(t)
	d.commit(d.version("v1\n"))
	d.save("tandem.toml", "v1\nmine\n")
	d.expect("v1\n", "v1\nmine\n", "v1\nmine\n")

	d.must(d.record().SetAside(d.version("another file\n"), "no", false))
	d.expect("v1\n", "v1\nmine\n", "v1\nmine\n")
	d.must(d.record().SetAside(d.version("v1\nmine\n"), "no", false))
	d.expect("v1\n", "v1\n", "v1\nmine\n")
	d.commit(d.version("v1\n", "renewed.pem"))
	d.expect("v1\n", "v1\n", "v1\n|v1\nmine\n")
	d.save("tandem.toml", "v1\ncorrected\n")
	d.expect("v1\n", "v1\n|v1\ncorrected\n", "v1\n|v1\ncorrected\n")

	d.commit(d.version("v2\n"))
	d.expect("v2\n", "v2\n", "v1\ncorrected\n")
	d.save("tandem.toml", "v1\nstill not merged\n")
	d.expect("v2\n", "v2\n", "v1\nstill not merged\n")
	d.save("tandem.toml", "v2\nmerged\n")
	d.expect("v2\n", "v2\nmerged\n", "v2\nmerged\n")
}

func TestAnEditRightAfterAReloadStillCounts(t *testing.T) {
	d := newDesk(t)
	d.save("tandem.toml", "the next edit")
	d.must(d.record().Adopt(d.version("reloaded")))
	d.expect("reloaded", "the next edit", "the next edit")
}

// eachWrite runs f with something happening after its first change to the disk, then after its second one, and so on.
func eachWrite(t *testing.T, f func(d desk, at func(func()))) {
	for n, reached := 1, true; reached; n++ {
		reached = false
		t.Run(fmt.Sprint("write ", n), func(t *testing.T) {
			f(newDesk(t), func(happen func()) {
				left := n
				wrote = func() {
					if left--; left == 0 {
						reached = true
						happen()
					}
				}
			})
		})
		if !reached && n < 5 {
			t.Errorf("there were only %d writes", n-1)
		}
	}
}

func TestAfterAPowerCutAStartReadsAWholeVersion(t *testing.T) {
	eachWrite(t, func(d desk, at func(func())) {
		d.commit(d.version("v1\n", "a.html", "pages/b.html"))
		next := d.version("v2\n", "a.html", "pages/c.html")
		at(func() { panic("the power is cut") })
		func() {
			defer func() { recover() }()
			d.commit(next)
		}()
		if got := d.read(Saved); got != "v1\n" && got != "v2\n" {
			d.Errorf("a start reads %q", got)
		}
		if kept := d.commit(next); kept != nil { // as the applier does after the start
			d.Errorf("files of versions were kept: %q", kept)
		}
		d.expect("v2\n", "v2\n", "v2\n")
	})
}

func TestALineThatIsAppendedAtAnyMomentIsNotLost(t *testing.T) {
	eachWrite(t, func(d desk, at func(func())) {
		d.commit(d.version("v1\n", "denied.txt"))
		appended := false
		at(func() {
			f, err := os.OpenFile(d.path("denied.txt"), os.O_APPEND|os.O_WRONLY, 0)
			d.must(err)
			defer f.Close()
			_, err = f.WriteString("banned\n")
			d.must(err)
			appended = true
		})
		where := d.path("denied.txt")
		if kept := d.commit(d.version("v2\n", "denied.txt")); kept != nil {
			where = kept[0] + KeptSuffix
		}
		if data, _ := os.ReadFile(where); appended && !strings.Contains(string(data), "banned") {
			d.Errorf("%s has %q", where, data)
		}
	})
}

func TestWhatWasOnlyLoadedByHandIsKeptEachTime(t *testing.T) {
	d := newDesk(t)
	for _, text := range []string{"first by hand", "second by hand"} {
		d.save("tandem.toml", text)
		d.must(d.record().Adopt(d.version(text)))
		if kept := d.commit(d.version("v1\n")); !slices.Equal(kept, []string{d.home}) {
			t.Errorf("it has kept %q", kept)
		}
	}
	for suffix, want := range map[string]string{"": "v1\n", KeptSuffix: "second by hand", KeptSuffix + ".1": "first by hand"} {
		if got, _ := os.ReadFile(d.home + suffix); string(got) != want {
			t.Errorf("tandem.toml%s has %q, want %q", suffix, got, want)
		}
	}
}

func TestATextLacksAChangeUnlessItHasOrReplacesAllOfIt(t *testing.T) {
	for _, c := range []struct {
		base, accepted, edited string
		lacks                  bool
	}{
		{"a", "a b", "a c", true},
		{"a b", "a", "a b c", true},
		{"a b", "a c", "a b", true},
		{"a", "a b c", "a c d", true},
		{"a b", "a c x y", "a d", true},
		{"a b", "x y auth", "x y", true},
		{"auth a b", "auth a auth b", "auth a b c", true},
		{"[r] a [r] b", "[r] a", "[r] a [r] c", false},
		{"[r] a [r] b", "[r] a [r] b [r] c", "[r] b [r] c", false},
		{"a", "a b", "a c b", false},
		{"a", "a b", "a\r b\r", false},
		{"a b", "a c", "a d", false},
		{"a b", "b a", "a b c", false},
	} {
		lines := func(words string) []byte { return []byte(strings.ReplaceAll(words, " ", "\n")) }
		if got := lacksChange(lines(c.edited), lines(c.base), lines(c.accepted)); got != c.lacks {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
