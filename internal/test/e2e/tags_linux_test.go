package e2e

import (
	"flag"
	"fmt"
	"path"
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

var onlyTagged = flag.String("tagged", "", "of the lab's tests, run only those with one of these tags: smoke,rights,kernel,kernel-matrix")

var (
	tagsByTest sync.Map // []tag, by the name of a test
	tagsRun    sync.Map // its keys are the wanted tags of which a test has begun
)

// tagged gives tags to a test and its subtests. It comes before the test's site.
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
