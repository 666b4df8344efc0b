package program

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestWhyAScriptCannotBeStarted(t *testing.T) {
	for text, want := range map[string]string{
		"#!/bin/sh\n":           "<nil>",
		"#! /no/shell -e\n":     `its interpreter "/no/shell" is missing`,
		"#!/bin/sh\r\n":         "CRLF",
		"\ufeff#!/bin/sh\n":     "byte order mark",
		"echo without a line\n": "must begin with",
	} {
		path := filepath.Join(t.TempDir(), "handler")
		if Check(path) == nil {
			t.Error("a missing program passes")
		}
		if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(Explain(exec.Command(path).Run())); !strings.Contains(got, want) {
			t.Errorf("Explain of %q: got %s, want %s", text, got, want)
		}
		if got := fmt.Sprint(Check(path)); strings.Contains(text, "#!") && !strings.Contains(got, want) {
			t.Errorf("Check of %q: got %s, want %s", text, got, want)
		}
	}
}

func TestAScriptThatIsNotExecutable(t *testing.T) {
	path := filepath.Join(t.TempDir(), "handler")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{Check(path), Explain(exec.Command(path).Run())} {
		if !strings.Contains(fmt.Sprint(err), "chmod +x") {
			t.Errorf("got %v, want chmod +x", err)
		}
	}
}
