package rig

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/tandem-lb/tandem/internal/test/pinned"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The outer process builds the last release, since modules may have to be fetched. It tells the process inside
// the lab where the binary is, or why it is missing.
const (
	releasedVar        = "TANDEM_E2E_RELEASED"
	releasedMissingVar = "TANDEM_E2E_RELEASED_MISSING"
)

// wantsReleased reports whether this is the outer process, and a test of a released version may run.
func wantsReleased() bool {
	if testenv.CurrentTier() == testenv.Quick || len(wantedTags) > 0 {
		return false
	}
	if os.Getenv(releasedVar)+os.Getenv(releasedMissingVar) != "" || flag.Lookup("test.list").Value.String() != "" {
		return false
	}
	pattern, _, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
	matches, _ := regexp.MatchString(pattern, "TestThisVersionAndTheReleasedOneAreAPair")
	return testenv.All() || matches || strings.Contains(pattern, "Released")
}

// buildReleased takes the last release out of the git history and compiles it. The binary is kept for later runs.
func buildReleased(dir string) {
	if binary, err := cachedReleased(dir); err != nil {
		os.Setenv(releasedMissingVar, err.Error())
	} else {
		os.Setenv(releasedVar, binary)
	}
}

func cachedReleased(dir string) (binary string, err error) {
	const released = pinned.Last
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	binary = filepath.Join(cache, "tandem-e2e", "tandem-"+released)
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	source := filepath.Join(dir, released)
	take := exec.Command("/bin/sh", "-ec", `mkdir -p "$2" "$3"; git -C ../../../.. archive -o "$2.tar" "$1"; tar -x -C "$2" -f "$2.tar"`, "sh", released, source, filepath.Dir(binary))
	if out, err := take.CombinedOutput(); err != nil {
		return "", fmt.Errorf("commit %s, which a shallow clone lacks (git fetch --unshallow): %w: %s", released, err, out)
	}
	draft := fmt.Sprint(binary, ".", os.Getpid())
	build := exec.Command("go", "build", "-o", draft, "./cmd/tandem")
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build commit %s: %w\n%s", released, err, out)
	}
	return binary, os.Rename(draft, binary)
}

// Mix lets lb1 and web1 run the last release, and returns its path.
func (s *Site) Mix() (old string) {
	s.T.Helper()
	old = s.NeedReleased()
	s.Exes = map[string]string{"lb1": old, "web1": old}
	return old
}

// LosePower cuts the power of the active, calls check when the other has taken over, and starts the node again.
func (s *Site) LosePower(active string, check func()) (next string) {
	s.T.Helper()
	s.Power(active, false)
	s.UntilOwnedBy(Other(active))
	check()
	s.Power(active, true)
	s.StartLB(active)
	s.UntilLinked(Other(active))
	return Other(active)
}

// NeedReleased returns the path of the last release, or ends the test.
func (s *Site) NeedReleased() string {
	s.T.Helper()
	binary := os.Getenv(releasedVar)
	if binary == "" {
		testenv.Missing(s.T, "the last release: %s", cmp.Or(os.Getenv(releasedMissingVar), "it is built if -run has the word Released"))
	}
	return binary
}
