package arch

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A fresh machine with Go can run the first two commands. The third command boots systems and needs root.
func TestReadmeAndCIHoldTheSameCommands(t *testing.T) {
	for command, document := range map[string]string{
		"go run -v ./cmd/tandem demo": "README.md",
		"go test ./...":               "README.md",
		"TANDEM_TEST_SYSTEMS=1 go test -timeout 25m ./internal/test/delivery": ".github/CONTRIBUTING.md",
	} {
		for _, file := range []string{document, ".ci/run"} {
			if !regexp.MustCompile(`(?m)^\s*` + regexp.QuoteMeta(command) + `$`).MatchString(read(t, file)) {
				t.Errorf("%s has no line %q", file, command)
			}
		}
	}
}

// ciRun runs .ci/run with a stand-in for go, which prints its arguments and fails if they begin with failing.
func ciRun(t *testing.T, failing string, args ...string) (out string, code int) {
	t.Helper()
	bash, err := exec.LookPath("bash")
	if err != nil {
		testenv.Missing(t, "bash: apt-get install bash")
	}
	read(t, ".ci/run") // so that go test knows that the result depends on it
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\ntest $1 = env || echo go \"$@\"\ncase \"$*\" in '%s'*) exit 3; esac\n", failing)
	if err := os.WriteFile(filepath.Join(dir, "go"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	run := exec.Command(bash, append([]string{filepath.Join(root, ".ci/run")}, args...)...)
	run.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
	text, err := run.CombinedOutput()
	if run.ProcessState == nil {
		t.Fatal(err)
	}
	return string(text), run.ProcessState.ExitCode()
}

func TestCIRunsTheNamedStepsAndGoesOnAfterAFailure(t *testing.T) {
	for _, c := range []struct {
		failing, steps string
		code           int
		want, not      string
	}{
		{"nothing", "vet demo", 0, `(?s)go vet \./\.\.\..*tandem demo.*vet +ok\n.*demo +ok\n$`, "go test"},
		{"vet", "darwin tests", 1, `(?s)go test \./\.\.\..*darwin +FAILED \(3\)\n.*tests +ok\n$`, "go run"},
		{"test ./election", "release", 1, `(?s)-mutants\n.*-bench Matrix.*release +FAILED \(1\)\n$`, "go vet"},
		{"nothing", "vet test", 2, `no step 'test'; the steps are: install format`, "go vet"},
	} {
		out, code := ciRun(t, c.failing, strings.Fields(c.steps)...)
		if code != c.code || !regexp.MustCompile(c.want).MatchString(out) || strings.Contains(out, c.not) {
			t.Errorf("%+v: exit code %d\n%s", c, code, out)
		}
	}
}

// The step release judges times, for which a shared runner is too busy.
func TestTheWorkflowRunsEachStepOfCI(t *testing.T) {
	out, _ := ciRun(t, "nothing", "--list")
	_, jobs, _ := strings.Cut(read(t, ".github/workflows/ci.yml"), "      matrix:\n        steps:\n")
	jobs, _, _ = strings.Cut(jobs, "runs-on:")
	var defined []string
	for _, m := range regexp.MustCompile(`(?m)^step_(\w+)\(\)`).FindAllStringSubmatch(read(t, ".ci/run"), -1) {
		defined = append(defined, m[1])
	}
	slices.Sort(defined)
	for where, steps := range map[string]string{"the list": out, "the workflow": "install release " + strings.ReplaceAll(jobs, "-", "")} {
		if got := slices.Sorted(strings.FieldsSeq(steps)); len(got) < 2 || !slices.Equal(got, defined) {
			t.Errorf("%s has the steps %v, and the script defines %v", where, got, defined)
		}
	}
}
