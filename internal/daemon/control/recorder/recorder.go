// Package recorder writes a balancer's timeline in order, and lets nobody wait for the disk.
package recorder

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/membership"
)

// maxQueuedEvents limits the events that wait to be noted in the timeline.
const maxQueuedEvents = 256

// Recorder writes this node's timeline, from the keeper's reports and from events that control sees itself.
type Recorder struct {
	entries *timeline.Log
	node    string
	log     *slog.Logger
	files   []*os.File                   // in state_dir
	queue   chan func()                  // queued work, in order
	missed  atomic.Uint64                // events that found no room in queue
	dirty   chan struct{}                // signals that there are entries to write
	seen    *ipc.KeeperState             // the last state that was recorded
	tracks  map[string]status.TrackState // their states, likewise
}

// fsyncInterval is how long an entry may wait to be synced to the disk. A power failure destroys no more.
const fsyncInterval = 900 * time.Millisecond

// New returns a Recorder that must be opened and run. Until it is open, only Enqueue may be called.
func New(log *slog.Logger) *Recorder {
	return &Recorder{log: log, queue: make(chan func(), maxQueuedEvents), dirty: make(chan struct{}, 1)}
}

// Open continues the timeline of earlier processes of this node. If a file cannot be read, a new timeline begins in
// memory, since the API must work anyway.
func (d *Recorder) Open(node string, files []*os.File) {
	d.node, d.files = node, files
	var in []timeline.File
	for _, f := range files {
		in = append(in, f)
	}
	log, err := timeline.Open(in...)
	if err != nil {
		d.log.Error("the timeline is kept only in memory", "err", err)
		log, _ = timeline.Open()
	}
	if n := log.Damaged(); n > 0 {
		d.log.Warn("lines of the timeline were torn or damaged; they are left out", "lines", n)
	}
	d.entries = log
}

// Query returns the entries that match a filter.
func (d *Recorder) Query(f timeline.Filter) []status.Entry { return d.entries.Query(f) }

// Has reports whether a transition of the keeper is recorded already.
func (d *Recorder) Has(t *ipc.Transition) bool { return t.ID <= d.entries.Newest(t.Boot) }

// AddTo adds the state of the timeline's files to a status.
func (d *Recorder) AddTo(s *status.Status) {
	if d.deleted() {
		s.StateError = "the files in state_dir were deleted"
	}
	s.Timeline = status.TimelineFile{Entries: d.entries.Count(), Damaged: d.entries.Damaged(), Lost: d.missed.Load() + d.entries.Lost()}
}

// deleted says whether one of the files has been deleted. What is written to it is lost when this balancer ends.
func (d *Recorder) deleted() bool {
	return slices.ContainsFunc(d.files, func(f *os.File) bool {
		info, err := f.Stat()
		if err != nil {
			return false
		}
		stat, ok := info.Sys().(*syscall.Stat_t)
		return ok && stat.Nlink == 0
	})
}

// Record adds an entry of this node. Its time is now, unless it has one.
func (d *Recorder) Record(e status.Entry) {
	e.Node = d.node
	e.Detail, _, _ = strings.Cut(e.Detail, "\n") // further lines quote the configuration, which may have secrets
	if e.Time.IsZero() {
		e.Time = time.Now()
	}
	d.entries.Append(e)
	chans.Wake(d.dirty)
}

// Enqueue queues work on the timeline for Run, in order. The goroutine that reads the keeper's messages must not wait
// for it, and the timeline is not open from the start.
func (d *Recorder) Enqueue(take func()) {
	select {
	case d.queue <- take:
	default:
		d.missed.Add(1)
		d.log.Error("an event is missing in the timeline: too many are waiting to be recorded")
	}
}

// Run runs the queued work and writes the files until ctx ends. Then it saves the last entries.
func (d *Recorder) Run(ctx context.Context) error {
	var saving sync.WaitGroup
	defer saving.Wait()
	saving.Go(func() { d.save(ctx) })
	for {
		select {
		case <-ctx.Done():
			for len(d.queue) > 0 {
				(<-d.queue)()
			}
			if err := d.entries.Sync(); err != nil {
				d.log.Error("the timeline was not written", "err", err)
			}
			return nil
		case take := <-d.queue:
			take()
		}
	}
}

