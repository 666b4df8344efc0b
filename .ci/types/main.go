// Command types checks the types of all packages, tests too, as they are on another system. It reads what they import as source,
// where go vet would compile that first, which takes minutes. If packages are named, it checks those, without their tests.
package main

import (
	"fmt"
	"os"

	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: types SYSTEM [PACKAGE…]")
		os.Exit(2)
	}
	patterns, tests := os.Args[2:], false
	if len(patterns) == 0 {
		patterns, tests = []string{"./..."}, true
	}
	all, err := packages.Load(&packages.Config{
		Mode: packages.LoadAllSyntax, Tests: tests, Env: append(os.Environ(), "CGO_ENABLED=0", "GOOS="+os.Args[1]),
	}, patterns...)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	if packages.PrintErrors(all) > 0 {
		os.Exit(1)
	}
	fmt.Println(len(all), "packages are right for", os.Args[1])
}
