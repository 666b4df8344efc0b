package recorder

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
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
	d := Recorder{entries: log, node: "lb1", log: slog.New(slog.DiscardHandler), queue: make(chan func(), maxQueuedEvents), dirty: make(chan struct{}, 1)}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = d.Run(ctx) })
	d.Record(status.Entry{Kind: timeline.KindCommand})
	<-asked

	ev := membership.Event{Kind: membership.EventJoin, At: time.Now(), Member: membership.Member{Name: "web1"}}
	for range 2 * maxQueuedEvents {
		d.RecordMember(ev)
		done := make(chan struct{})
		d.Enqueue(func() { d.Record(status.Entry{Kind: timeline.KindBackend}); close(done) })
		<-done
	}
	const all = 1 + 4*maxQueuedEvents
	if got := len(d.Query(timeline.Filter{})); got != all || d.missed.Load() != 0 {
		t.Errorf("%d entries, %d events missed; want %d and none", got, d.missed.Load(), all)
	}

	close(answers)
	stop()
	running.Wait()
	if log, err = timeline.Open(files...); err != nil || log.Count() != all {
		t.Errorf("the files have %d entries (%v), want %d", log.Count(), err, all)
	}
}

func TestDeletedFilesAreNoticed(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "timeline.0"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if (&Recorder{files: []*os.File{f}}).deleted() {
		t.Error("a file that is there counts as deleted")
	}
	if err := os.Remove(f.Name()); err != nil {
		t.Fatal(err)
	}
	var stat syscall.Stat_t
	if err := syscall.Fstat(int(f.Fd()), &stat); err != nil || stat.Nlink > 0 {
		testenv.Missing(t, "a file system that counts no link for a deleted file: set TMPDIR to a folder on ext4")
	}
	if !(&Recorder{files: []*os.File{f}}).deleted() || new(Recorder).deleted() {
		t.Error("a deleted file is not noticed, or one where there are none")
	}
}

func TestOnlyADrainingProxyEndsWithACountOfConnections(t *testing.T) {
	log, err := timeline.Open()
	if err != nil {
		t.Fatal(err)
	}
	d := Recorder{entries: log, log: slog.New(slog.DiscardHandler), seen: &ipc.KeeperState{Processes: []status.Process{
		{Name: "proxy", PID: 1, Doing: status.ProxyServing}, {Name: "proxy", PID: 2, Doing: status.ProxyDraining, Clients: 4},
	}}}
	d.RecordProcesses(&ipc.KeeperState{})
	got := d.Query(timeline.Filter{})
	if len(got) != 2 || got[0].Detail != "process 1" || got[1].Detail != "process 2, 4 connections at the last count" {
		t.Errorf("got %+v, want a count only for process 2", got)
	}
}
