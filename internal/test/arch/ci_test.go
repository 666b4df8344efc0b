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
			if !regexp.MustCompile(`(?m)^\s*` + regexp.QuoteMeta(command) + `$`).MatchString(strings.ReplaceAll(read(t, file), "timed go", "go")) {
				t.Errorf("%s has no line %q", file, command)
			}
		}
	}
}

// testEvents are lines of 'go test -json'.
const testEvents = `{"Action":"skip","Package":"github.com/tandem-lb/tandem/vip","Test":"TestNeedsRoot/ipv6","Elapsed":0}
{"Action":"skip","Package":"github.com/tandem-lb/tandem/internal/test/e2e/apply","Test":"TestNeedsALab","Elapsed":0}
{"Action":"pass","Package":"github.com/tandem-lb/tandem/vip","Test":"TestQuick","Elapsed":9.5}
{"Action":"fail","Package":"github.com/tandem-lb/tandem/vip","Test":"TestSlow/a,b","Elapsed":12}
{"Action":"fail","Package":"github.com/tandem-lb/tandem/vip","Elapsed":21.7}`

// ciRun runs .ci/run with a stand-in for go, which prints its arguments and fails if they begin with failing.
func ciRun(t *testing.T, failing string, args ...string) (out string, code int) {
	t.Helper()
	read(t, ".ci/run") // so that go test knows that the result depends on it
	return runScript(t, filepath.Join(root, ".ci/run"), failing, args...)
}

