package importer

import (
	"io/fs"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

func TestNoResultStartsWithoutKeys(t *testing.T) {
	missing := func(string) ([]byte, error) { return nil, fs.ErrNotExist }
	for _, text := range []string{oneSite, oneVIP, strings.Replace(oneVIP, "\n", "\n unicast_peer {\n  10.0.0.2\n }\n", 1)} {
		r, err := Import([]draft.Source{{Name: "old", Data: []byte(text)}}, draft.Options{ReadFile: missing})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := config.Parse("x", []byte(r.TOML), missing); err == nil || !strings.Contains(err.Error(), "tandem keygen") {
			t.Errorf("without key files: %v\n%s", err, r.TOML)
		}
		if cfg, err := config.Parse("x", []byte(r.TOML), noFile); err != nil || cfg.Cluster.GossipKeys == nil || cfg.Cluster.BalancerKeys == nil {
			t.Errorf("with key files: %v\n%s", err, r.TOML)
		}
	}
}
