package apply

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/test/pinned"
)

func TestReleasedMessagesAreReadAndWrittenAsBefore(t *testing.T) {
	pinned.JSON(t, "testdata/%s.json", map[string]any{
		"request": rollout.Request{}, "response": rollout.Response{}, "hello": hello{}, "bundle": config.Bundle{}, "ledger": storedLedger{},
	})
}

// releasedPlace returns a copy of the configuration's directory of a balancer of that release. It has got two versions from
// its peer, and the second one names a page outside the directory. From version 1.2 on, a third one and its rollback follow.
func releasedPlace(t *testing.T, release string) place {
	t.Helper()
	p := newPlace(t)
	err := os.CopyFS(p.in(""), os.DirFS(filepath.Join("testdata", release)))
	if err == nil { // git does not keep the modes
		err = filepath.WalkDir(p.in(""), func(path string, _ fs.DirEntry, _ error) error { return os.Chmod(path, 0o700) })
	}
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestReleasedVersionsOpenWholeAndSurviveARollback(t *testing.T) {
	for _, release := range pinned.Since("140785cc") {
		p := releasedPlace(t, release)
		s := store{p.path}
		l, err := s.read()
		stored := 3
		if slices.Contains(pinned.Since("aa68c477"), release) {
			stored = 5
		}
		if err != nil || len(l.Line.Versions) != stored {
			t.Fatalf("%s: %+v, %v", release, l, err)
		}
		if got := p.loaded(); got != l.Line.Head().Sum {
			t.Errorf("%s: a start reads the files %s, want those of %+v", release, got, l.Line.Head())
		}
		copies, err := accepted.Read(p.path)
		if err != nil || len(copies.Copies) != 1 {
			t.Fatalf("%s: %+v, %v", release, copies, err)
		}
		rewritten, err := json.MarshalIndent(copies, "", "  ")
		p.write(copies.Path(), string(rewritten))
		if err := errors.Join(err, s.Save(&l)); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"tandem.toml.applied/ledger.json", "tandem.toml.applied/copies.json"} {
			want, err := os.ReadFile(filepath.Join("testdata", release, name))
			got, err2 := os.ReadFile(p.in(name))
			if err != nil || err2 != nil || !bytes.Equal(got, want) {
				t.Errorf("%s wrote\n%s%v\nand this version writes\n%s%v", release, want, err, got, err2)
			}
		}
		for _, v := range l.Line.Versions {
			err := s.Accept(rollout.Want{Sum: v.Sum}, "")
			if p.updateDraft(); err != nil || p.loaded() != v.Sum {
				t.Errorf("%s: version %d cannot be put back: %v", release, v.Number, err)
			}
		}
	}
}
