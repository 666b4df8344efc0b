package pinned

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// Releases are the commits of the releases, the oldest first. The tests of each guard go through this list, so after a new
// row they name the files that are missing. Those of [JSON], [Values] and [Lines] are written in the tree of the release, by
//
//	TANDEM_PIN=COMMIT go test -run Released ./...
var Releases = []string{
	"fe7f843",
	"5ffb9af",
	"140785cc", // version 1.0
	"b5204b93", // version 1.1
	"aa68c477", // version 1.2
	"62486b9a", // version 1.3
	"5e88a7fb", // version 1.4
	"3c14a866", // version 1.5
}

// Last returns the newest release.
func Last() string { return Releases[len(Releases)-1] }

// Since returns a release and all later ones.
func Since(first string) []string { return Releases[slices.Index(Releases, first):] }

// pinning returns the release whose files are to be written; usually none.
func pinning() string { return os.Getenv("TANDEM_PIN") }

// JSON calls [Check] for each release from first on. The %s in path stands for the release.
func JSON(t *testing.T, first, path string, types map[string]any) {
	t.Helper()
	if release := pinning(); release != "" {
		if err := Write(fmt.Sprintf(path, release), types); err != nil {
			t.Fatal(err)
		}
	}
	for _, release := range Since(first) {
		Check(t, fmt.Sprintf(path, release), types)
	}
}

// Lines checks that each line of each release from first on is still one of now. The %s in path stands for the release.
// excused are lines that were changed on purpose.
func Lines(t *testing.T, first, path string, now []string, excused ...string) {
	t.Helper()
	EachLine(t, first, path, now, func(line string) error {
		if !slices.Contains(now, line) && !slices.Contains(excused, line) {
			return errors.New("gone or different")
		}
		return nil
	})
}

// EachLine calls check with each line of each release from first on. now are the lines that this version would pin.
func EachLine(t *testing.T, first, path string, now []string, check func(line string) error) {
	t.Helper()
	if release := pinning(); release != "" {
		if err := os.WriteFile(fmt.Sprintf(path, release), []byte(strings.Join(now, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, release := range Since(first) {
		text, err := os.ReadFile(fmt.Sprintf(path, release))
		if err != nil || len(text) == 0 {
			t.Fatalf("release %s has no lines: %v", release, err)
		}
		for line := range strings.Lines(string(text)) {
			line = strings.TrimSpace(line)
			if err := check(line); err != nil {
				t.Errorf("%s had %s: %v", release, line, err)
			}
		}
	}
}
