package rig

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// BinaryVar names the environment variable with the path of the tandem under test. It is
// set by the outer process, which builds it, for the one inside the lab.
const BinaryVar = "TANDEM_E2E_BINARY"

// Long is the flag -long.
var Long = flag.Bool("long", false, "interrupt, replace and reload as often as before a release: some minutes more")

// Times returns how often a test repeats something that may fail at any moment: few times, or many with -long.
func Times(few, many int) int {
	if *Long {
		return many
	}
	return few
}

// labsPerProcessor is how many tests run at once. More would saturate the processors, and labs would starve each other.
const labsPerProcessor = 2

// NeedLab begins a test or a benchmark with real processes. Tests run side by side, and benchmarks alone.
func NeedLab(t testing.TB) {
	t.Helper()
	skipUnlessSelected(t)
	labtest.Need(t)
	testenv.StartsTandem(t)
	if t, ok := t.(*testing.T); ok {
		t.Parallel()
	}
}

// Main runs the tests of a package. It builds tandem, and then starts the test program again inside the lab.
func Main(m *testing.M) int {
	lab.Init()
	if dir := os.Getenv(authorityVar); dir != "" {
		return runAuthority(dir)
	}
	// A lab waits most of the time. The command line may say otherwise.
	flag.Set("test.parallel", strconv.Itoa(labsPerProcessor*runtime.GOMAXPROCS(0)))
	// This process is the clients and observers of all labs. A thread that waits for a processor must not hold up the others.
	runtime.GOMAXPROCS(4 * runtime.GOMAXPROCS(0))
	flag.Parse()
	var tests interface{ Run() int } = m
	if len(wantedTags) > 0 {
		names, err := taggedTests(wantedTags)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		flag.Set("test.run", "^("+strings.Join(names, "|")+")$")
		tests = taggedRun{m}
	}
	if os.Getenv(BinaryVar) == "" || wantsReleased() {
		dir, err := os.MkdirTemp("", "tandem-e2e-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		if os.Getenv(BinaryVar) == "" {
			if err := testenv.Tandem(filepath.Join(dir, "tandem")); err != nil {
				fmt.Fprintln(os.Stderr, err)
				return 1
			}
			os.Setenv(BinaryVar, filepath.Join(dir, "tandem"))
		}
		if wantsReleased() {
			buildReleased(dir)
		}
	}
	return lab.TestMain(tests)
}
