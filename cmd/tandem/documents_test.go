package main

import (
	"bytes"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/tools/setup"
)

const repository = "../.."

func documents(t *testing.T) []doctest.Document {
	t.Helper()
	files, err := doctest.Files(repository)
	if err != nil {
		t.Fatal(err)
	}
	var docs []doctest.Document
	for _, f := range files {
		d, err := doctest.Read(f)
		if err != nil {
			t.Fatal(err)
		}
		docs = append(docs, d)
	}
	return docs
}

// A spoken is a command line in the documents.
type spoken struct {
	at    string
	words []string
	whole bool // from a block, to be typed as it is; otherwise it is only mentioned
}

// commandsOf returns every command line of a document, for any program.
func commandsOf(d doctest.Document) (all []spoken) {
	for _, b := range d.Blocks {
		if b.TOML() {
			continue
		}
		for i := 0; i < len(b.Lines); i++ {
			at, line := b.At(i), b.Lines[i]
			for strings.HasSuffix(line, `\`) && i+1 < len(b.Lines) {
				i++
				line = strings.TrimSuffix(line, `\`) + b.Lines[i]
			}
			for _, w := range doctest.Words(line) {
				all = append(all, spoken{at, w, true})
			}
		}
	}
	for _, c := range d.Code {
		for _, w := range doctest.Words(c.Text) {
			all = append(all, spoken{c.At(), w, false})
		}
	}
	return all
}

func TestEveryTandemCommandInTheDocumentsExists(t *testing.T) {
	n := 0
	for _, d := range documents(t) {
		for _, s := range commandsOf(d) {
			if s.words[0] != "tandem" || len(s.words) < 2 || !regexp.MustCompile(`^[a-z-]`).MatchString(s.words[1]) {
				continue
			}
			n++
			if err := understood(s.words[1:], s.whole); err != nil {
				t.Errorf("%s: %q: %v", s.at, strings.Join(s.words, " "), err)
			}
		}
	}
	if n < 40 {
		t.Errorf("only %d commands were found", n)
	}
}

// understood returns an error if the command line would not reach the command's own code. A command that is only
// mentioned may lack arguments.
func understood(args []string, whole bool) error {
	root := newRoot()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	root.InitDefaultHelpFlag()
	root.InitDefaultVersionFlag()
	c, rest, err := root.Find(args)
	if err != nil {
		return err
	}
	c.InitDefaultHelpFlag()
	if err := c.ParseFlags(rest); err != nil {
		return err
	}
	if c == root && len(rest) > 0 && !strings.HasPrefix(rest[0], "-") {
		return usage("there is no command %q", rest[0])
	}
	if !whole {
		return nil
	}
	if !c.Runnable() {
		return usage("it asks for one of its own commands")
	}
	if given := c.Flags().Args(); c.Args != nil {
		return c.Args(c, given)
	}
	return nil
}

var repositoryPath = regexp.MustCompile(`^(\./)?(cmd|deploy|election|internal|lbcore|membership|vip|\.ci|\.github)(/[\w.*+-]+)*/?$`)

func TestEveryPathInTheDocumentsExists(t *testing.T) {
	n := 0
	for _, d := range documents(t) {
		made := map[string]bool{} // by a command in the document
		for _, s := range commandsOf(d) {
			for i, w := range s.words {
				if i > 0 && s.words[i-1] == "-o" {
					made[w] = true
				}
				if w = strings.TrimRight(w, ".,:"); made[w] || !repositoryPath.MatchString(w) || w == "vip" || w == "deploy" || w == "election" || w == "membership" {
					continue
				}
				n++
				if found, err := filepath.Glob(filepath.Join(repository, strings.TrimSuffix(w, "/..."))); err != nil || len(found) == 0 {
					t.Errorf("%s: there is no %s in the repository", s.at, w)
				}
			}
		}
	}
	if n < 10 {
		t.Errorf("only %d paths were found", n)
	}
}

func TestEveryLinkInTheDocumentsLeadsSomewhere(t *testing.T) {
	all := documents(t)
	for _, d := range all {
		for _, l := range d.Links {
			u, err := url.Parse(l.Text)
			if err != nil || u.IsAbs() && u.Scheme != "https" {
				t.Errorf("%s: %q is no link: %v", l.At(), l.Text, err)
				continue
			}
			if u.IsAbs() {
				continue // this test has no network, so it does not check whether the page exists
			}
			target := filepath.Join(filepath.Dir(d.File), u.Path)
			if u.Path == "" {
				target = d.File
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %q leads nowhere", l.At(), l.Text)
				continue
			}
			if u.Fragment == "" {
				continue
			}
			to, err := doctest.Read(target)
			if err != nil || !slices.ContainsFunc(to.Headings, func(h string) bool { return doctest.Anchor(h) == u.Fragment }) {
				t.Errorf("%s: %q: there is no such heading, %v", l.At(), l.Text, err)
			}
		}
	}
}

var testFlag = regexp.MustCompile(`^\^?\(?(Test|Benchmark|Fuzz)\w*`)

// A go command names a package, and perhaps a test in it.
func TestEveryGoCommandInTheDocumentsHasItsPackage(t *testing.T) {
	for _, d := range documents(t) {
		for _, s := range commandsOf(d) {
			if len(s.words) < 3 || s.words[0] != "go" || s.words[1] != "test" && s.words[1] != "run" && s.words[1] != "build" {
				continue
			}
			var dir string
			for i, w := range s.words {
				if strings.HasPrefix(w, "./") {
					dir = filepath.Join(repository, strings.TrimSuffix(w, "/..."))
					if found, _ := filepath.Glob(filepath.Join(dir, "*.go")); len(found) == 0 && !strings.HasSuffix(w, "/...") {
						t.Errorf("%s: %s is no package", s.at, w)
					}
				}
				if w == "-run" && i+1 < len(s.words) {
					for name := range strings.SplitSeq(s.words[i+1], "|") {
						hasTest(t, s.at, dir, name)
					}
				}
			}
		}
	}
}

func hasTest(t *testing.T, at, dir, pattern string) {
	t.Helper()
	if !testFlag.MatchString(pattern) {
		return
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
	want := regexp.MustCompile(`func ` + strings.TrimSuffix(strings.TrimPrefix(pattern, "^"), "$"))
	for _, f := range files {
		if text, err := os.ReadFile(f); err == nil && want.Match(text) {
			return
		}
	}
	t.Errorf("%s: there is no test %s in %s", at, pattern, dir)
}

// Commands that need no balancer and change nothing outside of their folder are run as written. These files replace
// those of the system.
var standIns = map[string]string{
	"/etc/tandem/tandem.toml":         "deploy/examples/small.toml",
	"/etc/haproxy/haproxy.cfg":        "internal/tools/importer/testdata/roundrobin.cfg",
	"/etc/keepalived/keepalived.conf": "internal/tools/importer/testdata/vip.conf",
	"keepalived.conf":                 "internal/tools/importer/testdata/vip.conf",
	"deploy/examples/site.toml":       "deploy/examples/small.toml", // its keys do not exist here
}

func TestTheHarmlessCommandsInTheDocumentsRun(t *testing.T) {
	agent := filepath.Join(t.TempDir(), "agent.toml")
	if err := os.WriteFile(agent, []byte("[[app]]\npool = \"web\"\nport = 3000\n\n[cluster]\njoin = [\"192.168.42.42\"]\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(t.TempDir(), "balancer.key")
	if _, err := setup.MakeKeys([]string{key}); err != nil {
		t.Fatal(err)
	}
	root, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	ran := map[string]int{}
	for _, d := range documents(t) {
		for _, s := range commandsOf(d) {
			if !s.whole || s.words[0] != "tandem" || len(s.words) < 2 || !slices.Contains([]string{"version", "keygen", "check", "import"}, s.words[1]) {
				continue
			}
			args := slices.Clone(s.words[1:])
			for i, a := range args {
				if in, ok := standIns[a]; ok {
					args[i] = filepath.Join(root, in)
				}
				if a == "/etc/tandem/agent.toml" {
					args[i] = agent
				}
				if a == "/etc/tandem/balancer.key" {
					args[i] = key
				}
			}
			t.Chdir(t.TempDir())
			var out, errs bytes.Buffer
			if code := execute(args, &out, &errs); code != exitDone {
				t.Errorf("%s: %q ended with %d: %s", s.at, strings.Join(s.words, " "), code, errs.String())
			}
			ran[s.words[1]]++
		}
	}
	if ran["check"] < 2 || ran["import"] < 2 || ran["keygen"] < 1 {
		t.Errorf("too few were run: %v", ran)
	}
}

func TestTheShellScriptsInTheDocumentsAreShell(t *testing.T) {
	for _, d := range documents(t) {
		for _, b := range d.Blocks {
			if b.TOML() || !strings.Contains(b.Text(), "<<") {
				continue
			}
			if out, err := exec.Command("bash", "-n", "-c", b.Text()).CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", b.At(0), err, out)
			}
		}
	}
}

// visible returns the commands that a user can run, by their full names.
func visible(t *testing.T) map[string]*cobra.Command {
	t.Helper()
	all := map[string]*cobra.Command{}
	root := newRoot()
	root.InitDefaultCompletionCmd()
	eachCommand(root, func(c *cobra.Command) {
		hidden := false
		for p := c; p != nil; p = p.Parent() {
			hidden = hidden || p.Hidden
		}
		if !hidden && c.Runnable() {
			all[c.CommandPath()] = c
		}
	})
	if len(all) < 20 {
		t.Fatalf("only %d commands", len(all))
	}
	return all
}

func TestEveryCommandIsExplainedAndShowsAnExample(t *testing.T) {
	for name, c := range visible(t) {
		if strings.HasPrefix(name, "tandem completion") || name == "tandem version" || name == "tandem help" {
			continue
		}
		if len(c.Long) < 40 {
			t.Errorf("%s: its help says only %q", name, c.Long)
		}
		if !strings.Contains(c.Example, "tandem ") {
			t.Errorf("%s has no example", name)
		}
		if c.Name() != c.Short && strings.ToUpper(c.Short[:1]) == c.Short[:1] || strings.HasSuffix(c.Short, ".") {
			t.Errorf("%s: %q begins small and ends without a full stop, as the others", name, c.Short)
		}
	}
}

func TestEveryCommandThatPrintsDataHasJSON(t *testing.T) {
	without := map[string]bool{ // commands that run, or that write a file in its own format
		"lb": true, "agent": true, "witness": true, "demo": true, "check": true, "keygen": true, "release": true, "version": true, "help": true, "completion": true,
		"bash": true, "zsh": true, "fish": true, "powershell": true, "watch": true, "top": true, "keys": true, // keys needs list, add, use or remove
		"profile":  true,                 // writes the format of pprof
		"init":     true,                 // leads a person through the steps
		"template": true, "render": true, // the first needs a subcommand, the second writes a file of any format
	}
	for name, c := range visible(t) {
		if c.Flags().Lookup("json") == nil && !without[c.Name()] {
			t.Errorf("%s has no --json", name)
		}
	}
}

func TestEveryCommandHasAManualPageAndItIsTheSameEachTime(t *testing.T) {
	t.Setenv("SOURCE_DATE_EPOCH", "1764500000")
	dirs := []string{t.TempDir(), t.TempDir()}
	for _, dir := range dirs {
		if code := execute([]string{"man", dir}, os.Stdout, os.Stderr); code != exitDone {
			t.Fatalf("exit code %d", code)
		}
	}
	for name := range visible(t) {
		file := strings.ReplaceAll(name, " ", "-") + ".1"
		page, err := os.ReadFile(filepath.Join(dirs[0], file))
		again, err2 := os.ReadFile(filepath.Join(dirs[1], file))
		if strings.HasPrefix(name, "tandem help") {
			continue
		}
		if err != nil || err2 != nil || string(page) != string(again) || !strings.Contains(string(page), ".SH SYNOPSIS") {
			t.Errorf("%s: %v, %v; %d bytes, and %d in another run", file, err, err2, len(page), len(again))
		}
	}
	for _, hidden := range []string{"keeper", "control", "proxy", "webapp", "man"} {
		if _, err := os.Stat(filepath.Join(dirs[0], "tandem-"+hidden+".1")); err == nil {
			t.Errorf("there is a page about %s, which is hidden", hidden)
		}
	}
}

func TestTheVersionSaysAllThatIsStamped(t *testing.T) {
	info := &debug.BuildInfo{
		Main: debug.Module{Version: "v1.2.3"},
		Deps: []*debug.Module{
			{Path: "a.example/one", Version: "v1.0.0", Sum: "h1:x"},
			{Path: "a.example/two", Version: "v2.0.0", Replace: &debug.Module{Path: "b.example/two", Version: "v2.0.1"}},
		},
		Settings: []debug.BuildSetting{
			{Key: "vcs.revision", Value: "c453f47"}, {Key: "vcs.time", Value: "2026-11-30T14:49:54Z"}, {Key: "vcs.modified", Value: "true"},
		},
	}
	var shown strings.Builder
	if err := buildOf(info).write(&shown); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"tandem v1.2.3\n\n", "commit    c453f47 of 2026-11-30 14:49:54 UTC, and changes that are in no commit\n",
		"modules   a.example/one v1.0.0\n          b.example/two v2.0.1\n",
	} {
		if !strings.Contains(shown.String(), want) {
			t.Errorf("no %q in\n%s", want, &shown)
		}
	}
}

func TestABuildWithoutATagShowsTheReleaseToo(t *testing.T) {
	for stamped, want := range map[string]string{
		"":                                   release + "+dev",
		"(devel)":                            release + "+dev",
		"v0.0.0-20261130144954-c453f47aa001": release + "+20261130144954.c453f47aa001",
		"v0.0.0-20261130144954-c453f47aa001+dirty": release + "+20261130144954.c453f47aa001.dirty",
		"v1.1.1-0.20261130144954-c453f47aa001":     release + "+20261130144954.c453f47aa001",
		"v9.2.4-0.20261130144954-c453f47aa001":     "v9.2.4-0.20261130144954-c453f47aa001",
	} {
		if got := buildOf(&debug.BuildInfo{Main: debug.Module{Version: stamped}}).Version; got != want {
			t.Errorf("%q: %q, want %q", stamped, got, want)
		}
	}
}
