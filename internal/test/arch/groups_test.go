package arch

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// groups are the folders of internal, from the bottom up: the program's code imports only groups that come before its own.
var groups = []string{"sys", "lab", "config", "hook", "admin", "forward", "discovery", "agent", "daemon", "tools", "test"}

// rank returns the place of a folder's group in groups, or -1 outside internal.
func rank(dir string) int {
	rest, inside := strings.CutPrefix(dir, "internal/")
	if !inside {
		return -1
	}
	group, _, _ := strings.Cut(rest, "/")
	return slices.Index(groups, group)
}

func TestInternalHoldsOnlyTheGroups(t *testing.T) {
	entries, err := os.ReadDir(filepath.Join(root, "internal"))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if want := slices.Sorted(slices.Values(groups)); !slices.Equal(names, want) {
		t.Errorf("internal holds %v, want %v", names, want)
	}
}

func TestGroupsImportOnlyGroupsBelowThem(t *testing.T) {
	for _, f := range tree(t) {
		for imported := range f.imports {
			dir, mine := ours(imported)
			if mine && !f.test && rank(f.dir) >= 0 && rank(dir) > rank(f.dir) {
				t.Errorf("%s imports %s, but the order of the groups is %v", f.path, dir, groups)
			}
		}
	}
}

func TestTheProgramImportsNothingThatExistsForTests(t *testing.T) {
	forTests := func(dir string) bool { return under(dir, "internal/test") || strings.HasSuffix(dir, "test") }
	for _, f := range tree(t) {
		if f.test || forTests(f.dir) {
			continue
		}
		for imported := range f.imports {
			if dir, mine := ours(imported); mine && forTests(dir) || imported == "testing" {
				t.Errorf("%s imports %s", f.path, imported)
			}
		}
	}
}
