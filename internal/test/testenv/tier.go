package testenv

import (
	"cmp"
	"flag"
	"fmt"
	"os"
)

// Tier is how much a run tests. Each tier includes the one before it. A test is in the first, unless it calls [ForCI] or
// [ForFullCI].
type Tier string

// The tiers, as TANDEM_TEST_TIER names them.
const (
	Quick Tier = "quick" // go test ./...
	Short Tier = "short" // .ci/run: a case of every kind
	Full  Tier = "full"  // .ci/run all: every case
)

const tierVar = "TANDEM_TEST_TIER"

// CurrentTier returns the tier that the environment names. Without one, whoever asks for tests by name or requires all gets
// [Full], and others get [Quick].
func CurrentTier() Tier {
	switch tier := Tier(os.Getenv(tierVar)); tier {
	case Quick, Short, Full:
		return tier
	case "":
	default:
		panic(fmt.Sprintf("%s is %q; want quick, short or full", tierVar, tier))
	}
	run := flag.Lookup("test.run")
	byName := run != nil && run.Value.String() != ""
	if byName || All() {
		return Full
	}
	return Quick
}

// DefaultToFull is for a package whose tests were requested by a switch of its own. A tier in the environment still counts.
func DefaultToFull() { os.Setenv(tierVar, cmp.Or(os.Getenv(tierVar), string(Full))) }

// ForCI ends a test that a quick run can do without: it is slow, or a smaller test proves nearly the same.
func ForCI(t T) {
	t.Helper()
	if CurrentTier() == Quick {
		t.Skip("left to CI; it runs with -run, or with TANDEM_TEST_REQUIRE=all")
	}
}

// ForFullCI ends a test that only the full tier has: it is slow, and the short tier has another case of its kind.
func ForFullCI(t T) {
	t.Helper()
	if CurrentTier() != Full {
		t.Skip("left to '.ci/run all'; it runs with TANDEM_TEST_TIER=full")
	}
}
