package compare

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/tools/importer"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

func TestAClientThatMeetsAnotherHostAtOnePortIsNoticed(t *testing.T) {
	needBoth(t)
	const file = head + "listen ftp\n mode tcp\n bind :21\n bind :50000-50001\n balance source\n" +
		" server a 10.0.0.1 check port 21\n server b 10.0.0.2 check port 21\n server c 10.0.0.3 check port 21\n"
	for name, weight := range map[string]string{"imported": "", "spoilt": " weight=1"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := Options{Tandem: os.Getenv(tandemVar), Sources: []draft.Source{{Name: "haproxy.cfg", Data: []byte(file)}}, limit: time.Hour}
			became, err := importer.Import(o.Sources, o.Import)
			if err != nil {
				t.Fatal(err)
			}
			o.TOML = strings.Replace(became.TOML, "10.0.0.1:50001", "10.0.0.1:50001"+weight, 1)
			r, err := Run(t.Context(), o)
			noticed := len(r.Differences) == 1 && strings.Contains(r.Differences[0].Question, "at the ports 21, 50000, 50001")
			if err != nil || weight == "" && len(r.Differences) > 0 || weight != "" && !noticed {
				t.Errorf("%v\n%s", err, printed(r))
			}
		})
	}
}
