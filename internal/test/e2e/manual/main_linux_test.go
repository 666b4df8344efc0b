package manual

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestMain(m *testing.M) {
	lab.Init()
	if filepath.Base(os.Args[0]) == "systemctl" {
		os.Exit(systemctl(os.Args[1:]))
	}
	os.Exit(rig.Main(m))
}
