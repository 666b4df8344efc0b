package main

import (
	"fmt"
	"go/version"
	"strings"
)

// toolchainWarning says how the Go that builds differs from the toolchain of a go.mod, or returns "". The build goes on
// either way, since a machine without a network cannot fetch another Go.
func toolchainWarning(goMod, building string) string {
	_, tested, _ := strings.Cut(goMod, "\ntoolchain ")
	tested, _, _ = strings.Cut(tested, "\n")
	tested = strings.TrimSpace(tested)
	building, _, _ = strings.Cut(building, " ") // some distributions add their name
	switch {
	case version.Compare(building, tested) < 0:
		return fmt.Sprintf("%s lacks the security fixes of %s; with a network, set GOTOOLCHAIN=%[2]s", building, tested)
	case version.Lang(building) != version.Lang(tested):
		return fmt.Sprintf("Tandem is tested with %s, and not with %s; to build what is tested, set GOTOOLCHAIN=%[1]s", tested, building)
	}
	return ""
}
