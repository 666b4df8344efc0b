package membership_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/pinned"
	"github.com/tandem-lb/tandem/membership"
)

// storing makes a member keep its key ring and its members in open files of dir, as a balancer does.
func storing(t *testing.T, dir string) func(*membership.Config) {
	return func(cfg *membership.Config) {
		keyed(t, filepath.Join(dir, "gossip-keys"), oldKey)(cfg)
		f, err := os.OpenFile(filepath.Join(dir, "members"), os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		cfg.SnapshotFile = f
	}
}

// storeFiles runs two members that rotate from oldKey to newKey, and leaves the files of lb1 in dir.
func storeFiles(t *testing.T, dir string) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, storing(t, dir))
		lb2 := w.start("lb2", 12, bothSeeds, keyed(t, filepath.Join(t.TempDir(), "keys"), oldKey))
		w.agree(2*time.Second, "lb1:alive lb2:alive", lb1, lb2)
		print, _, err := lb1.AddKey(t.Context(), newKey)
		if err == nil {
			_, err = lb1.UseKey(t.Context(), print)
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		lb1.stop()
	})
}

// releasedFiles has what storeFiles leaves with a release.
func releasedFiles(release string) string { return filepath.Join("testdata", release) }

// Without seeds, lb1 finds lb2 only by its stored members. And lb2 has only the key of lb1's stored ring.
func TestFilesOfTheReleaseAreRead(t *testing.T) {
	for _, release := range pinned.Since("5ffb9af") {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(releasedFiles(release))); err != nil {
			t.Fatal(err)
		}
		inWorld(t, func(t *testing.T, w *world) {
			lb2 := w.start("lb2", 12, nil, keyed(t, filepath.Join(t.TempDir(), "keys"), newKey))
			lb1 := w.start("lb1", 11, nil, storing(t, dir))
			w.agree(2*time.Second, "lb1:alive lb2:alive", lb1, lb2)
			if damaged := lb1.DamagedFiles(); len(damaged) > 0 {
				t.Error(release, damaged)
			}
		})
	}
}

// After a rollback, the release must read what this version has stored.
func TestFilesAreWrittenAsByTheRelease(t *testing.T) {
	dir := t.TempDir()
	storeFiles(t, dir)
	for _, release := range pinned.Since("5ffb9af") {
		for _, name := range []string{"gossip-keys", "members"} {
			got, err := os.ReadFile(filepath.Join(dir, name))
			want, err2 := os.ReadFile(filepath.Join(releasedFiles(release), name))
			if err != nil || err2 != nil || !bytes.Equal(got, want) {
				t.Errorf("%s: %q, %v; %s has %q, %v", name, got, err, release, want, err2)
			}
		}
	}
}

func TestCutFilesAreReported(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(releasedFiles("5ffb9af"))); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"gossip-keys", "members"} {
		if err := os.Truncate(filepath.Join(dir, name), 10); err != nil {
			t.Fatal(err)
		}
	}
	inWorld(t, func(t *testing.T, w *world) {
		if damaged := w.start("lb1", 11, nil, storing(t, dir)).DamagedFiles(); len(damaged) != 2 {
			t.Errorf("%v; want both files", damaged)
		}
	})
}
