package routing

import (
	"os"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
