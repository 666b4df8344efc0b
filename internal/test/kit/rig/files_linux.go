package rig

import (
	"os"
	"os/exec"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// RequireProgram returns the path of a system program.
func RequireProgram(t testing.TB, name, in string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		testenv.Missing(t, "%s: apt-get install %s", name, in)
	}
	return path
}

// AppendTo adds text to the end of a file.
func AppendTo(path, text string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(b, text...), 0o600)
}

// OpenDir returns a temporary folder in which every user may write.
func OpenDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "tandem-open-") // t.TempDir is closed to other users
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	return dir
}

// BlocksOf returns the blocks of a page of the manual, such as "start/install".
func BlocksOf(t *testing.T, page string) []doctest.Block {
	t.Helper()
	doc, err := doctest.Read("../../../../docs/" + page + ".md")
	if err != nil {
		t.Fatal(err)
	}
	return doc.Blocks
}

// Write writes a file that only its owner may read.
func Write(t testing.TB, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
