package rig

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
	"sync/atomic"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A Tag says where a test with a lab runs besides the full tier.
type Tag string

// The first two tags put a test into a lower tier. The others repeat it elsewhere, in the tiers that have it.
const (
	Smoke Tag = "Smoke" // in every tier; a quick run has one test of each way in which the VIP moves or is served
	Short Tag = "Short" // in the short tier

	Rights       Tag = "Rights"       // as an ordinary user, whose lab may judge it otherwise than root's
	Kernel       Tag = "Kernel"       // on an older kernel
	KernelMatrix Tag = "KernelMatrix" // there too, in a guest of its own
)

var wantedTags []Tag

func init() {
	all := []Tag{Smoke, Short, Rights, Kernel, KernelMatrix}
	flag.Func("tagged", fmt.Sprint("in place of -run: run the tests with one of these tags, which commas separate: ", all), func(list string) error {
		for name := range strings.SplitSeq(list, ",") {
			if !slices.Contains(all, Tag(name)) {
				return fmt.Errorf("there is no tag %q", name)
			}
			wantedTags = append(wantedTags, Tag(name))
		}
		return nil
	})
}

var (
	tagsByTest   sync.Map // []Tag, by the name of a test
	wantedHasRun atomic.Bool
)

// Tagged gives tags to a test and its subtests. The call stands in the test's own function, before its site.
func Tagged(t *testing.T, tags ...Tag) {
	tagsByTest.Store(t.Name(), append(tagsOf(t.Name()), tags...))
}

// tagsOf returns the tags of a test, including those of its parents.
func tagsOf(name string) []Tag {
	for ; name != "."; name = path.Dir(name) {
		if tags, ok := tagsByTest.Load(name); ok {
			return slices.Clone(tags.([]Tag))
		}
	}
	return nil
}

// taggedTests returns the tests whose source names one of the tags. Others must not even begin, since they
// may ask for programs that a guest lacks.
func taggedTests(tags []Tag) (names []string, err error) {
	files, err := filepath.Glob("*_test.go")
	if err != nil {
		return nil, err
	}
	test := regexp.MustCompile(`(?ms)^func (Test\w+)\(t \*testing\.T\) \{\n.*?^}`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for _, m := range test.FindAllStringSubmatch(string(source), -1) {
			if slices.ContainsFunc(tags, func(tag Tag) bool { return regexp.MustCompile(`\brig\.` + string(tag) + `\b`).MatchString(m[0]) }) {
				names = append(names, m[1])
			}
		}
	}
	return names, nil
}

// skipUnlessSelected ends a test of the lab that the tier or -tagged leaves out.
func skipUnlessSelected(t testing.TB) {
	t.Helper()
	tags := tagsOf(t.Name())
	switch {
	case slices.Contains(tags, Smoke):
	case slices.Contains(tags, Short):
		testenv.ForCI(t)
	default:
		testenv.ForFullCI(t)
	}
	if len(wantedTags) > 0 {
		wanted := slices.ContainsFunc(tags, func(tag Tag) bool { return slices.Contains(wantedTags, tag) })
		testenv.OnRequest(t, wanted, "it has no tag of -tagged")
		wantedHasRun.Store(true)
	}
}

// taggedRun runs the tests that -tagged has selected, and fails if there is none in the tier.
type taggedRun struct{ *testing.M }

func (r taggedRun) Run() int {
	code := r.M.Run()
	if !wantedHasRun.Load() {
		fmt.Printf("FAIL: no test of the %s tier has one of the tags %v\n", testenv.CurrentTier(), wantedTags)
		return 1
	}
	return code
}
