package apply

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/configtest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestRollbackOfANewVIPLosesNothingAndSaysWhatItWaitsFor(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Conf += "[[frontend]]\nlisten = \":5432\"\nmode = \"tcp\"\npool = \"web\"\n"
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf)
	}
	p.Ready()
	p.NoneFailed(p.Load(func() {
		p.Put(p.File("lb1"), strings.Replace(p.Conf, "mode = \"tcp\"\n", rig.Mode("nat"), 1))
		p.Refused("lb1", "would be reset, or hang", "apply", "--dry-run")
		p.Put(p.File("lb1"), p.Conf+rig.SecondVIP)
		p.Run("lb1", "unless you run 'tandem confirm'", "apply", "--confirm", "1h")
		session, err := p.DialVIP(5432)
		p.Must(err)
		defer session.Close()
		p.Start("lb1", "rollback")
		p.Until("the command names the session", func() (bool, string) {
			said := p.Logs["lb1"].String()
			return strings.Contains(said, "1 connection at the frontend :5432, for "), said
		})
		session.Close()
		p.Must(p.Ended("lb1"))
		p.BothHave(p.Conf)
	}))
}

func TestAVersionThatIsGivenUpStopsServingWhileAPeerStillDrains(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Conf += "[[frontend]]\nlisten = \":5432\"\nmode = \"tcp\"\npool = \"web\"\n"
	p.Conf = strings.Replace(p.Conf, "[proxy]\n", "[proxy]\ndrain_time = \"10m\"\n", 1)
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf)
	}
	p.Ready()
	p.Run("lb1", "version 1", "apply")
	p.Put(p.File("lb1"), strings.Replace(p.Conf, "[proxy]\n", "[proxy]\nmaxconn = 5001\n", 1)+rig.PlainWeb(81))
	p.Run("lb1", "unless you run 'tandem confirm'", "apply", "--confirm", "1h")
	draining := p.UntilOwnedBy("")
	p.UntilLossless(draining)
	session, err := p.DialVIP(5432)
	p.Must(err)
	defer session.Close()
	p.Move(draining)
	p.Start("lb1", "rollback")
	p.Until("the active balancer has lost the version's frontend", func() (bool, string) {
		conn, err := p.DialVIP(81)
		if err == nil {
			conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED), fmt.Sprint(err)
	})
	p.UntilServedBy("web1")
	session.Close()
	p.Must(p.Ended("lb1"))
	p.BothHave(p.Conf)
	p.Run("lb2", "(given up: it was rolled back", "history")
}

func TestApplyOfAStaleFileIsRefused(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := rig.NewApplyPair(rig.NewSite(t))
	inGit := filepath.Join(t.TempDir(), "tandem.toml")
	p.Must(os.Rename(p.File("lb2"), inGit))
	p.Must(os.Symlink(inGit, p.File("lb2")))
	p.Ready()
	const edit = "[log]\nlevel = \"debug\"\n"
	p.Put(p.File("lb1"), p.Conf+rig.PlainWeb(81))
	p.Run("lb1", "version 2 is in effect", "apply")
	p.Put(inGit, p.Conf+edit)
	p.Refused("lb2", "is based on version 1, and would undo version 2", "apply")
	p.Refused("lb2", "it lacks the change of a later version", "reload")
	p.Put(p.File("lb1"), p.Conf+rig.PlainWeb(81)+rig.PlainWeb(82))
	p.Run("lb1", "on lb2 has an edit that is not applied", "apply")
	p.Put(inGit, p.Conf+rig.PlainWeb(81)+rig.PlainWeb(82)+edit)
	p.Run("lb2", "version 4 is in effect", "apply")
	p.BothHave(p.Conf + rig.PlainWeb(81) + rig.PlainWeb(82) + edit)

	oldCopy := filepath.Join(t.TempDir(), "old.toml")
	p.Put(oldCopy, p.Conf)
	p.Refused("lb1", "is based on version 1, and would undo", "apply", oldCopy)
	p.Run("lb1", "this undoes version 4", "apply", "--force", oldCopy)
	p.BothHave(p.Conf)
}

// The edits leave alone the frontend and the pool that the load uses.
func TestDrawnChangesAreAppliedAndRolledBackUnderLoad(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	text := p.Conf + "[pool.other]\nbackends = [\"192.168.42.21:3000\"]\n[[frontend]]\nlisten = \":8080\"\npool = \"other\"\n"
	allow := func(e configtest.Edit) bool {
		switch e.Path[0] {
		case "frontend":
			return e.Path[1] == 1
		case "pool":
			return e.Path[1] == "other" && len(e.Path) > 2 && e.Key != "pool.backends" && !strings.HasPrefix(e.Key, "pool.check")
		case "vip":
			return e.Key == "vip" && e.Path[1] == 1
		}
		return false
	}
	p.Ready()
	p.NoneFailed(p.Load(func() {
		undone := 0
		for seed := uint64(7); seed < uint64(rig.Times(10, 22)); seed++ { // the second of these seeds needs a restart
			pair := configtest.DrawPair(rand.New(rand.NewPCG(seed, 0)), text, allow)
			t.Logf("seed %d: %v", seed, pair.Edits)
			if applyDrawn(p, pair.A) == nil {
				continue
			}
			flags := [][]string{nil, {"--confirm", "1h"}}[seed%2]
			if named := applyDrawn(p, pair.B, flags...); named != nil && pair.A != pair.B {
				p.Must(pair.Check(named))
				p.Must(pair.Check(changesIn(p, p.Run("lb2", "version", "rollback", "--json"))))
				undone++
			}
			p.BothHave(pair.A)
		}
		if undone == 0 {
			t.Error("all versions were refused")
		}
	}))
}

// applyDrawn applies a text with the files that it names. It returns the differences, or nil if the text was refused.
func applyDrawn(p *rig.ApplyPair, text string, flags ...string) []string {
	cfg, err := configtest.Load(text)
	p.Must(err)
	proposal := filepath.Join(p.T.TempDir(), "drawn.toml")
	for _, name := range cfg.Files {
		if name != "balancer.key" && filepath.IsLocal(name) {
			p.Put(filepath.Join(filepath.Dir(proposal), name), string(configtest.Contents(name, 1)))
		}
	}
	p.Put(proposal, text)
	out, err := p.Tandem("lb1", append([]string{"apply", "--json", proposal}, flags...)...)
	if err != nil {
		p.T.Logf("it is refused: %v", err)
		return nil
	}
	return changesIn(p, out)
}

func changesIn(p *rig.ApplyPair, out string) []string {
	var result struct{ Balancers []struct{ Changes []string } }
	p.Must(json.Unmarshal([]byte(out), &result))
	all := []string{}
	for _, b := range result.Balancers {
		all = append(all, b.Changes...)
	}
	return all
}
