package testenv

import (
	"path/filepath"
	"slices"
	"testing"
)

func TestOnlyTheProgramsSourcesDiscardTheResultOfALab(t *testing.T) {
	files, err := sources()
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{
		"go.mod": true, "election": true, "cmd/tandem/main.go": true, "internal/config/reference.toml": true,
		".": false, "README.md": false, "docs/about/measured.md": false, "election/sim_test.go": false, "internal/test/kit/doc.go": false,
	} {
		path, err := filepath.Abs("../../../" + name)
		if err != nil {
			t.Fatal(err)
		}
		if got := slices.Contains(files, path); got != want {
			t.Errorf("%s counts as a source: %v, want %v", name, got, want)
		}
	}
}
