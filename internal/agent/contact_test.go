package agent

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/membership"
)

func TestAnAgentWithoutABalancerKeepsSayingSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := make(chan membership.Event)
		go func() {
			defer close(events)
			send := func(name string, role membership.Role, state membership.State, then time.Duration) {
				events <- membership.Event{Member: membership.Member{Name: name, State: state, Meta: membership.Meta{Role: role}}}
				time.Sleep(then)
			}
			send("s2", membership.RoleAgent, membership.StateAlive, 2*time.Minute) // two errors
			send("lb1", membership.RoleBalancer, membership.StateAlive, time.Hour)
			send("lb1", membership.RoleBalancer, membership.StateLeft, time.Second)
			send("lb2", membership.RoleBalancer, membership.StateAlive, time.Hour)
			send("lb2", membership.RoleBalancer, membership.StateFailed, 10*time.Second) // the third
		}()
		var log strings.Builder
		var shown []string
		reportContact(events, nil, slog.New(slog.NewTextHandler(&log, nil)), func(s string) { shown = append(shown, s) })
		if n := strings.Count(log.String(), "level=ERROR"); n != 3 {
			t.Errorf("%d errors, want 3:\n%s", n, &log)
		}
		if want := []string{noBalancer, "in touch with lb1", noBalancer, "in touch with lb2", noBalancer}; !slices.Equal(shown, want) {
			t.Errorf("it has shown %q", shown)
		}
	})
}

func TestTheDefaultSnapshotBelongsToItsSeeds(t *testing.T) {
	path := func(dir, named string, join ...string) string {
		return (&Config{StateDir: dir, Snapshot: named, Join: join}).snapshot()
	}
	if first := path("state", "", "a", "b"); first != path("state", "", "b", "a") || first == path("state", "", "c") {
		t.Errorf("%q does not depend on exactly the set of seeds", first)
	}
	if none, named := path("", "", "a"), path("state", "mine", "a"); none != "" || named != "mine" {
		t.Errorf("without a directory %q, with a name %q", none, named)
	}
}
