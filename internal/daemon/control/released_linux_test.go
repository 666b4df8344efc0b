package control

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

// releasedFile opens a copy of a file that a balancer of release 5ffb9af has left in its state directory.
func releasedFile(t *testing.T, name string) (*os.File, []byte) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("testdata", "5ffb9af", name))
	if err != nil {
		t.Fatal(err)
	}
	_, f := disks(t)
	if _, err := f.Write(content); err != nil {
		t.Fatal(err)
	}
	return f, content
}

func TestReleasedOverridesOpenWholeAndSurviveARollback(t *testing.T) {
	f, content := releasedFile(t, "backends")
	s := quietProcess().overrides
	s.open(f)
	if got := s.snapshot().list(); len(got) != 2 || got[0].State != stateDrain || got[1].Weight != 7 || s.damage != "" {
		t.Errorf("%+v %s", got, s.damage)
	}
	s.save()
	if again, err := os.ReadFile(f.Name()); !bytes.Equal(again, content) {
		t.Errorf("the release wrote\n%s\nand this version writes\n%s%v", content, again, err)
	}
}

func TestAReleasedTimelineOpensWhole(t *testing.T) {
	first, content := releasedFile(t, "timeline.0")
	_, second := disks(t)
	log, err := timeline.Open(first, second)
	if err != nil {
		t.Fatal(err)
	}
	var again []byte
	for _, e := range log.Query(timeline.Filter{}) {
		line, _ := timeline.Encode(e)
		again = append(again, line...)
	}
	if !bytes.Equal(again, content) {
		t.Errorf("the release wrote\n%s\nand this version reads\n%s", content, again)
	}
}
