package control

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/test/pinned"
)

func TestReleasedMessagesBetweenBalancersAreReadAndWrittenAsBefore(t *testing.T) {
	pinned.JSON(t, "140785cc", "testdata/%s/messages.json", map[string]any{
		"counts request": countsRequest{}, "counts response": countsResponse{}, "sync request": syncRequest{}, "sync response": syncResponse{},
	})
}

// releasedFile opens a copy of a file that a balancer of a release has left in its state directory.
func releasedFile(t *testing.T, release, name string) (*os.File, []byte) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("testdata", release, name))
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
	for _, release := range pinned.Since("5ffb9af") {
		f, content := releasedFile(t, release, "backends")
		s := quietProcess().overrides
		s.open(f)
		got := s.snapshot().list()
		if len(got) != bytes.Count(content, []byte(`"pool"`)) || s.damage != "" ||
			!slices.ContainsFunc(got, func(o override) bool { return o.State == stateDrain }) ||
			!slices.ContainsFunc(got, func(o override) bool { return o.Weight == 7 }) {
			t.Errorf("%s: %+v %s", release, got, s.damage)
		}
		s.save()
		if again, err := os.ReadFile(f.Name()); !bytes.Equal(again, content) {
			t.Errorf("%s wrote\n%s\nand this version writes\n%s%v", release, content, again, err)
		}
	}
}

func TestAReleasedTimelineOpensWhole(t *testing.T) {
	for _, release := range pinned.Since("5ffb9af") {
		first, content := releasedFile(t, release, "timeline.0")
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
			t.Errorf("%s wrote\n%s\nand this version reads\n%s", release, content, again)
		}
	}
}
