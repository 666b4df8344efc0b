package election

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestWithSafetyTheOldHostsHookBeginsFirst(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := newSafeSite(t)
	file := filepath.Join(rig.OpenDir(t), "hooks")
	s.Conf += fmt.Sprintf(`
[[hook]]
events = ["active", "backup", "draining", "fault"]
command = ["/bin/sh", "-c", "umask 0; echo $TANDEM_NODE:$TANDEM_EVENT >> %s"]
`, file)
	active, seen := s.startAll(), 0
	// next waits for these hooks, and returns all that have run since the last call.
	next := func(want ...string) (ran []string) {
		t.Helper()
		s.Until(fmt.Sprint("the hooks run: ", want), func() (bool, string) {
			text, _ := os.ReadFile(file)
			ran = strings.Fields(string(text))[seen:]
			return !slices.ContainsFunc(want, func(w string) bool { return !slices.Contains(ran, w) }), fmt.Sprint(ran)
		})
		seen += len(ran)
		t.Log(ran)
		return ran
	}
	takeover := func(event string, more ...string) {
		t.Helper()
		old, taken := active+":"+event, rig.Other(active)+":active"
		if ran := next(append(more, old, taken)...); slices.Index(ran, taken) < slices.Index(ran, old) {
			t.Errorf("%s has begun before %s: %v", taken, old, ran)
		}
		active = rig.Other(active)
	}
	next(active+":active", rig.Other(active)+":backup")

	s.Move(active)
	takeover("draining", active+":backup")

	minority, majority := []string{active, "web1", "web3"}, []string{rig.Other(active), "web2", "client"}
	s.Between(minority, majority, (*lab.Host).CutLink)
	takeover("fault")
	s.Between(minority, majority, (*lab.Host).HealLink)
	s.UntilBackup(rig.Other(active))
	s.untilSpareVoters(1, rig.Balancers...)
	s.UntilLinked(active)
	if ran := next(rig.Other(active) + ":backup"); slices.Contains(ran, rig.Other(active)+":draining") {
		t.Errorf("a heal runs %v", ran)
	}

	s.Signal(active, syscall.SIGTERM)
	takeover("draining")
}
