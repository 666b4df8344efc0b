package discovery

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

func TestBackupsStayWhileTheirLookupFailsAndArePickedLast(t *testing.T) {
	backup, primary := Target{Addr: netip.MustParseAddr("10.0.0.1"), Backup: true}, Target{Addr: netip.MustParseAddr("10.0.0.2")}
	n := Name{Targets: []Target{backup, primary}}
	if n.update(time.Now(), Answer{Targets: []Target{primary}, NoBackups: true}, nil) {
		t.Errorf("a failed lookup has left %v", n.Targets)
	}
	if got := Pick([]Target{backup, primary}, 1, []netip.Addr{backup.Addr}); !slices.Equal(got, []Target{primary}) {
		t.Errorf("picked %v", got)
	}
}
