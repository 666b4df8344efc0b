package e2e

import (
	"flag"
	"os"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// TestMain says once for all areas what a quick run leaves out.
func TestMain(m *testing.M) {
	flag.Parse()
	if testenv.CurrentTier() == testenv.Quick {
		testenv.Announce("e2e: a quick run has only the smoke tests of the lab. This runs all tests: TANDEM_TEST_REQUIRE=all go test -p 1 -timeout 1h ./...")
	}
	os.Exit(m.Run())
}
