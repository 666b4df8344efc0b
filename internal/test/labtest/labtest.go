// Package labtest ends a test that needs a lab on a machine where none can be built.
package labtest

import (
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Need ends the test with one line, the cause and the remedy, if lab.TestMain could not enter a lab (testenv.Missing).
func Need(t testenv.T) {
	t.Helper()
	if err := lab.Unavailable(); err != nil {
		testenv.Missing(t, "a lab: %v", err)
	}
}
