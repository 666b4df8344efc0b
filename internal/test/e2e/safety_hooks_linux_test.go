package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
)

func TestWithSafetyTheOldHostsHookBeginsFirst(t *testing.T) {
	s := newSafeSite(t)
	file := filepath.Join(openDir(t), "hooks")
	s.conf += fmt.Sprintf(`
[[hook]]
events = ["active", "backup", "draining", "fault"]
command = ["/bin/sh", "-c", "umask 0; echo $TANDEM_NODE:$TANDEM_EVENT >> %s"]
`, file)
	active, seen := s.startAll(), 0
	// next waits for these hooks, and returns all that have run since the last call.
	next := func(want ...string) (ran []string) {
		t.Helper()
		s.until(fmt.Sprint("the hooks run: ", want), func() (bool, string) {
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
		old, taken := active+":"+event, other(active)+":active"
		if ran := next(append(more, old, taken)...); slices.Index(ran, taken) < slices.Index(ran, old) {
			t.Errorf("%s has begun before %s: %v", taken, old, ran)
		}
		active = other(active)
	}
	next(active+":active", other(active)+":backup")

	s.move(active)
	takeover("draining", active+":backup")

	minority, majority := []string{active, "web1", "web3"}, []string{other(active), "web2", "client"}
	s.between(minority, majority, (*lab.Host).CutLink)
	takeover("fault")
	s.between(minority, majority, (*lab.Host).HealLink)
	s.untilBackup(other(active))
	s.untilSpareVoters(1, balancers...)
	s.untilLinked(active)
	if ran := next(other(active) + ":backup"); slices.Contains(ran, other(active)+":draining") {
		t.Errorf("a heal runs %v", ran)
	}

	s.signal(active, syscall.SIGTERM)
	takeover("draining")
}
