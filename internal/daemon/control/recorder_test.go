package control

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/membership"
)

// hungFile is on a disk that does not answer until answers is closed.
type hungFile struct {
	*os.File
	asked   chan<- struct{}
	answers <-chan struct{}
}

func (f hungFile) WriteAt(b []byte, at int64) (int, error) {
	select {
	case f.asked <- struct{}{}:
	default:
	}
	<-f.answers
	return f.File.WriteAt(b, at)
}

func TestADiskThatHangsStopsNothing(t *testing.T) {
	asked, answers := make(chan struct{}, 1), make(chan struct{})
	var files []timeline.File
	for _, name := range []string{"0", "1"} {
		f, err := os.Create(filepath.Join(t.TempDir(), name))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		files = append(files, hungFile{f, asked, answers})
	}
	log, err := timeline.Open(files...)
	if err != nil {
		t.Fatal(err)
	}
	d := eventRecorder{Log: log, node: "lb1", log: slog.New(slog.DiscardHandler), queue: make(chan func(), maxQueuedEvents), dirty: make(chan struct{}, 1)}
	ctx, stop := context.WithCancel(t.Context())
	var both sync.WaitGroup
	both.Go(func() { _ = d.run(ctx) })
	both.Go(func() { _ = d.save(ctx) })
	d.record(status.Entry{Kind: timeline.KindCommand})
	<-asked

	ev := membership.Event{Kind: membership.EventJoin, At: time.Now(), Member: membership.Member{Name: "web1"}}
	for range 2 * maxQueuedEvents {
		d.recordMember(ev)
		done := make(chan struct{})
		d.enqueue(func() { d.record(status.Entry{Kind: timeline.KindBackend}); close(done) })
		<-done
	}
	const all = 1 + 4*maxQueuedEvents
	if got := len(d.Query(timeline.Filter{})); got != all || d.missed.Load() != 0 {
		t.Errorf("%d entries, %d events missed; want %d and none", got, d.missed.Load(), all)
	}

	close(answers)
	stop()
	both.Wait()
	if log, err = timeline.Open(files...); err != nil || log.Count() != all {
		t.Errorf("the files have %d entries (%v), want %d", log.Count(), err, all)
	}
}
