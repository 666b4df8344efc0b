package e2e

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
)

func TestRollbackOfANewVIPLosesNothingAndSaysWhatItWaitsFor(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.conf += "[[frontend]]\nlisten = \":5432\"\nmode = \"tcp\"\npool = \"web\"\n"
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	p.ready()
	p.noneFailed(p.load(func() {
		p.put(p.file("lb1"), strings.Replace(p.conf, `"tcp"`, `"nat"`, 1))
		p.refused("lb1", "would be reset, or hang", "apply", "--dry-run")
		p.put(p.file("lb1"), p.conf+secondVIP)
		p.run("lb1", "unless you run 'tandem confirm'", "apply", "--confirm", "1h")
		session, err := p.dialVIP(5432)
		p.must(err)
		defer session.Close()
		p.start("lb1", "rollback")
		p.until("the command names the session", func() (bool, string) {
			said := p.logs["lb1"].String()
			return strings.Contains(said, "1 connection at the frontend :5432, for "), said
		})
		session.Close()
		p.must(p.ended("lb1"))
		p.bothHave(p.conf)
	}))
}

func TestAVersionThatIsGivenUpStopsServingWhileAPeerStillDrains(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.conf += "[[frontend]]\nlisten = \":5432\"\nmode = \"tcp\"\npool = \"web\"\n"
	p.conf = strings.Replace(p.conf, "[proxy]\n", "[proxy]\ndrain_time = \"10m\"\n", 1)
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	p.ready()
	p.run("lb1", "version 1", "apply")
	p.put(p.file("lb1"), strings.Replace(p.conf, "[proxy]\n", "[proxy]\nmaxconn = 5001\n", 1)+plainWeb(81))
	p.run("lb1", "unless you run 'tandem confirm'", "apply", "--confirm", "1h")
	draining := p.untilOwnedBy("")
	p.untilLossless(draining)
	session, err := p.dialVIP(5432)
	p.must(err)
	defer session.Close()
	p.move(draining)
	p.start("lb1", "rollback")
	p.until("the active balancer has lost the version's frontend", func() (bool, string) {
		conn, err := p.dialVIP(81)
		if err == nil {
			conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED), fmt.Sprint(err)
	})
	p.untilServedBy("web1")
	session.Close()
	p.must(p.ended("lb1"))
	p.bothHave(p.conf)
	p.run("lb2", "(given up: it was rolled back", "history")
}

func TestApplyOfAStaleFileIsRefused(t *testing.T) {
	p := newApplyPair(newSite(t))
	inGit := filepath.Join(t.TempDir(), "tandem.toml")
	p.must(os.Rename(p.file("lb2"), inGit))
	p.must(os.Symlink(inGit, p.file("lb2")))
	p.ready()
	const edit = "[log]\nlevel = \"debug\"\n"
	p.put(p.file("lb1"), p.conf+plainWeb(81))
	p.run("lb1", "version 2 is in effect", "apply")
	p.put(inGit, p.conf+edit)
	p.refused("lb2", "is based on version 1, and would undo version 2", "apply")
	p.put(p.file("lb1"), p.conf+plainWeb(81)+plainWeb(82))
	p.refused("lb1", "on lb2 has an edit that is not applied", "apply")
	p.put(p.file("lb1"), p.conf+plainWeb(81))
	p.put(inGit, p.conf+plainWeb(81)+edit)
	p.run("lb2", "version 3 is in effect", "apply")
	p.bothHave(p.conf + plainWeb(81) + edit)
}

// The edits leave alone the frontend and the pool that the load uses.
func TestDrawnChangesAreAppliedAndRolledBackUnderLoad(t *testing.T) {
	p := newApplyPair(newSite(t))
	text := p.conf + "[pool.other]\nbackends = [\"192.168.42.21:3000\"]\n[[frontend]]\nlisten = \":8080\"\npool = \"other\"\n"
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
	p.ready()
	p.noneFailed(p.load(func() {
		undone := 0
		for seed := uint64(7); seed < uint64(times(10, 22)); seed++ { // the second of these seeds needs a restart
			pair := configtest.DrawPair(rand.New(rand.NewPCG(seed, 0)), text, allow)
			t.Logf("seed %d: %v", seed, pair.Edits)
			if p.applyDrawn(pair.A) == nil {
				continue
			}
			flags := [][]string{nil, {"--confirm", "1h"}}[seed%2]
			if named := p.applyDrawn(pair.B, flags...); named != nil && pair.A != pair.B {
				p.must(pair.Check(named))
				p.must(pair.Check(p.changesIn(p.run("lb2", "version", "rollback", "--json"))))
				undone++
			}
			p.bothHave(pair.A)
		}
		if undone == 0 {
			t.Error("all versions were refused")
		}
	}))
}

// applyDrawn applies a text with the files that it names. It returns the differences, or nil if the text was refused.
func (p *applyPair) applyDrawn(text string, flags ...string) []string {
	cfg, err := configtest.Load(text)
	p.must(err)
	proposal := filepath.Join(p.t.TempDir(), "drawn.toml")
	for _, name := range cfg.Files {
		if name != "balancer.key" && filepath.IsLocal(name) {
			p.put(filepath.Join(filepath.Dir(proposal), name), string(configtest.Contents(name, 1)))
		}
	}
	p.put(proposal, text)
	out, err := p.tandem("lb1", append([]string{"apply", "--json", proposal}, flags...)...)
	if err != nil {
		p.t.Logf("it is refused: %v", err)
		return nil
	}
	return p.changesIn(out)
}

func (p *applyPair) changesIn(out string) []string {
	var result struct{ Balancers []struct{ Changes []string } }
	p.must(json.Unmarshal([]byte(out), &result))
	all := []string{}
	for _, b := range result.Balancers {
		all = append(all, b.Changes...)
	}
	return all
}
