package reload

import (
	"strings"
	"testing"
)

func TestTheResultOfAReloadHasTheWarningsOfItsFile(t *testing.T) {
	const rules = "[[frontend.rule]]\nhost = [\"api\"]\n[[frontend.rule]]\nhost = [\"api\"]\n"
	p, err := readInChild(t.Context(), readRequestFor(t, "[pool.web]\n[[frontend]]\nlisten = \":80\"\npool = \"web\"\n"+rules))
	if err != nil {
		t.Fatal(err)
	}
	if got := withWarnings("done", p.Config.Warnings); !strings.Contains(got, "tandem.toml:7: rule 2 never applies") {
		t.Errorf("the result is %q", got)
	}
}
