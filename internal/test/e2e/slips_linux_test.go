package e2e

import (
	"path/filepath"
	"syscall"
	"testing"
)

// The last release has applied a file that is an error now. The pair must still start with that version, and roll back to
// it, but must not take a new file with the same slip.
func TestAReleasedVersionWithASlipStartsAndRollsBack(t *testing.T) {
	s := newSite(t)
	old := s.needReleased()
	s.exes = map[string]string{"lb1": old, "lb2": old}
	p := newApplyPair(s)
	p.ready()
	slipped, mended := p.conf+plainWeb(81)+"allow = []\n", p.conf+plainWeb(81)+"allow = [\"10.0.0.0/8\"]\n"
	p.put(p.file("lb1"), slipped)
	p.run("lb1", "is in effect on lb1, lb2", "apply")
	for _, lb := range balancers {
		p.signal(lb, syscall.SIGTERM)
		p.must(p.ended(lb))
		p.exes[lb] = ""
		p.boot(lb)
		p.bothHave(slipped)
	}
	p.untilServedBy("web1")

	const cause = "an empty allow lets every client in"
	p.refused("lb1", cause, "check", p.file("lb1"))
	proposal := filepath.Join(t.TempDir(), "new.toml")
	p.put(proposal, slipped+plainWeb(82))
	p.refused("lb1", cause, "apply", proposal)

	p.put(p.file("lb1"), mended)
	p.run("lb1", "is in effect on lb1, lb2", "apply")
	p.bothHave(mended)
	p.run("lb2", "is in effect on lb1, lb2", "rollback")
	p.bothHave(slipped)
}
