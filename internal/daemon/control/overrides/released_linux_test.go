package overrides

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/pinned"
)

func TestReleasedOverridesOpenWholeAndSurviveARollback(t *testing.T) {
	for _, release := range pinned.Since("5ffb9af") {
		content, err := os.ReadFile(filepath.Join("../testdata", release, "backends"))
		if err != nil {
			t.Fatal(err)
		}
		_, f := disks(t)
		if _, err := f.Write(content); err != nil {
			t.Fatal(err)
		}
		s := quietStore()
		s.Open("lb1", f)
		got := s.snapshot().list()
		if len(got) != bytes.Count(content, []byte(`"pool"`)) || s.damage != "" ||
			!slices.ContainsFunc(got, func(o Override) bool { return o.State == stateDrain }) ||
			!slices.ContainsFunc(got, func(o Override) bool { return o.Weight == 7 }) {
			t.Errorf("%s: %+v %s", release, got, s.damage)
		}
		s.save()
		if again, err := os.ReadFile(f.Name()); !bytes.Equal(again, content) {
			t.Errorf("%s wrote\n%s\nand this version writes\n%s%v", release, content, again, err)
		}
	}
}
