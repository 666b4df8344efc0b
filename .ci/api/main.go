// Command api compares the exported API with that of the last release, by apidiff. It fails if a program that follows the user
// docs of that release might not compile now. It runs at the top of a clone with the whole history.
package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"

	"github.com/tandem-lb/tandem/internal/test/pinned"
)

const module = "github.com/tandem-lb/tandem"

// undocumented are the names that have gone since the last release. None of its user docs, package comments or examples shows
// them. Empty the list when the next release is pinned. Write a name as in "lbcore.(*Pool).Set".
var undocumented []string

func main() {
	log.SetFlags(0)
	now, err := load(".")
	if err != nil {
		log.Fatal(err)
	}
	was, err := loadRelease(pinned.Last)
	if err != nil {
		log.Fatalf("%s: %v", pinned.Last, err)
	}
	broken := false
	for _, change := range apidiff.ModuleChanges(was, now).Changes {
		removes := func(name string) bool { return change.Message == "./"+name+": removed" }
		if !change.Compatible && !slices.ContainsFunc(undocumented, removes) {
			fmt.Printf("incompatible with %s: %s\n", pinned.Last, change.Message)
			broken = true
		}
	}
	fmt.Println("compared", len(was.Packages), "packages with", pinned.Last)
	if broken {
		os.Exit(1)
	}
}

func loadRelease(commit string) (*apidiff.Module, error) {
	dir, err := os.MkdirTemp("", "tandem-api-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	take := exec.Command("sh", "-ec", `git archive -o "$2/tar" "$1"; tar -x -C "$2" -f "$2/tar"`, "sh", commit, dir)
	if out, err := take.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w: %sa shallow clone needs: git fetch --unshallow", err, out)
	}
	return load(dir)
}

// load returns the public packages of a tree.
func load(dir string) (*apidiff.Module, error) {
	all, err := packages.Load(&packages.Config{Mode: packages.LoadTypes, Dir: dir}, "./election/...", "./lbcore/...", "./membership/...", "./vip/...")
	if err != nil {
		return nil, err
	}
	if len(all) == 0 || packages.PrintErrors(all) > 0 {
		return nil, errors.New("the public packages do not compile")
	}
	m := &apidiff.Module{Path: module}
	for _, p := range all {
		if !strings.Contains(p.PkgPath, "/internal/") {
			m.Packages = append(m.Packages, p.Types)
		}
	}
	return m, nil
}
