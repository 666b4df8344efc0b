package e2e

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/pinned"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A pair is upgraded one node after the other, so this version must work together with the last release.

// The outer process builds the last release, since modules may have to be fetched. It tells the process inside
// the lab where the binary is, or why it is missing.
const (
	releasedVar        = "TANDEM_E2E_RELEASED"
	releasedMissingVar = "TANDEM_E2E_RELEASED_MISSING"
)

// wantsReleased reports whether this is the outer process, and a test of a released version may run.
func wantsReleased() bool {
	if testenv.CurrentTier() == testenv.Quick || *onlyTagged != "" {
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
	take := exec.Command("/bin/sh", "-ec", `mkdir -p "$2" "$3"; git -C ../../.. archive -o "$2.tar" "$1"; tar -x -C "$2" -f "$2.tar"`, "sh", released, source, filepath.Dir(binary))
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

// One node and one app run the last release, the others this one.
func TestThisVersionAndTheReleasedOneAreAPair(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(s *site, old string){
		"proxy": mixedProxies, "spread": mixedSpread, "forward": mixedForwarding, "hash": mixedHashes, "apply": mixedApply,
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			test(s, mix(s))
		})
	}
}

// mix lets lb1 and web1 run the last release, and returns its path.
func mix(s *site) (old string) {
	s.t.Helper()
	old = s.needReleased()
	s.exes = map[string]string{"lb1": old, "web1": old}
	return old
}

// The nodes find each other, and hand over both ways without a loss. Each takes over when the other's keeper dies,
// and when the other loses its power. Then the old one is upgraded and rolled back under load.
func mixedProxies(s *site, old string) {
	s.conf = s.keyedConf(key('a'))
	active := s.pair()
	began := time.Now()
	s.noneFailed(s.load(func() { s.streams(vip, func() { active = moveThereAndBack(s, active) }) }))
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
		active = losePower(s, active, func() { s.untilServedBy("web1", "web2") })
	}
	s.noneFailed(s.load(func() { upgradeAndRollBack(s, old, func() { s.untilServedBy("web1", "web2") }) }))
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
			v.Close()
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
		active = losePower(s, active, func() { s.checkConnections(all, lost) })
		bothCarry()
	}
	for _, v := range all {
		v.Close()
	}
	s.noneFailed(s.load(func() { upgradeAndRollBack(s, old, func() { s.untilSpread(s.untilOwnedBy("")) }) }))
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
	active = moveThereAndBack(s, active)
	goOn()
	for range 2 {
		active = losePower(s, active, goOn)
		s.untilForwarded(2)
	}
	upgradeAndRollBack(s, old, func() { s.untilForwarded(2); goOn() })

	active = s.untilOwnedBy("")
	if out, err := s.tandem(active, "drain", "web1-3000"); err != nil {
		s.t.Fatalf("%s, %v", out, err)
	}
	for range 2 {
		s.untilFlowsKnown(other(active), all)
		active = losePower(s, active, goOn)
	}
}

// Each version leads a rollout, and rolls back what the other one has applied. The history survives an upgrade and the way
// back.
func mixedApply(s *site, old string) {
	p := newApplyPair(s)
	p.ready()
	p.noneFailed(p.load(func() {
		for i, lb := range balancers {
			p.put(p.file(lb), p.conf+plainWeb(81+i))
			p.run(lb, "is in effect on lb1, lb2", "apply")
			p.bothHave(p.conf + plainWeb(81+i))
			p.run(other(lb), "is in effect on lb1, lb2", "rollback")
			p.bothHave(p.conf)
		}
		p.put(p.file("lb1"), p.conf+secondVIP)
		p.run("lb1", "(needs a restart)", "apply", "--confirm", "1h")
		p.run("lb2", "version 6 is in effect on lb1, lb2", "confirm")
		p.bothHave(p.conf + secondVIP)
		p.run("lb2", "version 7 is in effect on lb1, lb2", "rollback")
		p.bothHave(p.conf)
	}))
	history := p.run("lb1", "rollback to 1", "history", "--json")
	for _, exe := range []string{"", old} {
		p.signal("lb1", syscall.SIGTERM)
		p.must(p.ended("lb1"))
		p.exes["lb1"] = exe
		p.boot("lb1")
		p.bothHave(p.conf)
		var before, now struct{ Versions []struct{ ID, Sum string } }
		p.must(errors.Join(json.Unmarshal([]byte(history), &before), json.Unmarshal([]byte(p.run("lb1", "", "history", "--json")), &now)))
		if len(now.Versions) != 7 || !slices.Equal(before.Versions, now.Versions) {
			p.t.Errorf("the history was %v, and is %v", before, now)
		}
	}
}

// Each version takes over the connections that it has copied from the other: those that came with the whole table, and
// those that came one by one.
func TestThisVersionAndTheReleasedOneAreAPairForCopies(t *testing.T) {
	s := newPushSite(t)
	mix(s.site)
	s.boot("lb1")
	s.untilOwnedBy("lb1")
	s.connect(1)
	for _, active := range balancers {
		s.boot(other(active))
		s.untilCopied()
		s.connect(1)
		if now, _ := s.untilCopied(); now != active {
			t.Fatalf("%s is active, want %s", now, active)
		}
		s.power(active, false)
		s.push("after the power loss of " + active)
		s.power(active, true)
	}
}

// A balancer of each version gets its majority from a balancer of the other, and then from a witness of the other.
func TestThisVersionAndTheReleasedOneAreAPairForVotes(t *testing.T) {
	s := newSafeSite(t)
	mix(s.site)
	s.makeWitnessKey("judge") // by the release
	began, active := time.Now(), s.pair()
	for range 2 {
		s.untilSpareVoters(0, balancers...)
		s.untilLinked(active)
		s.until("the VIP is handed over", func() (bool, string) {
			out, err := s.tandem(active, "handover", "--to", other(active))
			return err == nil || s.net.Owner() == other(active), fmt.Sprint(out, err)
		})
		active = s.untilOwnedBy(other(active))
		s.untilServedBy("web1", "web2")
	}
	for range 2 {
		s.exes["web2"] = s.exes[active]
		s.startWitness()
		s.untilSpareVoters(1, balancers...)
		active = losePower(s.site, active, func() { s.untilServedBy("web1", "web2") })
		s.untilSpareVoters(1, balancers...)
		s.stopWitness()
		s.untilSpareVoters(0, balancers...)
	}
	if most := s.mostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

func moveThereAndBack(s *site, active string) string {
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
func losePower(s *site, active string, check func()) (next string) {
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
func upgradeAndRollBack(s *site, old string, check func()) {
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
