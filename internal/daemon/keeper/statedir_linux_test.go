package keeper

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

func TestWhereTheStateIsStored(t *testing.T) {
	byDefault, named := filepath.Join(t.TempDir(), "tandem"), t.TempDir()
	start := func(configured, byDefault, wantDir, wantError string) (stop func()) {
		t.Helper()
		k := &Keeper{cfg: &config.Config{}, loop: &loop{}, log: slog.New(slog.DiscardHandler)}
		k.cfg.Control.StateDir = configured
		k.claimStateDir(byDefault)
		said := k.loop.stateError
		if k.stateDir != wantDir || !strings.Contains(said, wantError) || wantError == "" && said != "" {
			t.Errorf("the directory is %q, and the status says %q; want %q and %q", k.stateDir, said, wantDir, wantError)
		}
		if k.cfg.Control.StateDir != configured {
			t.Error("the configuration has changed, and with it its digest")
		}
		return func() { k.Close() }
	}
	t.Setenv(statefile.DirVariable, named+":/other")
	start("", byDefault, named, "")()
	start("/configured", byDefault, "/configured", "")()
	t.Setenv(statefile.DirVariable, "")
	start("", byDefault, "", "")()
	if _, err := os.Stat(byDefault); err == nil {
		t.Error("the default was made, although it is not used")
	}

	os.Unsetenv(statefile.DirVariable)
	start("", "/proc/tandem", "", "/proc/tandem")()
	for _, configured := range []string{"", byDefault} {
		stop := start(configured, byDefault, byDefault, "")
		start("", byDefault, "", "another balancer")()
		stop()
	}
}
