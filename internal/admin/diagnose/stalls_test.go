package diagnose

import (
	"fmt"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

func TestStatusAndWhySayThatFailoverIsDamped(t *testing.T) {
	c := pair()
	says(t, advice(c)+WithDamping(status.Story{}, c, "").Why, "!stalling")
	c.Nodes[0].Group("default").Damping = &status.Damping{For: time.Minute, Moves: 3, Longest: time.Second / 4, Wait: time.Second}
	c.Nodes[1].Group("default").Damping = &status.Damping{For: time.Second, Moves: 2, Longest: time.Second / 2, Wait: 2 * time.Second}
	for _, text := range []string{advice(c), WithDamping(status.Story{}, c, "").Why} {
		says(t, text, "keeps stalling, for up to 500ms", "has moved 3 times in the last 1m0s", "slower, and waits up to 2s")
	}
	says(t, WithDamping(status.Story{}, c, "other").Why, "!stalling")
}

func TestWhyNamesASeriesOfStallsFromTheTimeline(t *testing.T) {
	lost := func(ago time.Duration, reason string) status.Entry {
		return status.Entry{
			Time: noon.Add(-ago), Node: "lb1", Kind: timeline.KindState, Group: "default",
			From: "active", To: "fault", Reason: reason,
		}
	}
	const series = "lost contact 2 times"
	for _, tc := range []struct {
		first, second status.Entry
		want          string
	}{
		{lost(20*time.Second, "conflict-lost"), lost(0, "isolated"), series},
		{lost(20*time.Second, "handover"), lost(0, "isolated"), "!" + series},
		{lost(time.Hour, "isolated"), lost(0, "isolated"), "!" + series},
		{lost(40*time.Second, "isolated"), lost(20*time.Second, "isolated"), "!" + series}, // a real failure has followed
	} {
		s, _ := WhyVIP([]status.Entry{tc.first, tc.second, entryAt(0)}, "default", "")
		says(t, fmt.Sprint(s), tc.want)
	}
}