// save writes new entries to the files at once, and syncs them to the disk a little later, until ctx ends. The disk may
// hang, so nothing else waits for it.
func (d *Recorder) save(ctx context.Context) {
	var unsynced <-chan time.Time // nil: everything is on the disk
	for {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-d.dirty:
			if err = d.entries.Write(); unsynced == nil {
				unsynced = time.After(fsyncInterval)
			}
		case <-unsynced:
			unsynced, err = nil, d.entries.Sync()
		}
		if err != nil {
			d.log.Error("the timeline was not written", "err", err)
		}
	}
}

// RecordProcesses records how the processes have changed between two reports of the keeper.
func (d *Recorder) RecordProcesses(is *ipc.KeeperState) {
	before, now := make(map[int]status.Process), make(map[int]status.Process)
	if d.seen != nil {
		for _, pr := range d.seen.Processes {
			before[pr.PID] = pr
		}
	}
	d.seen = is
	for _, pr := range is.Processes {
		now[pr.PID] = pr
	}
	for _, pid := range slices.Sorted(maps.Keys(now)) {
		pr, known := now[pid], before[pid]
		if pid == 0 || activity(pr) == activity(known) || activity(pr) == "" {
			continue
		}
		d.Record(status.Entry{
			Kind: timeline.KindProcess, Subject: pr.Name, From: activity(known), To: activity(pr), FirstRun: pr.Restarts == 0,
			Detail: fmt.Sprintf("process %d, restarts so far %d", pid, pr.Restarts),
		})
	}
	for _, pid := range slices.Sorted(maps.Keys(before)) {
		if _, there := now[pid]; !there && pid != 0 {
			last, detail := before[pid], fmt.Sprint("process ", pid)
			if last.Doing == status.ProxyDraining { // the count of a proxy that serves can be of any age
				detail += ", " + plural.Count(last.Clients, "connection") + " at the last count"
			}
			d.Record(status.Entry{Kind: timeline.KindProcess, Subject: last.Name, From: activity(last), To: "ended", Detail: detail})
		}
	}
}

// RecordTracks records the tracks that have begun to fail, or succeed again.
func (d *Recorder) RecordTracks(tracks []status.Track) {
	before := d.tracks
	d.tracks = make(map[string]status.TrackState, len(tracks))
	for _, t := range tracks {
		d.tracks[t.Name] = t.State
		if was := before[t.Name]; (was == status.TrackDown) != (t.State == status.TrackDown) {
			d.Record(status.Entry{Time: t.Since, Kind: timeline.KindTrack, Subject: t.Name, From: string(was), To: string(t.State), Detail: t.Reason})
		}
	}
}

// activity says what a process does; "" if nothing yet.
func activity(p status.Process) string {
	switch {
	case p.Doing != "" && p.Doing != status.ProxyServing:
		return string(p.Doing)
	case p.Ready:
		return "serving"
	}
	return ""
}

// RecordMember records that a member has come or gone.
func (d *Recorder) RecordMember(ev membership.Event) {
	if ev.Kind == membership.EventUpdate {
		return // for weights and checks, the backend's own entries show the effect
	}
	detail := ev.Member.Meta.Role.String() + " at " + ev.Member.Addr.String()
	if ev.Other.IsValid() {
		detail += ", and one of the same name at " + ev.Other.String()
	}
	words := map[membership.EventKind]string{membership.EventJoin: "alive", membership.EventLeave: "left", membership.EventFail: "failed", membership.EventConflict: "conflict"}
	d.Record(status.Entry{
		Time: ev.At, Kind: timeline.KindMember, Subject: ev.Member.Name, To: words[ev.Kind], Group: poolsOf(ev.Member),
		Agent: ev.Member.Meta.Role == membership.RoleAgent, Detail: detail,
	})
}

// poolsOf names the pools that a member's apps serve.
func poolsOf(m membership.Member) string {
	var pools []string
	for _, a := range m.Meta.Apps {
		if !slices.Contains(pools, a.Pool) {
			pools = append(pools, a.Pool)
		}
	}
	return strings.Join(pools, ",")
}
