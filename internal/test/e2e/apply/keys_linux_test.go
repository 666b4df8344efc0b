package apply

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// newGossipingPair starts a pair and an agent with the gossip key o and the balancer key a.
func newGossipingPair(t *testing.T) *rig.ApplyPair {
	p := &rig.ApplyPair{Site: rig.NewSite(t), Dirs: map[string]string{"lb1": t.TempDir(), "lb2": t.TempDir()}}
	p.Conf = rig.PairConf("gossip_key_file = \"gossip.key\"\nbalancer_key_file = \"balancer.key\"\napply = true")
	p.PutKeys("gossip.key", "o", rig.Balancers...)
	p.PutKeys("balancer.key", "a", rig.Balancers...)
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf)
	}
	p.StartKeyedApp("web1", p.KeyFile("gossip.key", rig.Key('o')))
	p.Env = append(os.Environ(), "STATE_DIRECTORY=/run/state")
	p.Ready()
	p.UntilAllUse('o', 3)
	return p
}

// bothHaveKeys waits until both are at rest with this text, and checks one of their key files.
func bothHaveKeys(p *rig.ApplyPair, text, name, letters string) {
	p.T.Helper()
	p.BothHave(text)
	if got, err := os.ReadFile(filepath.Join(p.Dirs["lb2"], name)); string(got) != rig.KeyLines(letters) {
		p.T.Fatalf("%s is %q, %v; want the keys %s", name, got, err, letters)
	}
}

// passes runs a command on lb1, first as a dry run.
func passes(p *rig.ApplyPair, args ...string) {
	p.T.Helper()
	p.Run("lb1", "", append(args, "--dry-run")...)
	p.Run("lb1", "", args...)
}

// fails is passes for a command that must be refused.
func fails(p *rig.ApplyPair, says string, args ...string) {
	p.T.Helper()
	p.Refused("lb1", says, append(args, "--dry-run")...)
	p.Refused("lb1", says, args...)
}

func TestKeysOnlyGoForwardWhileTheGossipKeyIsReplaced(t *testing.T) {
	p := newGossipingPair(t)
	change := func(more string, flags ...string) {
		t.Helper()
		p.Put(p.File("lb1"), p.Conf+more)
		passes(p, append([]string{"apply"}, flags...)...)
	}
	p.NoneFailed(p.Load(func() {
		p.Run("lb1", "added", "keys", "add", p.KeyFile("new.key", rig.Key('n')))
		change(rig.PlainWeb(81))
		passes(p, "rollback")
		p.Run("lb1", "", "keys", "use", rig.FingerprintOf('n'))
		change(rig.SecondVIP)
		change(rig.SecondVIP+rig.PlainWeb(81), "--confirm", "1h")
		p.PutKeys("gossip.key", "n", rig.Balancers...)
		passes(p, "rollback")
		bothHaveKeys(p, p.Conf+rig.SecondVIP, "gossip.key", "n")
		p.Run("lb1", "", "keys", "remove", rig.FingerprintOf('o'))
		passes(p, "apply")
		fails(p, "'tandem rollback 3' undoes", "rollback")
		passes(p, "rollback", "3")
		bothHaveKeys(p, p.Conf, "gossip.key", "n")
		p.UntilAllUse('n', 3)

		p.PutKeys("gossip.key", "o", "lb1")
		fails(p, "which is not in use", "apply", "--force")
		fails(p, "which is not in use", "reload")
	}))
}

func TestKeysOnlyGoForwardWhileTheBalancerKeyIsReplaced(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := newGossipingPair(t)
	p.NoneFailed(p.Load(func() {
		for _, step := range []string{"ab", "ba"} {
			p.PutKeys("balancer.key", step, "lb1")
			p.Put(p.File("lb1"), p.Conf+rig.PlainWeb(81))
			passes(p, "apply")
			passes(p, "rollback", "1")
			bothHaveKeys(p, p.Conf, "balancer.key", step)
		}
		p.PutKeys("balancer.key", "ab", "lb1")
		fails(p, "would come first again", "apply")

		p.PutKeys("balancer.key", "b", "lb1")
		p.Put(p.File("lb1"), p.Conf+rig.PlainWeb(81))
		p.Run("lb1", "the changed keys stay", "apply", "--confirm", "1s")
		bothHaveKeys(p, p.Conf, "balancer.key", "b")
		passes(p, "rollback", "2")
		bothHaveKeys(p, p.Conf+rig.PlainWeb(81), "balancer.key", "b")
		p.PutKeys("balancer.key", "ba", "lb1")
		fails(p, "replaced and removed", "apply", "--force")
	}))
}

func TestARebuiltBalancerCatchesUpWithTheVersionAndTheKeys(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := newGossipingPair(t)
	p.Signal("lb2", syscall.SIGTERM)
	if err := p.Ended("lb2"); err != nil {
		t.Fatal(err)
	}
	p.UntilAllUse('o', 2)
	p.Run("lb1", "added", "keys", "add", p.KeyFile("new.key", rig.Key('n')))
	p.Run("lb1", "", "keys", "use", rig.FingerprintOf('n'))
	p.Run("lb1", "", "keys", "remove", rig.FingerprintOf('o'))
	p.PutKeys("gossip.key", "n", "lb1")
	p.PutKeys("balancer.key", "ab", "lb1")
	p.Run("lb1", "lb2 is away", "apply")
	p.PutKeys("balancer.key", "ba", "lb1")
	fails(p, "while a balancer is away (lb2)", "apply")
	p.PutKeys("balancer.key", "ab", "lb1")

	p.Start("web2", "webapp", "--listen", ":3000", "--name", "removed")
	old := strings.Replace(p.Conf, "[[vip]]\n", "[node.lb2]\npriority = 200\n[[vip]]\npreempt = true\n", 1) + "backends = [\"192.168.42.22:3000\"]\n"
	p.Put(p.File("lb2"), old)
	if fileExists(config.VersionsDir(p.File("lb2"))) {
		t.Fatal("lb2 has a history")
	}
	p.NoneFailed(p.Load(func() {
		bootOutdated(p, "lb2")
		bothHaveKeys(p, p.Conf, "gossip.key", "n")
		p.UntilAllUse('n', 3)
	}))
	if kept, err := os.ReadFile(p.File("lb2") + ".before-apply"); string(kept) != old {
		t.Errorf("the edited file is lost: %v", err)
	}
	if p.UntilOwnedBy("") != "lb1" {
		t.Error("lb2 has taken the VIP by the priority of its old file")
	}
}
