package control

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/control/limits"
	"github.com/tandem-lb/tandem/internal/daemon/control/overrides"
	"github.com/tandem-lb/tandem/internal/test/pinned"
)

func TestReleasedMessagesBetweenBalancersAreReadAndWrittenAsBefore(t *testing.T) {
	pinned.JSON(t, "testdata/%s/messages.json", map[string]any{
		"counts request": limits.Request{}, "counts response": limits.Response{}, "sync request": overrides.SyncRequest{}, "sync response": overrides.SyncResponse{},
	})
}

func emptyFile(t *testing.T) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// releasedFile opens a copy of a file that a balancer of a release has left in its state directory.
func releasedFile(t *testing.T, release, name string) (*os.File, []byte) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("testdata", release, name))
	if err != nil {
		t.Fatal(err)
	}
	f := emptyFile(t)
	if _, err := f.Write(content); err != nil {
		t.Fatal(err)
	}
	return f, content
}

func TestAReleasedTimelineOpensWhole(t *testing.T) {
	for _, release := range pinned.Since("5ffb9af") {
		first, content := releasedFile(t, release, "timeline.0")
		second := emptyFile(t)
		log, err := timeline.Open(first, second)
		if err != nil {
			t.Fatal(err)
		}
		var again []byte
		for _, e := range log.Query(timeline.Filter{}) {
			if !slices.Contains(pinned.Since("aa68c477"), release) { // earlier releases stored only the texts that these come from
				e.FirstRun, e.Agent, e.Unchecked = false, false, false
				if e.Evidence != nil {
					e.Evidence.Observed = nil
				}
			}
			line, _ := timeline.Encode(e)
			again = append(again, line...)
		}
		if !bytes.Equal(again, content) {
			t.Errorf("%s wrote\n%s\nand this version reads\n%s", release, content, again)
		}
	}
}
