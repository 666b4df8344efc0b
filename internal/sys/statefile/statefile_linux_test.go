package statefile_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
	"github.com/tandem-lb/tandem/internal/test/labtest"
)

func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) } // inside, the test may mount a small disk

func TestAFileHasItsNewContentOrOnAFullDiskTheOldOne(t *testing.T) {
	labtest.Need(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir, 0)
	f, err := os.Create(filepath.Join(dir, "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	holds := func(want string) {
		t.Helper()
		if got, err := os.ReadFile(f.Name()); err != nil || string(got) != want {
			t.Errorf("the file has %d bytes that begin with %.10q, %v; want %d bytes that begin with %.10q", len(got), got, err, len(want), want)
		}
	}
	for _, content := range []string{"first", strings.Repeat("long", 2000), "", "short"} {
		if err := statefile.Write(f, []byte(content)); err != nil {
			t.Fatal(err)
		}
		holds(content)
	}
	if err := statefile.Write(f, bytes.Repeat([]byte("too long"), 10_000)); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("got %v, want that there is no space", err)
	}
	holds("short")
}
