package apply

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Version 1.6 has stored a version that is an error now. The pair must still roll back to it and start with it, but must not
// take a new file with the same slip.
func TestAStoredVersionWithASlipStartsAndRollsBack(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := rig.NewApplyPair(rig.NewSite(t))
	for _, lb := range rig.Balancers {
		p.Dirs[lb] = t.TempDir()
		p.Must(os.CopyFS(p.Dirs[lb], os.DirFS("../../../daemon/apply/testdata/f47b7900")))
		p.Must(filepath.WalkDir(p.Dirs[lb], func(path string, _ fs.DirEntry, _ error) error { return os.Chmod(path, 0o700) }))
	}
	p.Ready()
	mended := p.Agreed()
	p.Run("lb2", "is in effect on lb1, lb2", "rollback", "4")
	slipped := p.Agreed()
	if !strings.Contains(slipped, "connect_from = []") {
		t.Fatalf("both have\n%s", slipped)
	}
	for _, lb := range rig.Balancers {
		p.Signal(lb, syscall.SIGTERM)
		p.Must(p.Ended(lb))
		p.Boot(lb)
		p.BothHave(slipped)
	}
	p.UntilServedBy("web1")

	const cause = "an empty connect_from"
	p.Refused("lb1", cause, "check", p.File("lb1"))
	proposal := filepath.Join(p.Dirs["lb1"], "new.toml")
	p.Put(proposal, slipped+rig.PlainWeb(83))
	p.Refused("lb1", cause, "apply", proposal)

	p.Put(p.File("lb1"), mended)
	p.Run("lb1", "is in effect on lb1, lb2", "apply")
	p.BothHave(mended)
}
