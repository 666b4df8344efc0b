package statefile_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// dying is a file whose process is killed at a step. A write in that step is done by half.
type dying struct {
	*os.File
	steps int // that are left
}

var errKilled = errors.New("killed")

func (d *dying) WriteAt(p []byte, at int64) (int, error) {
	if d.steps--; d.steps >= 0 {
		return d.File.WriteAt(p, at)
	}
	if d.steps == -1 {
		d.File.WriteAt(p[:len(p)/2], at)
	}
	return 0, errKilled
}

func (d *dying) Truncate(size int64) error {
	if d.steps--; d.steps < 0 {
		return errKilled
	}
	return d.File.Truncate(size)
}

func (d *dying) Sync() error {
	if d.steps--; d.steps < 0 {
		return errKilled
	}
	return nil
}

// Two writes in a row are killed, at every pair of steps.
func TestAKillAtAnyStepLeavesTheOldContentOrTheNewOne(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	const steps = 11 // of a write that first finishes another one
	long, short, medium := strings.Repeat("long", 2000), "short", strings.Repeat("medium", 100)
	for _, contents := range [][3]string{{long, short, medium}, {short, long, medium}, {"", medium, ""}} {
		for n := range steps * steps {
			if err := statefile.Write(&dying{f, 2 * steps}, []byte(contents[0])); err != nil {
				t.Fatal(err)
			}
			old := contents[0]
			for i, kill := range []int{n / steps, n % steps} {
				next := contents[i+1]
				killed := statefile.Write(&dying{f, kill}, []byte(next)) != nil
				got, err := statefile.Read(f)
				if err != nil || string(got) != next && (!killed || string(got) != old) {
					t.Fatalf("kills at steps %d and %d: after write %d the file has %d bytes, %v; want %d or %d", n/steps, n%steps, i+1, len(got), err, len(old), len(next))
				}
				old = string(got)
			}
		}
	}
}

func TestReplaceLeavesOnlyTheFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	for _, content := range []string{"first", "2nd"} {
		if err := statefile.Replace(path, []byte(content), 0o640); err != nil {
			t.Fatal(err)
		}
		got, _ := os.ReadFile(path)
		all, _ := os.ReadDir(dir)
		if info, err := os.Stat(path); err != nil || string(got) != content || info.Mode().Perm() != 0o640 || len(all) != 1 {
			t.Errorf("%q among %v, %v", got, all, err)
		}
	}
}
