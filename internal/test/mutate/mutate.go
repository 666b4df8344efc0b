// Package mutate breaks a rule in the source, so that a test can check that other tests notice. The files on the disk
// stay as they are.
package mutate

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Source returns a file's text with one piece replaced. That piece must be there exactly once.
func Source(t *testing.T, file, piece, replacement string) string {
	t.Helper()
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(source), piece); n != 1 {
		t.Fatalf("%q stands in %s %d times, want once: adapt the list", piece, file, n)
	}
	return strings.Replace(string(source), piece, replacement, 1)
}

// Overlay returns the argument of the go command's -overlay that puts source in place of a file.
func Overlay(t *testing.T, file, source string) string {
	t.Helper()
	dir := t.TempDir()
	changed, overlay := filepath.Join(dir, filepath.Base(file)), filepath.Join(dir, "overlay.json")
	here, err := filepath.Abs(file)
	if err != nil {
		t.Fatal(err)
	}
	replace, err := json.Marshal(map[string]map[string]string{"Replace": {here: changed}})
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string][]byte{changed: []byte(source), overlay: replace} {
		if err := os.WriteFile(name, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return overlay
}

var failureLine = regexp.MustCompile(`(?m)^(?:--- FAIL|panic): (.+)`)

// FirstFailure runs the tests of a file's package with source in place of that file, once with each list of flags. It
// returns the test that has failed or the text of a panic, and "" if all tests pass. A timeout proves nothing, since the
// machine may be busy.
func FirstFailure(t *testing.T, file, source string, runs ...[]string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "test")
	build := exec.Command("go", "test", "-c", "-o", program, "-vet=off", "-overlay", Overlay(t, file, source), "./"+filepath.Dir(file))
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("it does not build: %v\n%s", err, out)
	}
	for _, flags := range runs {
		flags = append([]string{"-test.short", "-test.failfast", "-test.timeout", "3m"}, flags...)
		out, err := exec.Command(program, flags...).CombinedOutput()
		if err == nil {
			continue
		}
		failure := failureLine.FindSubmatch(out)
		if failure == nil || strings.HasPrefix(string(failure[1]), "test timed out") {
			t.Fatalf("it does not run to its end: %v\n%s", err, out)
		}
		return string(failure[1])
	}
	return ""
}
