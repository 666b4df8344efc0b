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

func TestMain(m *testing.M) { os.Exit(testMain(m)) }

func testMain(m *testing.M) int {
	lab.Init()
	if filepath.Base(os.Args[0]) == "systemctl" {
		return systemctl(os.Args[1:])
	}
	if dir := os.Getenv(authorityVar); dir != "" {
		return runAuthority(dir)
	}
	if testenv.All() {
		// Many slow tests keep a load running. With more of them at once, their processes wait seconds for a processor.
		flag.Set("test.parallel", strconv.Itoa(max(2, 3*runtime.GOMAXPROCS(0)/2))) // the command line may say otherwise
	}
	flag.Parse()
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
	return lab.TestMain(m)
}
