package e2e

import (
	"flag"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A tag says where else a test must run.
type tag string

const (
	smoke  tag = "smoke"  // in a quick run, which has one test of each way in which the VIP moves or is served
	rights tag = "rights" // as an ordinary user, whose lab may judge it otherwise than root's
	kernel tag = "kernel" // on an older kernel

	kernelMatrix tag = "kernel-matrix" // there too, in a guest of its own
)

var onlyTagged = flag.String("tagged", "", "in place of -run: run the tests with one of these tags: smoke,rights,kernel,kernel-matrix")

var (
	tagsByTest sync.Map // []tag, by the name of a test
	tagsRun    sync.Map // its keys are the wanted tags of which a test has begun
)

// tagged gives tags to a test and its subtests. The call stands in the test's own function, before its site.
func tagged(t *testing.T, tags ...tag) { tagsByTest.Store(t.Name(), tags) }

func hasTag(t testing.TB, wanted tag) bool {
	for name := t.Name(); name != "."; name = path.Dir(name) {
		if tags, ok := tagsByTest.Load(name); ok && slices.Contains(tags.([]tag), wanted) {
			return true
		}
	}
	return false
}

func wantedTags() (tags []tag) {
	for name := range strings.FieldsFuncSeq(*onlyTagged, func(r rune) bool { return r == ',' }) {
		tags = append(tags, tag(name))
	}
	return tags
}

// taggedTests returns a pattern for -run with the tests whose source calls tagged. Others must not even begin, since they
// may ask for programs that a guest lacks.
func taggedTests() (pattern string, err error) {
	files, err := filepath.Glob("*_test.go")
	if err != nil {
		return "", err
	}
	test := regexp.MustCompile(`(?ms)^func (Test\w+)\(t \*testing\.T\) \{\n.*?^}`)
	var names []string
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		for _, m := range test.FindAllStringSubmatch(string(source), -1) {
			if strings.Contains(m[0], "\ttagged(t, ") {
				names = append(names, m[1])
			}
		}
	}
	return "^(" + strings.Join(names, "|") + ")$", nil
}

// skipUnlessSelected ends a test of the lab that the tier or -tagged leaves out.
func skipUnlessSelected(t testing.TB) {
	t.Helper()
	if !hasTag(t, smoke) {
		testenv.ForCI(t)
	}
	selected := *onlyTagged == ""
	for _, wanted := range wantedTags() {
		if hasTag(t, wanted) {
			selected = true
			tagsRun.Store(wanted, true)
		}
	}
	testenv.OnRequest(t, selected, "it has no tag of -tagged")
}

// tagChecker runs the tests, and fails if a wanted tag has selected none.
type tagChecker struct{ *testing.M }

func (c tagChecker) Run() int {
	code := c.M.Run()
	for _, wanted := range wantedTags() {
		if _, ran := tagsRun.Load(wanted); !ran {
			fmt.Printf("FAIL: no test of the %s tier has the tag %q\n", testenv.CurrentTier(), wanted)
			code = 1
		}
	}
	return code
}
