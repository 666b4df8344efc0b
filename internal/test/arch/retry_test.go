package arch

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestCIRepeatsOnlyListedTests(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		testenv.Missing(t, "bash: apt-get install bash")
	}
	const listed, other = "--- FAIL: TestListed (1s)\n", "--- FAIL: TestOther (1s)\n"
	const end = "FAIL\nFAIL\tp\t1s\n"
	for name, c := range map[string]struct {
		output, first, second string // what go prints at first, and how its two runs end
		passes, repeats       bool
	}{
		"all pass":                      {"ok  \tp\t1s\n", "exit 0", "exit 1", true, false},
		"a listed test fails once":      {listed + end, "exit 1", "exit 0", true, true},
		"a listed test fails twice":     {listed + end, "exit 1", "exit 1", false, true},
		"another test fails once":       {other + end, "exit 1", "exit 0", false, false},
		"both fail":                     {listed + end + other + end, "exit 1", "exit 0", false, false},
		"go is killed":                  {"ok  \tp\t1s\n", "kill -9 $$", "exit 0", false, false},
		"go is killed after a failure":  {listed + end, "kill -9 $$", "exit 0", false, false},
		"go fails and names no test":    {"go: no space left\n", "exit 1", "exit 0", false, false},
		"a package is not built":        {listed + end + "FAIL\tq [build failed]\n", "exit 1", "exit 0", false, false},
		"a test program dies":           {listed + "signal: killed\nFAIL\tp\t1s\nFAIL\n", "exit 1", "exit 0", false, false},
		"a listed test has a data race": {"WARNING: DATA RACE\n" + listed + end, "exit 1", "exit 0", false, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{
				"list": "# comment\nTestListed\n", "output": c.output,
				"go": "#!/bin/sh\ncd " + dir + "\nif [ -e ran ]; then " + c.second + "; fi\n: > ran\ncat output\n" + c.first + "\n",
			} {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			cmd := exec.Command("bash", filepath.Join(root, ".ci/retry"), filepath.Join(dir, "go"), "test", "./...")
			cmd.Env = append(os.Environ(), "TANDEM_RETRY_LIST="+filepath.Join(dir, "list"))
			out, err := cmd.CombinedOutput()
			if repeats := strings.Contains(string(out), "once more: p ^TestListed$"); (err == nil) != c.passes || repeats != c.repeats {
				t.Errorf("%v, repeated: %v; want passing: %v, repeated: %v\n%s", err, repeats, c.passes, c.repeats, out)
			}
		})
	}
}

// The matrix takes longer than all other tests together if its cells run one by one.
func TestCIRepeatsOnlyTheSubtestsThatFailed(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		testenv.Missing(t, "bash: apt-get install bash")
	}
	dir := t.TempDir()
	for file, text := range map[string]string{
		"list": "TestTable\nTestWhole\n", "go.mod": "module p\n\ngo 1.26\n",
		"p_test.go": `package p

import ("os"; "strings"; "testing")

func failOnce(t *testing.T) {
	ran, _ := os.ReadFile("ran")
	os.WriteFile("ran", append(ran, t.Name()+" "...), 0o600)
	if !strings.Contains(string(ran), t.Name()+" ") && !strings.HasSuffix(t.Name(), "good") {
		t.Fail()
	}
}

func TestTable(t *testing.T) {
	for _, name := range []string{"a,b-c", "a,b-c-good", "d(e)"} {
		t.Run(name, failOnce)
	}
}

func TestWhole(t *testing.T) { failOnce(t) }
`,
	} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	script, err := filepath.Abs(filepath.Join(root, ".ci/retry"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", script, "go", "test", ".")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "TANDEM_RETRY_LIST=list")
	out, err := cmd.CombinedOutput()
	ran, _ := os.ReadFile(filepath.Join(dir, "ran"))
	const first, second = "TestTable/a,b-c TestTable/a,b-c-good TestTable/d(e) TestWhole ", "TestTable/a,b-c TestTable/d(e) TestWhole "
	if err != nil || string(ran) != first+second {
		t.Errorf("%v, and these ran: %s\n%s", err, ran, out)
	}
}

func TestTheListOfRepeatedTestsIsShortAndNamesRealOnes(t *testing.T) {
	names := regexp.MustCompile(`(?m)^Test\w+`).FindAllString(read(t, ".ci/retry.list"), -1)
	if len(names) > 10 {
		t.Errorf("%d tests may fail once; mend some of them", len(names))
	}
	var source strings.Builder
	for _, f := range tree(t) {
		if f.test {
			source.WriteString(read(t, f.path))
		}
	}
	for _, name := range names {
		if !strings.Contains(source.String(), "\nfunc "+name+"(") {
			t.Errorf("there is no %s", name)
		}
	}
}
