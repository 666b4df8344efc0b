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

func TestWhatIsLeftToCIRunsByNameAndWhereAllIsRequired(t *testing.T) {
	defer flag.Set("test.run", flag.Lookup("test.run").Value.String())
	for _, c := range []struct{ require, run, want string }{
		{"", "", "skip left to CI; it runs with -run, or with TANDEM_TEST_REQUIRE=all"},
		{"all", "", ""},
		{"", "TestSlow", ""},
	} {
		t.Setenv("TANDEM_TEST_REQUIRE", c.require)
		flag.Set("test.run", c.run)
		f := new(fake)
		if testenv.ForCI(f); f.said != c.want {
			t.Errorf("%+v: %q", c, f.said)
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
