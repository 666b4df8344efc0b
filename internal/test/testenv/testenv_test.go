package testenv_test

import (
	"flag"
	"fmt"
	"os"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// fake is a test that records how it ended.
type fake struct{ said string }

func (f *fake) Helper()           {}
func (f *fake) Skip(args ...any)  { f.said += "skip " + fmt.Sprint(args...) }
func (f *fake) Fatal(args ...any) { f.said += "fail " + fmt.Sprint(args...); panic(f) }

// outcome returns how a test has ended.
func outcome(test func(*fake)) (said string) {
	f := new(fake)
	defer func() {
		if r := recover(); r != nil && r != f { // Fatal does not return
			panic(r)
		}
		said = f.said
	}()
	test(f)
	return
}

func TestWhatIsMissingSkipsAndWhereAllIsRequiredFails(t *testing.T) {
	for require, want := range map[string]string{
		"":     "skip missing: ruby: apt-get install ruby",
		"all":  "fail missing: ruby: apt-get install ruby",
		"user": "fail missing: ruby: apt-get install ruby",
	} {
		t.Setenv("TANDEM_TEST_REQUIRE", require)
		if got := outcome(func(f *fake) { testenv.Missing(f, "%s: apt-get install %[1]s", "ruby") }); got != want {
			t.Errorf("TANDEM_TEST_REQUIRE=%q: %q, want %q", require, got, want)
		}
	}
}

func TestSlowTestsRunInTheirTiersByNameAndWhereAllIsRequired(t *testing.T) {
	defer flag.Set("test.run", flag.Lookup("test.run").Value.String())
	const (
		forCI   = "skip left to CI; it runs with -run, or with TANDEM_TEST_REQUIRE=all"
		forFull = "skip left to '.ci/run all'; it runs with TANDEM_TEST_TIER=full"
	)
	for _, c := range []struct{ tier, require, run, want string }{
		{"", "", "", forCI + forFull},
		{"", "all", "", ""},
		{"", "", "TestSlow", ""},
		{"quick", "user", "", forCI + forFull},
		{"short", "all", "TestSlow", forFull},
		{"full", "", "", ""},
	} {
		t.Setenv("TANDEM_TEST_TIER", c.tier)
		t.Setenv("TANDEM_TEST_REQUIRE", c.require)
		flag.Set("test.run", c.run)
		if got := outcome(func(f *fake) { testenv.ForCI(f); testenv.ForFullCI(f) }); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestWhatNeedsRootSkipsOnlyWhereNotAllIsRequired(t *testing.T) {
	for require, want := range map[string]string{
		"": "skip missing: root, to mount", "user": "skip only root can mount", "all": "fail missing: root, to mount",
	} {
		t.Setenv("TANDEM_TEST_REQUIRE", require)
		if os.Geteuid() == 0 {
			want = ""
		}
		if got := outcome(func(f *fake) { testenv.NeedRoot(f, "mount") }); got != want {
			t.Errorf("TANDEM_TEST_REQUIRE=%q: %q, want %q", require, got, want)
		}
	}
}
