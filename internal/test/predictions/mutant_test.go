package predictions

import (
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/mutate"
)

var (
	runMutants = flag.Bool("mutants", false, "break each kind of claim in turn, and expect its prediction to fail")
	inLab      = flag.Bool("lab", false, "with -mutants: expect that of the lab's test of sequences, which takes minutes")
)

// Each mutant has the sequence by which the lab catches it, unless the lab has no such site.
var mutants = []struct{ name, kind, file, old, new, sequence string }{
	{"a reboot ignores the votes", "reboot", "reboot.go", "case votes != nil && !KeepsMajority(votes, v.Node):", "case false:", "safety try-reboot with-backup-off | active |"},
	{"a reboot ignores the apps", "reboot", "reboot.go", "if p.Up() > 0 && p.MoreUp == 0", "if p.Up() < 0 && p.MoreUp == 0", ""},
	{"a self-test outlives its peer", "lossless", "takeover.go", "if !serves && (", "if false && (", "try-lossless | backup | maint-on"},
	{"a spare need not be ready", "takeover", "groups.go", "\t\tif !o.leavesSpare() {", "\t\tif o.votes {", "try-takeover | backup | maint-on"},
	{"a blocked port is no trouble", "takeover", "sites.go", "\tamong.blockedPorts(group)\n", "", "try-takeover with-backup-walled | active |"},
	{"a failed app is no trouble", "well", "pools.go", "\tf.failedApps(failed)\n", "", ""},
	{"a backend that is down is no trouble", "well", "pools.go", "\t\treturn down + p.AppsDown\n", "\t\treturn 0\n", "try-well with-backend-dead | active |"},
	{"a remedy names the wrong balancer", "remedy", "takeover.go", `"tandem maint off, on "+node`, `"tandem maint off, on " + c.Node`, "try-remedy | backup | maint-on"},
}

// Without -mutants this only checks that the list fits the source.
func TestMutants(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			file := "../../admin/diagnose/" + m.file
			source := mutate.Source(t, file, m.old, m.new)
			if !*runMutants || *inLab && m.sequence == "" {
				return
			}
			dir, overlay := t.TempDir(), mutate.Overlay(t, file, source)
			test := exec.Command("go", "test", "-vet=off", "-overlay", overlay, "-run", "TestEveryClaim", ".")
			if *inLab {
				t.Parallel()
				program := filepath.Join(dir, "tandem")
				if out, err := exec.Command("go", "build", "-overlay", overlay, "-o", program, "../../../cmd/tandem").CombinedOutput(); err != nil {
					t.Fatalf("it does not build: %v\n%s", err, out)
				}
				test = exec.Command("go", "test", "../e2e/matrix", "-run", "TestSequences", "-shorten=false", "-sequence", m.sequence)
				test.Env = append(os.Environ(), "TANDEM_E2E_BINARY="+program)
				if err := errors.Join(os.Chmod(dir, 0o755), os.Chmod(filepath.Dir(dir), 0o755)); err != nil { // its processes run as other users
					t.Fatal(err)
				}
			}
			out, _ := test.CombinedOutput()
			if !strings.Contains(string(out), "a claim of the kind "+m.kind+" is false") {
				t.Errorf("no prediction of the kind %s fails:\n%s", m.kind, out)
			}
		})
	}
}
