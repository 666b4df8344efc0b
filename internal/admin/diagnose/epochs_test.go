package diagnose

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

func TestWhyExplainsTheLastClaimAfterAllBalancersWereDown(t *testing.T) {
	var entries []status.Entry
	for i, step := range []struct {
		node, from, to string
		epoch          uint64
		explained      string
	}{
		{"lb2", "backup", "active", 11, "lb2 became active"},
		{"lb1", "backup", "active", 12, "lb1 became active"},
		{"lb2", "backup", "active", 11, "lb1 became active"}, // an older claim that only seems later
		// Both lose their power, and lb2 returns first.
		{"lb2", "init", "backup", 0, "lb1 became active"},
		{"lb2", "backup", "active", 1, "lb2 became active"},
		{"lb1", "init", "backup", 0, "lb2 became active"},
		{"lb1", "backup", "active", 2, "lb1 became active"},
		{"lb2", "active", "backup", 1, "lb1 became active"},
	} {
		entries = append(entries, status.Entry{
			Time: time.Unix(int64(100*i), 0), Kind: timeline.KindState, Group: "default", Node: step.node, From: step.from, To: step.to, Epoch: step.epoch,
		})
		if story, _ := WhyVIP(entries, "", ""); !strings.HasPrefix(story.Headline, step.explained) {
			t.Errorf("after entry %d: %q, want %q", i, story.Headline, step.explained)
		}
	}
}
