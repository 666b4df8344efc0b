package programs

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestAFailedTemplateIsTriedAgainWhenItIsSaved(t *testing.T) {
	for failure, want := range map[string]bool{"unexpected EOF": true, "": false} {
		var s templateState
		s.Source, s.state.LastErr = filepath.Join(t.TempDir(), "source"), failure
		if err := os.WriteFile(s.Source, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		now := time.Now()
		for range 2 {
			if s.retryIfEdited(now); s.when.Due(now) {
				t.Fatal("it is due without an edit")
			}
		}
		if err := os.Chtimes(s.Source, now, now.Add(time.Hour)); err != nil {
			t.Fatal(err)
		}
		if s.retryIfEdited(now); s.when.Due(now) != want {
			t.Errorf("after the failure %q and an edit: want due = %v", failure, want)
		}
	}
}
