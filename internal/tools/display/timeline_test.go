package display

import (
	"context"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// lb1 has all of the newest entries. lb2 has only older ones, and tells its present time with each answer.
func TestAWatchedTimelineGoesOnAfterTheNewestEntries(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	entry := func(node, subject string, seq uint64, second int) status.Entry {
		return status.Entry{Node: node, Seq: seq, Time: at.Add(time.Duration(second) * time.Second), Kind: timeline.KindMember, Subject: subject, To: "alive"}
	}
	all := []status.Entry{entry("lb2", "old1", 1, 1), entry("lb2", "old2", 2, 2), entry("lb1", "new1", 1, 3), entry("lb1", "new2", 2, 4)}
	asked := 0
	s := &api.Server{Timeline: func(_ context.Context, q api.TimelineQuery) (status.Timeline, error) {
		if asked++; asked == 4 {
			all = append(all, entry("lb2", "latest", 3, 5))
		}
		found := slices.DeleteFunc(slices.Clone(all), func(e status.Entry) bool { return e.Seq <= q.After[e.Node] })
		if q.Limit > 0 {
			found = found[max(0, len(found)-q.Limit):]
		}
		return status.Timeline{Node: "lb1", At: at, Entries: found, Nodes: []status.NodeTimeline{
			{Node: "lb1"}, {Node: "lb2", ClockExact: time.Duration(asked) * time.Millisecond}, {Node: "lb3", Error: "it is not there", Age: time.Duration(asked) * time.Second},
		}}, nil
	}}
	path := filepath.Join(t.TempDir(), "control.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = s.Serve(ctx, l) })
	var out lines
	running.Go(func() {
		if err := Timeline(ctx, &out, api.NewClient(path), api.TimelineQuery{Limit: 2}, false, true); err != nil {
			t.Error(err)
		}
	})
	var text string
	testenv.Until(t, "the latest entry is shown", func() (bool, string) {
		text = strings.Join(out.all(), "\n")
		return strings.Contains(text, "latest"), text
	})
	for what, times := range map[string]int{"old1": 0, "old2": 0, "new1": 1, "new2": 1, "latest": 1, "lb1 answers": 1, "lb3 does not answer": 1} {
		if got := strings.Count(text, what); got != times {
			t.Errorf("%q is there %d times, want %d, in\n%s", what, got, times, text)
		}
	}
}
