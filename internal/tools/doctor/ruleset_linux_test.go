package doctor

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestTheAdviceTakesOnlyTandemsTablesOutOfASavedRuleset(t *testing.T) {
	const own = "table inet filter {\n\tchain input {\n\t}\n}\n"
	etc := t.TempDir()
	path := filepath.Join(etc, "nftables.conf")
	if err := os.WriteFile(path, []byte("table ip6 tandem_default { # progname tandem\n\tchain output {\n\t}\n}\n"+own), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, f := range savedTables(Facts{SavedRulesets: savedRulesets(etc)}) {
		if out, err := exec.Command("sh", "-c", f.Fix).CombinedOutput(); err != nil {
			t.Fatal(err, string(out))
		}
	}
	if left, _ := os.ReadFile(path); string(left) != own || savedRulesets(etc) != nil {
		t.Errorf("the file is\n%s", left)
	}
}
