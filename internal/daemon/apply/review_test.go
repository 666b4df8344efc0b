package apply

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/test/configtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// history is the versions that ann, who works on lb2, sees.
type history struct {
	place
	line    rollout.Line
	bundles map[string][]byte
	notes   []string
}

func newHistory(t *testing.T) *history {
	return &history{place: newPlace(t), bundles: map[string][]byte{}}
}

// edited returns the first version with some edits, each of which is a word.
func edited(words string) *config.Bundle {
	b := version("any")
	b.Text = append(b.Text, "backends = ['10.0.0.1:80']\n\n\n\n[log]\n"...)
	for word := range strings.FieldsSeq(words) {
		kind, value, _ := strings.Cut(word, "=")
		edit := map[string][2]string{
			"port":    {"[[frontend]]", "[[frontend]]\nlisten = ':" + value + "'\npool = 'web'\n[[frontend]]"},
			"backend": {"80']", "80', '10.0.0." + value + ":80']"},
			"retries": {"[pool.web]", "[pool.web]\nretries = " + value},
			"log":     {"[log]", "[log]\nlevel = '" + value + "'"},
			"rule":    {"[pool.web]", "[[frontend.rule]]\npath = ['/" + value + "']\nhost = ['" + value + ".example.com']\nmethod = ['" + strings.ToUpper(value) + "']\npool = 'web'\n[pool.web]"},
		}[kind]
		b.Text = []byte(strings.Replace(string(b.Text), edit[0], edit[1], 1))
	}
	return b
}

// add makes a version. who is "ann" for her own file on lb2. Other users work on lb1, and "|" follows one who uses a pipe.
func (h *history) add(who string, b *config.Bundle) {
	n := len(h.line.Versions) + 1
	v := rollout.Version{Number: n, ID: fmt.Sprint(n), Sum: b.Sum(), User: strings.TrimSuffix(who, "@lb1"), Node: "lb1", File: h.path, Time: time.Now().Add(-time.Hour)}
	switch who {
	case "ann":
		v.Node = "lb2"
	case "ann's program":
		v.User, v.Node, v.File = "ann", "lb2", h.in("removed.toml")
	case "ann|", "bob|":
		v.User, v.File = who[:3], "/dev/stdin"
	case "ann's rollback":
		v.User, v.Rollback = "ann", true
	case "rollback":
		v.Rollback = true
	}
	h.bundles[v.Sum], _ = json.Marshal(b)
	h.line.Versions = append(h.line.Versions, v)
}

func (h *history) review() Review {
	return Review{
		Home: h.path, Node: "lb2", User: "ann", Note: func(text string) { h.notes = append(h.notes, text) },
		Files: func(sum string) ([]byte, error) { return h.bundles[sum], nil },
	}
}

// apply returns the refusal, or else the notes.
func (h *history) apply(file string, b *config.Bundle) string {
	bundle, _ := json.Marshal(b)
	if err := h.review().Stale(file, false)(bundle, h.line); err != nil {
		return "refused: " + err.Error()
	}
	return strings.Join(h.notes, "; ")
}

