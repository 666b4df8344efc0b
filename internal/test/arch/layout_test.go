package arch

import (
	"bufio"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func read(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// An older Go fetches the toolchain, and with it the security fixes. The go line stays lower, so that a machine without a
// network can build with the Go that it has.
func TestAllBuildsNameOneToolchain(t *testing.T) {
	found := regexp.MustCompile(`(?m)^go 1\.\d+\.0\n\ntoolchain go(1\.\d+\.\d+)$`).FindStringSubmatch(read(t, "go.mod"))
	if found == nil {
		t.Fatal("go.mod needs a go line that ends in .0, and a toolchain line")
	}
	for file, want := range map[string]string{
		".ci/tools.mod":                  found[0] + "\n",
		"deploy/release/tools.mod":       found[0] + "\n",
		"deploy/docker/Dockerfile.build": "FROM golang:" + found[1] + " ",
		".github/workflows/steps.yml":    "image: golang:" + found[1] + "-bookworm\n",
	} {
		if !strings.Contains(read(t, file), want) {
			t.Errorf("%s lacks %q, which go.mod calls for", file, want)
		}
	}
	if strings.Contains(read(t, ".github/workflows/ci.yml"), "go-version:") {
		t.Error("the workflow chooses a Go of its own; write go-version-file: go.mod")
	}
}

func TestGoInstallAcceptsTheModule(t *testing.T) {
	mod := read(t, "go.mod")
	for _, line := range []string{"replace ", "exclude "} {
		if strings.Contains(mod, "\n"+line) {
			t.Errorf("go.mod has a %sline, which go install ignores or refuses", line)
		}
	}
}

// "go install" with a version takes the settings of the main package, and the tests take those of go.mod.
func TestTheProgramRepeatsEachGodebugLine(t *testing.T) {
	for line := range strings.Lines(read(t, "go.mod")) {
		setting, is := strings.CutPrefix(line, "godebug ")
		if is && !strings.Contains(read(t, "cmd/tandem/main.go"), "\n//go:debug "+setting) {
			t.Errorf("cmd/tandem/main.go lacks //go:debug %s", setting)
		}
	}
}

// What the top folder holds: the program, and what Go and GitHub look for there.
var (
	program = []string{"cmd", "vip", "election", "lbcore", "membership", "deploy", "docs", "Vagrantfile", "go.mod", "README.md", "CHANGELOG.md"}
	needed  = []string{"go.sum", "internal", ".ci", ".dockerignore", ".github", ".gitattributes", ".gitignore", "LICENSE"}
)

func TestTheTopFolderHoldsWhatIsListed(t *testing.T) {
	entries, err := os.ReadDir(root)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
		if known := slices.Contains(program, e.Name()) || slices.Contains(needed, e.Name()) || e.Name() == ".git"; !known && !ignored(t, e.Name()) {
			t.Errorf("%s has no place at the top", e.Name())
		}
	}
	for _, name := range slices.Concat(program, needed) {
		if !slices.Contains(names, name) {
			t.Errorf("%s is missing at the top", name)
		}
	}
}

// When files are merged or renamed, comments may still name the old ones.
func TestCommentsNameFilesThatAreThere(t *testing.T) {
	named := regexp.MustCompile(`(?:^|[\s(])([a-z0-9_]+\.go)\b`)
	for _, f := range tree(t) {
		for _, group := range f.syntax.Comments {
			for _, m := range named.FindAllStringSubmatch(group.Text(), -1) {
				if _, err := os.Stat(filepath.Join(root, f.dir, m[1])); err != nil {
					t.Errorf("%s speaks of %s, which is not beside it", f.at(group), m[1])
				}
			}
		}
	}
}

// ignored tells whether git ignores a name at the top.
func ignored(t *testing.T, name string) bool {
	lines := bufio.NewScanner(strings.NewReader(read(t, ".gitignore")))
	for lines.Scan() {
		pattern := strings.Trim(strings.TrimSpace(lines.Text()), "/")
		if match, err := path.Match(pattern, name); err == nil && match && !strings.HasPrefix(pattern, "#") {
			return true
		}
	}
	return false
}

func TestTheVagrantfileIsRuby(t *testing.T) {
	ruby, err := exec.LookPath("ruby")
	if err != nil {
		testenv.Missing(t, "ruby: apt-get install ruby")
	}
	if out, err := exec.Command(ruby, "-c", filepath.Join(root, "Vagrantfile")).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
