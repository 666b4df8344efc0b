package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// releases are the commits of the releases. A pair is upgraded one node after the other, so every later version must
// work together with each of them.
var releases = []string{"fe7f843", "5ffb9af"}

// The outer process builds the released versions, since modules may have to be fetched. It tells the process inside
// the lab in which folder the binaries are, or why they are missing.
const (
	releasedVar        = "TANDEM_E2E_RELEASED"
	releasedMissingVar = "TANDEM_E2E_RELEASED_MISSING"
)

// wantsReleased reports whether this is the outer process, and the test of the released version will run.
func wantsReleased() bool {
	run, err := regexp.Compile(strings.Split(flag.Lookup("test.run").Value.String(), "/")[0])
	told := os.Getenv(releasedVar) + os.Getenv(releasedMissingVar)
	return !testenv.Quick() && told == "" && err == nil && run.MatchString("TestThisVersionAndTheReleasedOneAreAPair") && flag.Lookup("test.list").Value.String() == ""
}

// buildReleased takes the released versions out of the git history and compiles them. The binaries are kept for later
// runs.
func buildReleased(dir string) {
	for _, released := range releases {
		binary, err := cachedReleased(dir, released)
		if err != nil {
			os.Setenv(releasedMissingVar, err.Error())
			return
		}
		os.Setenv(releasedVar, filepath.Dir(binary))
	}
}

// releasedBinary returns the path of a released version, or "" if it has not been built.
func releasedBinary(released string) string {
	if os.Getenv(releasedVar) == "" {
		return ""
	}
	return filepath.Join(os.Getenv(releasedVar), "tandem-"+released)
}

func cachedReleased(dir, released string) (binary string, err error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	binary = filepath.Join(cache, "tandem-e2e", "tandem-"+released)
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	source := filepath.Join(dir, released)
	take := exec.Command("/bin/sh", "-ec", `mkdir -p "$2" "$3"; git -C ../../.. archive -o "$2.tar" "$1"; tar -x -C "$2" -f "$2.tar"`, "sh", released, source, filepath.Dir(binary))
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

// One node and one app run a released version, the others this one.
func TestThisVersionAndTheReleasedOneAreAPair(t *testing.T) {
	testenv.ForCI(t)
	if why := os.Getenv(releasedMissingVar); why != "" {
		testenv.Missing(t, "the released version: %s", why)
	}
	t.Parallel()
	run := func(name, released string, test func(*site, string)) {
		t.Run(released+" "+name, func(t *testing.T) {
			s := newSite(t)
			old := releasedBinary(released)
			s.exes = map[string]string{"lb1": old, "web1": old}
			test(s, old)
		})
	}
	for _, released := range releases {
		run("proxy", released, mixedProxies)
	}
	for _, released := range releases[1:] { // the first has neither of these
		run("spread", released, mixedSpread)
		run("forward", released, mixedForwarding)
	}
}

// The nodes find each other, and hand over both ways without a loss. Each takes over when the other's keeper dies,
// and when the other loses its power. Then the old one is upgraded and rolled back under load.
func mixedProxies(s *site, old string) {
	s.conf = s.keyedConf(key('a'))
	active := s.pair()
	began := time.Now()
	s.noneFailed(s.load(func() { s.streams(vip, func() { active = s.moveThereAndBack(active) }) }))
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
		s.t.Errorf("the VIP had %d owners at once", most)
	}
	for range 2 {
		active = s.losePower(active, func() { s.untilServedBy("web1", "web2") })
	}
	s.noneFailed(s.load(func() { s.upgradeAndRollBack(old, func() { s.untilServedBy("web1", "web2") }) }))
}

// Both nodes carry clients, whichever of them has the VIP.
func mixedSpread(s *site, old string) {
	s.conf = spreadConf()
	active := s.pair()
	from := s.addresses("192.168.42.%d", 24)
	var all []*clientConn
	bothCarry := func() {
		s.untilSpread(s.untilOwnedBy(""))
		for _, v := range all {
			v.conn.Close()
		}
		all = s.openClients(vip, from)
		s.carriers(all)
	}
	bothCarry()
	s.noneFailed(s.load(func() {
		for range 2 {
			s.untilLinked(active)
			active = s.move(active)
			s.untilOwnedBy(active)
			s.untilSpread(active)
			s.checkConnections(all, "")
		}
	}))
	for range 2 {
		lost := active
		active = s.losePower(active, func() { s.checkConnections(all, lost) })
		bothCarry()
	}
	for _, v := range all {
		v.conn.Close()
	}
	s.noneFailed(s.load(func() { s.upgradeAndRollBack(old, func() { s.untilSpread(s.untilOwnedBy("")) }) }))
}

// Forwarded connections survive everything, since both versions choose the same backend for a client. Those of a
// draining backend survive too, since each version understands the flows that the other reports.
func mixedForwarding(s *site, old string) {
	s.conf = pairConf("") + layer4Conf
	s.startLB("lb1", "lb2")
	s.startDirect("web1", "web2")
	s.startFor("web", vip.String(), "web3")
	active := s.untilOwnedBy("")
	s.untilForwarded(2)
	s.untilLinked(active)
	s.until("both apps answer", func() (bool, string) {
		by := map[string]bool{}
		for _, k := range s.openForwarded(20) {
			by[k.by] = true
		}
		return len(by) == 2, fmt.Sprint(by)
	})
	all := s.openForwarded(40)
	goOn := func() { s.checkForwarded(all) }
	active = s.moveThereAndBack(active)
	goOn()
	for range 2 {
		active = s.losePower(active, goOn)
		s.untilForwarded(2)
	}
	s.upgradeAndRollBack(old, func() { s.untilForwarded(2); goOn() })

	active = s.untilOwnedBy("")
	if out, err := s.tandem(active, "drain", "web1-3000"); err != nil {
		s.t.Fatalf("%s, %v", out, err)
	}
	for range 2 {
		s.untilFlowsKnown(other(active), all)
		active = s.losePower(active, goOn)
	}
}

func (s *site) moveThereAndBack(active string) string {
	s.t.Helper()
	for range 2 {
		s.untilLinked(active)
		active = s.move(active)
		s.untilOwnedBy(active)
		s.untilDrained(other(active))
	}
	return active
}

// losePower cuts the power of the active, calls check when the other has taken over, and starts the node again.
func (s *site) losePower(active string, check func()) (next string) {
	s.t.Helper()
	s.power(active, false)
	s.untilOwnedBy(other(active))
	check()
	s.power(active, true)
	s.startLB(active)
	s.untilLinked(other(active))
	return other(active)
}

// upgradeAndRollBack restarts lb1 with this version, and then with the old one, on the same state. Each time lb1 is
// active when it is stopped. check is called when it is back.
func (s *site) upgradeAndRollBack(old string, check func()) {
	s.t.Helper()
	for _, exe := range []string{"", old} {
		if s.untilOwnedBy("") != "lb1" {
			s.untilLinked("lb2")
			s.move("lb2")
			s.untilDrained("lb2")
		}
		s.untilLinked("lb1")
		s.signal("lb1", syscall.SIGTERM)
		s.must(s.ended("lb1"))
		s.exes["lb1"] = exe
		s.startLB("lb1")
		s.untilLinked("lb2")
		check()
	}
}