func TestAFileThatLacksTheWorkOfOthersIsRefused(t *testing.T) {
	const own, link, copied, pipe = "own", "link", "copied", "pipe"
	for _, c := range []struct{ name, versions, kind, file, want string }{
		{"an editor was left open", "bob: port=81", own, "log=warn", "is based on version 1, and would undo version 2, by bob on lb1"},
		{"the same user on another balancer", "ann@lb1: port=81", own, "log=warn", "is based on version 1"},
		{"one list", "bob: backend=2", own, "backend=3", "is based on version 1"},
		{"a rule each", "bob: rule=get rule=put", own, "rule=post", "is based on version 1"},
		{"several versions", "bob: port=81; bob: port=81 retries=5; bob: port=81 retries=5 backend=2", own, "port=81 log=warn", "is based on version 2, and would undo version 3, by bob on lb1, and version 4"},
		{"behind a rollback", "bob: port=81; bob: port=81 port=82; rollback: port=81", own, "log=warn", "is based on version 1, and would undo version 2"},
		{"a link", "bob: port=81", link, "log=warn", "is based on version 1"},
		{"a link with another value", "bob: retries=5", link, "retries=6", "would undo what a later version has changed"},
		{"a link that was only touched", "bob: port=81", link, "", "is based on version 1"},
		{"a copy of another user's", "bob: port=81", copied, "log=warn", "is based on version 1"},
		{"a copy of the same user's", "ann@lb1: port=81", copied, "log=warn", "is based on version 1"},
		{"an unchanged copy", "bob: port=81", copied, "", "is based on version 1"},
		{"an unchanged copy, put back", "bob: port=81", own, "", "is based on version 1"},
		{"a copy after a file that is gone", "ann's program: port=81", copied, "", "is based on version 1"},
		{"a pipe", "bob: port=81", pipe, "", "is based on version 1"},
		{"a pipe after the same user's edit", "ann: port=81", pipe, "", "is based on version 1"},
		{"a pipe after a colleague's", "bob|: port=81", pipe, "", "is based on version 1"},
		{"a colleague's rollback", "ann: port=81; rollback: ", own, "port=81 log=warn", "is based on version 2"},

		{"up to date", "bob: port=81", own, "port=81 log=warn", ""},
		{"a link after a pull", "bob: port=81", link, "port=81 log=warn", ""},
		{"another value", "bob: retries=5", own, "retries=6", ""},
		{"something older is removed", "bob: port=81 port=82; bob: port=81 port=82 retries=5", own, "retries=5 log=warn", ""},
		{"a part is removed", "bob: port=81 port=82", own, "port=81 log=warn", ""},
		{"her own work", "ann: port=81", own, "log=warn", ""},
		{"a second try after her rollback", "ann: port=81; ann's rollback: ", own, "port=81 log=warn", "this undoes version 3, by ann on lb1"},
		{"her own pipe, on any balancer", "ann|: port=81", pipe, "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHistory(t)
			h.add("bob", edited(""))
			var last *config.Bundle
			for v := range strings.SplitSeq(c.versions, "; ") {
				who, words, _ := strings.Cut(v, ": ")
				last = edited(words)
				h.add(who, last)
			}
			file, b := h.path, edited(c.file)
			switch c.kind {
			case link:
				h.install(edited(""))
				os.Remove(h.path)
				h.write(filepath.Join(h.outside, "git.toml"), string(edited("").Text))
				if err := os.Symlink(filepath.Join(h.outside, "git.toml"), h.path); err != nil {
					t.Fatal(err)
				}
				h.install(last)
			case copied:
				file = filepath.Join(h.outside, "mine.toml")
			}
			h.write(file, string(b.Text)+"# saved\n")
			if b.Text = append(b.Text, "# saved\n"...); c.kind == pipe {
				file = "/dev/stdin"
			}
			got := h.apply(file, b)
			if refused := strings.HasPrefix(c.want, "is based") || strings.HasPrefix(c.want, "would"); refused && !strings.Contains(got, "refused: "+file+" "+c.want) || !refused && got != c.want {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

func TestTheCommandOfARefusalMergesBothEdits(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		testenv.Missing(t, "git: apt-get install git")
	}
	h := newHistory(t)
	h.add("bob", edited(""))
	h.add("bob", edited("port=81"))
	file := filepath.Join(h.outside, "ann's $file.toml")
	h.write(file, string(edited("log=warn").Text))
	_, command, _ := strings.Cut(h.apply(file, edited("log=warn")), "\n    ")
	if out, err := exec.Command("sh", "-c", phrase.FirstLine(command)).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	both := edited("port=81 log=warn")
	if h.has(file, string(both.Text)); h.apply(file, both) != "" {
		t.Error("the merged file is not accepted")
	}
}

func TestAnOldFileBesideACopyIsRefused(t *testing.T) {
	h := newHistory(t)
	with := func(page string) *config.Bundle {
		b := version("any", "a.html")
		b.Files["a.html"] = config.File{Data: []byte(page)}
		return b
	}
	for _, page := range []string{"first", "second", "third"} {
		h.add("bob", with(page))
	}
	for page, want := range map[string]string{"first": "version 2 has replaced", "third": "", "new": ""} {
		got := h.apply(filepath.Join(h.outside, "tandem.toml"), with(page))
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, want %q", page, got, want)
		}
	}
}

func TestAListThatTwoBalancersAddToIsMergedByTheCommandOfTheRefusal(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		testenv.Missing(t, "git: apt-get install git")
	}
	h := newHistory(t)
	with := func(page string) *config.Bundle {
		b := version("any", "a.html")
		b.Files["a.html"] = config.File{Data: []byte(page)}
		return b
	}
	h.install(with("a\nb\n"))
	h.write(h.in("a.html"), "a\nb\nmine\n")
	if edits := (store{h.path}).edits(with("theirs\na\nb\n")); len(edits) != 1 || edits[0] != (rollout.Edit{Path: h.in("a.html")}) {
		t.Errorf("the colleague is told of %+v", edits)
	}
	h.install(with("theirs\na\nb\n"))
	_, command, _ := strings.Cut(h.apply(h.path, with("a\nb\nmine\n")), "\n    ")
	if out, err := exec.Command("sh", "-c", phrase.FirstLine(command)).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	const both = "theirs\na\nb\nmine\n"
	if h.has(h.in("a.html"), both); h.apply(h.path, with(both)) != "" {
		t.Error("the merged file is not accepted")
	}
}

func TestARollbackKeepsOnlyRenewalsAndWarnsOfWhatHasExpired(t *testing.T) {
	with := func(text string, days int, names ...string) []byte {
		b := version(text)
		b.Text = append(b.Text, "[[frontend]]\nlisten = ':443'\npool = 'web'\ntls = { certificates = ['/live/www/'] }\n"...)
		cert, key := configtest.Certificate(int64(10+days), time.Now().Truncate(time.Hour).AddDate(0, 0, days), names...)
		b.Files["/live/www/fullchain.pem"], b.Files["/live/www/privkey.pem"] = config.File{Data: cert}, config.File{Data: key}
		data, _ := json.Marshal(b)
		return data
	}
	old := with("old", -1, "a.example.com")
	for _, c := range []struct {
		name    string
		current []byte
		stays   bool
	}{
		{"a renewal", with("new", 90, "a.example.com"), true},
		{"one with more names", with("new", 90, "b.example.com", "a.example.com"), true},
		{"other names", with("new", 90, "b.example.com"), false},
		{"an older one", with("new", -2, "a.example.com"), false},
	} {
		h := newHistory(t)
		restored, err := h.review().Restore(Older{})(old, c.current)
		bundle, sum, renewed := restored.Bundle, restored.Sum, restored.Certificates
		if err != nil {
			t.Fatal(err)
		}
		got, _ := decodeBundle(bundle)
		want, _ := decodeBundle(map[bool][]byte{true: c.current, false: old}[c.stays])
		first, _ := decodeBundle(old)
		if want.Text = first.Text; got.Sum() != want.Sum() || sum != want.Sum() || (renewed != nil) != c.stays {
			t.Errorf("%s: it keeps %q", c.name, renewed)
		}
		if h.review().Warn(bundle, h.line); strings.Contains(fmt.Sprint(h.notes), "expired") == c.stays {
			t.Errorf("%s: the warnings are %q", c.name, h.notes)
		}
	}
}

// certbot has renewed a certificate while no version named it.
func TestARollbackDoesNotHideARenewalThatOnlyTheDiskHas(t *testing.T) {
	h := newHistory(t)
	chain, key := filepath.Join(h.outside, "fullchain.pem"), filepath.Join(h.outside, "privkey.pem")
	with := func(days int) *config.Bundle {
		b := version("with")
		b.Text = fmt.Appendf(b.Text, "[[frontend]]\nlisten = ':443'\npool = 'web'\ntls = { certificates = ['%s/'] }\n", h.outside)
		certPEM, keyPEM := configtest.Certificate(int64(days), time.Now().AddDate(0, 0, days), "a.example.com")
		b.Files[chain], b.Files[key] = config.File{Data: certPEM}, config.File{Data: keyPEM}
		return b
	}
	old, renewed, without := with(30), with(90), version("without")
	h.install(without)
	h.write(chain, string(renewed.Files[chain].Data))
	h.write(key, string(renewed.Files[key].Data))

	was, _ := json.Marshal(old)
	is, _ := json.Marshal(without)
	if r, err := h.review().Restore(Older{})(was, is); err != nil || r.Sum != renewed.Sum() {
		t.Errorf("a rollback on this balancer keeps %q: %v", r.Certificates, err)
	}
	if r, err := h.review().Restore(Older{})(was, was); err != nil || r.Sum != old.Sum() {
		t.Errorf("a rollback replaces the certificate in effect by %q: %v", r.Certificates, err)
	}

	h.install(old) // a rollback on a balancer that lacks the renewal
	if b, notes, err := config.Collect(h.path, h.path); err != nil || b.Sum() != renewed.Sum() {
		t.Errorf("the next apply does not bring the renewal: %q, %v", notes, err)
	}
}