func runScript(t *testing.T, path, failing string, args ...string) (out string, code int) {
	t.Helper()
	bash, err := exec.LookPath("bash")
	if err != nil {
		testenv.Missing(t, "bash: apt-get install bash")
	}
	dir := t.TempDir()
	script := fmt.Sprintf(`#!/bin/sh
if [ "$3" = gotestsum ]; then
	until [ "$1" = -- ]; do
		case $1 in *.json) echo '%s' > "$1"; esac
		shift
	done
	test "$2" = go || exit 0 # a container
	shift 2
fi
test $1 = env || echo "$TANDEM_TEST_TIER:" go "$@"
case "$*" in '%s'*) exit 3; esac
`, testEvents, failing)
	if err := os.WriteFile(filepath.Join(dir, "go"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	run := exec.Command(bash, append([]string{path}, args...)...)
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
		{"vet", "darwin tests", 1, `(?s)go test -timeout.*darwin +FAILED \(3\)\n.*tests +ok\n$`, "go run"},
		{"test ./election", "release", 1, `(?s)-mutants .*-bench Matrix.*release +FAILED \(1\)\n$`, "go vet"},
		{"nothing", "tests", 0, `(?s)short: go test.*packages\n +21 s +tests +vip \n.*tests\n +12 s +tests +vip TestSlow/a,b\n +9 s `, "full"},
		{"test", "all e2e/apply", 1, `(?s)full: go test \S*e2e/apply .*-long.* 2700 +e2e/apply +FAILED \(3\)\n$`, "short"},
		{"nothing", "vet test", 2, `no step 'test'; the steps are: install format`, "go vet"},
	} {
		out, code := ciRun(t, c.failing, strings.Fields(c.steps)...)
		if code != c.code || !regexp.MustCompile(c.want).MatchString(out) || strings.Contains(out, c.not) {
			t.Errorf("%+v: exit code %d\n%s", c, code, out)
		}
	}
}

func TestCIRepeatsOnlyWhatTheContainerHasSkipped(t *testing.T) {
	const want = `go test -timeout 40m -run ^(TestNeedsRoot)$ github.com/tandem-lb/tandem/vip -json`
	if out, _ := ciRun(t, "nothing", "container", "tests"); !strings.Contains(out, want) {
		t.Errorf("there is no %q in:\n%s", want, out)
	}
	for _, steps := range []string{"tests", "all container tests"} {
		if out, _ := ciRun(t, "nothing", strings.Fields(steps)...); !strings.Contains(out, "-run . ") {
			t.Errorf("%s: not all tests have run:\n%s", steps, out)
		}
	}
}

func TestCIShowsAStepsExcessAndPasses(t *testing.T) {
	script := filepath.Join(t.TempDir(), "run")
	tight := regexp.MustCompile(`\bvet=\d+`).ReplaceAllString(read(t, ".ci/run"), "vet=-100")
	if err := os.WriteFile(script, []byte(tight), 0o644); err != nil {
		t.Fatal(err)
	}
	out, code := runScript(t, script, "nothing", "vet", "demo")
	if want := `excess +step +result\n.* -100 +\+1\d\d +vet +ok\n.* demo +ok\n$`; code != 0 || !regexp.MustCompile(want).MatchString(out) {
		t.Errorf("exit code %d\n%s", code, out)
	}
}

func TestTheGuideNamesStepsForEachFolder(t *testing.T) {
	_, table, _ := strings.Cut(read(t, ".github/CONTRIBUTING.md"), "| if you change | run |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	listed, _ := ciRun(t, "nothing", "all", "--list")
	steps := append(strings.Fields(listed), "e2e")
	var named []string
	for row := range strings.Lines(table) {
		cells := strings.Split(strings.NewReplacer("`", "", ",", "").Replace(row), "|")
		for name := range strings.FieldsSeq(cells[1]) {
			if _, err := os.Stat(filepath.Join(root, name)); err != nil {
				t.Error(err)
			}
		}
		named = append(named, strings.Fields(cells[2])...)
	}
	for _, step := range named {
		if !slices.Contains(steps, step) {
			t.Errorf("there is no step %s", step)
		}
	}
	for _, step := range steps {
		if strings.HasPrefix(step, "e2e/") && !slices.Contains(named, step) {
			t.Errorf("no row names the step %s", step)
		}
	}
}

// A step that names several tags would not notice that one of them selects nothing.
func TestEachTagOfTheLabIsInUse(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join(root, "internal/test/e2e/*/*_test.go"))
	var sources strings.Builder
	for _, file := range files {
		sources.WriteString(read(t, strings.TrimPrefix(file, root)))
	}
	tags := regexp.MustCompile(`\w+ +Tag = "(\w+)"`).FindAllStringSubmatch(read(t, "internal/test/kit/rig/tags_linux.go"), -1)
	if len(tags) == 0 {
		t.Fatal("the rig has no tags")
	}
	for _, tag := range tags {
		if !regexp.MustCompile(`rig\.Tagged\(.*rig\.` + tag[1] + `\b`).MatchString(sources.String()) {
			t.Errorf("no test has the tag %s", tag[1])
		}
	}
}

// The step release judges times, for which a shared runner is too busy.
func TestTheWorkflowRunsEachStepOfBothTiers(t *testing.T) {
	sorted := func(steps string) []string { return slices.Sorted(strings.FieldsSeq(steps)) }
	short, _ := ciRun(t, "nothing", "--list")
	full, _ := ciRun(t, "nothing", "all", "--list")
	for job, listed := range map[string]string{"short": short, "full": full} {
		parts := regexp.MustCompile(`(?s)\n  ` + job + `:\n.*?steps:\n(.*?)uses:`).FindStringSubmatch(read(t, ".github/workflows/ci.yml"))
		if parts == nil {
			t.Fatalf("the workflow has no job %s with steps", job)
		}
		if got, want := sorted("install "+strings.ReplaceAll(parts[1], "-", "")), sorted(listed); !slices.Equal(got, want) {
			t.Errorf("the job %s has the steps %v, want %v", job, got, want)
		}
	}
	defined := ""
	for _, m := range regexp.MustCompile(`(?m)^step_(\w+)\(\)`).FindAllStringSubmatch(read(t, ".ci/run"), -1) {
		defined += m[1] + " "
	}
	areas := regexp.MustCompile(`(e2e/\w+\n)+`)
	if got, want := sorted(areas.ReplaceAllString(full, "e2e ")+"release"), sorted(defined); !slices.Equal(got, want) {
		t.Errorf("with release, the full tier has the steps %v, and the script defines %v", got, want)
	}
}
