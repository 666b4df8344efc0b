package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/testneed"
)

// released is the commit of the first release. A pair is upgraded one node after the other, so every later version
// must work together with this one.
const released = "fe7f843"

// The outer process builds the released version, since modules may have to be fetched. It tells the process inside
// the lab where the binary is, or why there is none.
const (
	releasedVar        = "TANDEM_E2E_RELEASED"
	releasedMissingVar = "TANDEM_E2E_RELEASED_MISSING"
)

// wantsReleased reports whether this is the outer process, and the test of the released version will run.
func wantsReleased() bool {
	run, err := regexp.Compile(flag.Lookup("test.run").Value.String())
	told := os.Getenv(releasedVar) + os.Getenv(releasedMissingVar)
	return !testneed.Quick() && told == "" && err == nil && run.MatchString("TestThisVersionAndTheReleasedOneAreAPair") && flag.Lookup("test.list").Value.String() == ""
}

// buildReleased takes the released version out of the git history and compiles it. The binary is kept for later runs.
func buildReleased(dir string) {
	binary, err := cachedReleased(dir)
	if err != nil {
		os.Setenv(releasedMissingVar, err.Error())
		return
	}
	os.Setenv(releasedVar, binary)
}

func cachedReleased(dir string) (binary string, err error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	binary = filepath.Join(cache, "tandem-e2e", "tandem-"+released)
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	source := filepath.Join(dir, "released")
	take := exec.Command("/bin/sh", "-ec", `mkdir -p "$2" "$3"; git -C ../.. archive -o "$2.tar" "$1"; tar -x -C "$2" -f "$2.tar"`, "sh", released, source, filepath.Dir(binary))
	if out, err := take.CombinedOutput(); err != nil {
		return "", fmt.Errorf("commit %s, which a shallow clone lacks (git fetch --unshallow): %w: %s", released, err, out)
	}
	build := exec.Command("go", "build", "-o", binary+".new", "./cmd/tandem")
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build commit %s: %w\n%s", released, err, out)
	}
	return binary, os.Rename(binary+".new", binary)
}

// One node and one app run the released version, the others this one. They find each other, and hand over both ways
// without a loss. Each node takes over when the other dies.
func TestThisVersionAndTheReleasedOneAreAPair(t *testing.T) {
	testneed.ForCI(t)
	if why := os.Getenv(releasedMissingVar); why != "" {
		testneed.Missing(t, "the released version: %s", why)
	}
	s := newSite(t)
	s.exes = map[string]string{"lb1": os.Getenv(releasedVar), "web1": os.Getenv(releasedVar)}
	s.conf = s.keyedConf(key('a'))
	active := s.pair()
	began := time.Now()
	tally := s.load(func() {
		s.streams(vip, func() {
			for range 2 {
				s.untilLinked(active)
				active = s.move(active)
				s.untilOwnedBy(active)
				s.untilDrained(other(active))
			}
		})
	})
	s.noneFailed(tally)
	for range 2 {
		s.kill(s.process(active, "keeper"))
		_ = s.ended(active) // by SIGKILL
		s.untilOwnedBy(other(active))
		s.untilServedBy("web1", "web2")
		s.startLB(active)
		s.untilFit(active)
		active = other(active)
	}
	if most := s.mostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}
