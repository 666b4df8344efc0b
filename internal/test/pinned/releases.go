package pinned

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// Last is the commit of the last release, version 1.7. Programs that follow its manual keep working, and it forms a pair
// with this version. The files of [JSON] and [Lines] are written in the tree of the release, by
//
//	TANDEM_PIN=1 go test -run Released ./...
const Last = "018ad25d"

// releases are the commits of all releases, the oldest first.
var releases = []string{
	"fe7f843",
	"5ffb9af",
	"140785cc", // version 1.0
	"b5204b93", // version 1.1
	"aa68c477", // version 1.2
	"62486b9a", // version 1.3
	"5e88a7fb", // version 1.4
	"3c14a866", // version 1.5
	"f47b7900", // version 1.6
	Last,
}

// Since returns a release and all later ones. It is for the tests of stored data, which must open whichever release wrote it.
func Since(first string) []string { return releases[slices.Index(releases, first):] }

// pinning reports whether the files of the last release are to be written.
func pinning() bool { return os.Getenv("TANDEM_PIN") != "" }

// JSON calls [Check] with the file of the last release. The %s in path stands for its commit.
func JSON(t *testing.T, path string, types map[string]any) {
	t.Helper()
	path = fmt.Sprintf(path, Last)
	if pinning() {
		if err := Write(path, types); err != nil {
			t.Fatal(err)
		}
	}
	Check(t, path, types)
}

// Lines checks that each line in the file of the last release is still one of now. The %s in path stands for its commit.
func Lines(t *testing.T, path string, now []string) {
	t.Helper()
	path = fmt.Sprintf(path, Last)
	if pinning() {
		if err := os.WriteFile(path, []byte(strings.Join(now, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil || len(text) == 0 {
		t.Fatalf("%s has no lines: %v", path, err)
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); !slices.Contains(now, line) {
			t.Errorf("the last release had %s, which is gone or different", line)
		}
	}
}
