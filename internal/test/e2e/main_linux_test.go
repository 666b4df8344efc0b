package e2e

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// binaryVar names the environment variable with the path of the tandem under test. It is
// set by the outer process, which builds it, for the one inside the lab.
const binaryVar = "TANDEM_E2E_BINARY"

var long = flag.Bool("long", false, "interrupt, replace and reload as often as before a release: some minutes more")

// times returns how often a test repeats something that may fail at any moment: few times, or many with -long.
func times(few, many int) int {
	if *long {
		return many
	}
	return few
}

// labsPerProcessor is how many tests run at once. More would saturate the processors, and labs would starve each other.
const labsPerProcessor = 2

// needLab begins a test or a benchmark with real processes. Tests run side by side, and benchmarks alone.
func needLab(t testing.TB) {
	t.Helper()
	skipUnlessSelected(t)
	labtest.Need(t)
	testenv.StartsTandem(t)
	if t, ok := t.(*testing.T); ok {
		t.Parallel()
	}
}

func TestMain(m *testing.M) { os.Exit(testMain(m)) }

func testMain(m *testing.M) int {
	lab.Init()
	if filepath.Base(os.Args[0]) == "systemctl" {
		return systemctl(os.Args[1:])
	}
	if dir := os.Getenv(authorityVar); dir != "" {
		return runAuthority(dir)
	}
	// A lab waits most of the time. The command line may say otherwise.
	flag.Set("test.parallel", strconv.Itoa(labsPerProcessor*runtime.GOMAXPROCS(0)))
	// This process is the clients and observers of all labs. A thread that waits for a processor must not hold up the others.
	runtime.GOMAXPROCS(4 * runtime.GOMAXPROCS(0))
	flag.Parse()
	if *onlyTagged != "" {
		pattern, err := taggedTests()
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		flag.Set("test.run", pattern)
	}
	if os.Getenv(binaryVar) == "" && testenv.CurrentTier() == testenv.Quick {
		testenv.Announce("e2e: a quick run has only the smoke tests of the lab. This runs all tests: TANDEM_TEST_REQUIRE=all go test -timeout 1h ./...")
	}
	if os.Getenv(binaryVar) == "" || wantsReleased() {
		dir, err := os.MkdirTemp("", "tandem-e2e-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		if os.Getenv(binaryVar) == "" {
			if err := testenv.Tandem(filepath.Join(dir, "tandem")); err != nil {
				fmt.Fprintln(os.Stderr, err)
				return 1
			}
			os.Setenv(binaryVar, filepath.Join(dir, "tandem"))
		}
		if wantsReleased() {
			buildReleased(dir)
		}
	}
	return lab.TestMain(tagChecker{m})
}
