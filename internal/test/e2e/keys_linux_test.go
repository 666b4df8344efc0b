package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// fingerprintOf names the old or the new gossip key of these tests.
func fingerprintOf(letter byte) string {
	return map[byte]string{'o': "92481ab9eb35f5ce", 'n': "c9af3c6cf865ab5b"}[letter]
}

// keyLines returns the text of a file with a key for each letter.
func keyLines(letters string) (text string) {
	for _, letter := range []byte(letters) {
		text += key(letter) + "\n"
	}
	return text
}

// newGossipingPair starts a pair and an agent with the gossip key o and the balancer key a.
func newGossipingPair(t *testing.T) *applyPair {
	p := &applyPair{site: newSite(t), dirs: map[string]string{"lb1": t.TempDir(), "lb2": t.TempDir()}}
	p.conf = pairConf("gossip_key_file = \"gossip.key\"\nbalancer_key_file = \"balancer.key\"\napply = true")
	p.putKeys("gossip.key", "o", balancers...)
	p.putKeys("balancer.key", "a", balancers...)
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	p.startKeyedApp("web1", p.keyFile("gossip.key", key('o')))
	p.env = append(os.Environ(), "STATE_DIRECTORY=/run/state")
	p.ready()
	p.untilAllUse('o', 3)
	return p
}

func (p *applyPair) putKeys(name, letters string, lbs ...string) {
	for _, lb := range lbs {
		p.put(filepath.Join(p.dirs[lb], name), keyLines(letters))
	}
}

// bothHaveKeys waits until both are at rest with this text, and checks one of their key files.
func (p *applyPair) bothHaveKeys(text, name, letters string) {
	p.t.Helper()
	p.bothHave(text)
	if got, err := os.ReadFile(filepath.Join(p.dirs["lb2"], name)); string(got) != keyLines(letters) {
		p.t.Fatalf("%s is %q, %v; want the keys %s", name, got, err, letters)
	}
}

// passes runs a command on lb1, first as a dry run.
func (p *applyPair) passes(args ...string) {
	p.t.Helper()
	p.run("lb1", "", append(args, "--dry-run")...)
	p.run("lb1", "", args...)
}

// fails is passes for a command that must be refused.
func (p *applyPair) fails(says string, args ...string) {
	p.t.Helper()
	p.refused("lb1", says, append(args, "--dry-run")...)
	p.refused("lb1", says, args...)
}

func TestKeysOnlyGoForwardWhileTheGossipKeyIsReplaced(t *testing.T) {
	testenv.ForFullCI(t)
	p := newGossipingPair(t)
	change := func(more string, flags ...string) {
		t.Helper()
		p.put(p.file("lb1"), p.conf+more)
		p.passes(append([]string{"apply"}, flags...)...)
	}
	p.noneFailed(p.load(func() {
		p.run("lb1", "added", "keys", "add", p.keyFile("new.key", key('n')))
		change(plainWeb(81))
		p.passes("rollback")
		p.run("lb1", "", "keys", "use", fingerprintOf('n'))
		change(secondVIP)
		change(secondVIP+plainWeb(81), "--confirm", "1h")
		p.putKeys("gossip.key", "n", balancers...)
		p.passes("rollback")
		p.bothHaveKeys(p.conf+secondVIP, "gossip.key", "n")
		p.run("lb1", "", "keys", "remove", fingerprintOf('o'))
		p.passes("apply")
		p.fails("'tandem rollback 3' undoes", "rollback")
		p.passes("rollback", "3")
		p.bothHaveKeys(p.conf, "gossip.key", "n")
		p.untilAllUse('n', 3)

		p.putKeys("gossip.key", "o", "lb1")
		p.fails("which is not in use", "apply", "--force")
		p.fails("which is not in use", "reload")
	}))
}

func TestKeysOnlyGoForwardWhileTheBalancerKeyIsReplaced(t *testing.T) {
	p := newGossipingPair(t)
	p.noneFailed(p.load(func() {
		for _, step := range []string{"ab", "ba"} {
			p.putKeys("balancer.key", step, "lb1")
			p.put(p.file("lb1"), p.conf+plainWeb(81))
			p.passes("apply")
			p.passes("rollback", "1")
			p.bothHaveKeys(p.conf, "balancer.key", step)
		}
		p.putKeys("balancer.key", "ab", "lb1")
		p.fails("would come first again", "apply")

		p.putKeys("balancer.key", "b", "lb1")
		p.put(p.file("lb1"), p.conf+plainWeb(81))
		p.run("lb1", "the changed keys stay", "apply", "--confirm", "1s")
		p.bothHaveKeys(p.conf, "balancer.key", "b")
		p.passes("rollback", "2")
		p.bothHaveKeys(p.conf+plainWeb(81), "balancer.key", "b")
		p.putKeys("balancer.key", "ba", "lb1")
		p.fails("replaced and removed", "apply", "--force")
	}))
}

func TestARebuiltBalancerCatchesUpWithTheVersionAndTheKeys(t *testing.T) {
	p := newGossipingPair(t)
	p.signal("lb2", syscall.SIGTERM)
	if err := p.ended("lb2"); err != nil {
		t.Fatal(err)
	}
	p.untilAllUse('o', 2)
	p.run("lb1", "added", "keys", "add", p.keyFile("new.key", key('n')))
	p.run("lb1", "", "keys", "use", fingerprintOf('n'))
	p.run("lb1", "", "keys", "remove", fingerprintOf('o'))
	p.putKeys("gossip.key", "n", "lb1")
	p.putKeys("balancer.key", "ab", "lb1")
	p.run("lb1", "lb2 is away", "apply")
	p.putKeys("balancer.key", "ba", "lb1")
	p.fails("while a balancer is away (lb2)", "apply")
	p.putKeys("balancer.key", "ab", "lb1")

	p.start("web2", "webapp", "--listen", ":3000", "--name", "removed")
	old := strings.Replace(p.conf, "[[vip]]\n", "[node.lb2]\npriority = 200\n[[vip]]\npreempt = true\n", 1) + "backends = [\"192.168.42.22:3000\"]\n"
	p.put(p.file("lb2"), old)
	if fileExists(config.AppliedDir(p.file("lb2"))) {
		t.Fatal("lb2 has a history")
	}
	p.noneFailed(p.load(func() {
		p.bootOutdated("lb2")
		p.bothHaveKeys(p.conf, "gossip.key", "n")
		p.untilAllUse('n', 3)
	}))
	if kept, err := os.ReadFile(p.file("lb2") + ".before-apply"); string(kept) != old {
		t.Errorf("the edited file is lost: %v", err)
	}
	if p.untilOwnedBy("") != "lb1" {
		t.Error("lb2 has taken the VIP by the priority of its old file")
	}
}
