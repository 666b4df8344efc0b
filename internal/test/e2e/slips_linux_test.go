package e2e

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// Version 1.6 has stored a version that is an error now. The pair must still roll back to it and start with it, but must not
// take a new file with the same slip.
func TestAStoredVersionWithASlipStartsAndRollsBack(t *testing.T) {
	p := newApplyPair(newSite(t))
	for _, lb := range balancers {
		p.dirs[lb] = t.TempDir()
		p.must(os.CopyFS(p.dirs[lb], os.DirFS("../../daemon/apply/testdata/f47b7900")))
		p.must(filepath.WalkDir(p.dirs[lb], func(path string, _ fs.DirEntry, _ error) error { return os.Chmod(path, 0o700) }))
	}
	p.ready()
	mended := p.agreed()
	p.run("lb2", "is in effect on lb1, lb2", "rollback", "4")
	slipped := p.agreed()
	if !strings.Contains(slipped, "connect_from = []") {
		t.Fatalf("both have\n%s", slipped)
	}
	for _, lb := range balancers {
		p.signal(lb, syscall.SIGTERM)
		p.must(p.ended(lb))
		p.boot(lb)
		p.bothHave(slipped)
	}
	p.untilServedBy("web1")

	const cause = "an empty connect_from"
	p.refused("lb1", cause, "check", p.file("lb1"))
	proposal := filepath.Join(p.dirs["lb1"], "new.toml")
	p.put(proposal, slipped+plainWeb(83))
	p.refused("lb1", cause, "apply", proposal)

	p.put(p.file("lb1"), mended)
	p.run("lb1", "is in effect on lb1, lb2", "apply")
	p.bothHave(mended)
}
