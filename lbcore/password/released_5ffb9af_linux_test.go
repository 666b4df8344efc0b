package password_test

import (
	"github.com/tandem-lb/tandem/lbcore/password"
)

// Everything that release 5ffb9af exports, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ func(string, string) bool = password.Fits
	var _ func(string) string = password.Problem
}
