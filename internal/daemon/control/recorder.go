package control

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/membership"
)

// maxQueuedEvents limits the events that wait to be noted in the timeline.
const maxQueuedEvents = 256

// eventRecorder writes this node's timeline, from the keeper's reports and from events that control sees itself.
type eventRecorder struct {
	*timeline.Log
	node   string
	log    *slog.Logger
	files  []*os.File       // in state_dir
	queue  chan func()      // queued work, in order
	missed atomic.Uint64    // events that found no room in happened
	dirty  chan struct{}    // signals that there are entries to write
	seen   *ipc.KeeperState // the last state that was recorded
}

// fsyncInterval is how long an entry may wait to be synced to the disk. A power failure destroys no more.
const fsyncInterval = 900 * time.Millisecond

// open continues the timeline of earlier processes of this node. If a file cannot be read, a new timeline begins in
// memory, since the API must work anyway.
func (d *eventRecorder) open(node string, files []*os.File) {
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
	d.Log = log
}

// deleted says whether one of the files has been deleted. What is written to it is lost when this balancer ends.
func (d *eventRecorder) deleted() bool {
	return slices.ContainsFunc(d.files, func(f *os.File) bool {
		info, err := f.Stat()
		if err != nil {
			return false
		}
		stat, ok := info.Sys().(*syscall.Stat_t)
		return ok && stat.Nlink == 0
	})
}

func (d *eventRecorder) record(e status.Entry) {
	e.Node = d.node
	e.Detail, _, _ = strings.Cut(e.Detail, "\n") // further lines quote the configuration, which may have secrets
	if e.Time.IsZero() {
		e.Time = time.Now()
	}
	d.Append(e)
	wake(d.dirty)
}

// enqueue queues work on the timeline for run, in order. The goroutine that reads the keeper's messages must not wait
// for it, and the timeline is not open from the start.
func (d *eventRecorder) enqueue(take func()) {
	select {
	case d.queue <- take:
	default:
		d.missed.Add(1)
		d.log.Error("an event is missing in the timeline: too many are waiting to be recorded")
	}
}

// run runs the queued work until ctx ends. Then it saves the last entries.
func (d *eventRecorder) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			for len(d.queue) > 0 {
				(<-d.queue)()
			}
			if err := d.Sync(); err != nil {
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
func (d *eventRecorder) save(ctx context.Context) error {
	var unsynced <-chan time.Time // nil: everything is on the disk
	for {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case <-d.dirty:
			if err = d.Write(); unsynced == nil {
				unsynced = time.After(fsyncInterval)
			}
		case <-unsynced:
			unsynced, err = nil, d.Sync()
		}
		if err != nil {
			d.log.Error("the timeline was not written", "err", err)
		}
	}
}

// recordProcesses records how the processes have changed between two reports of the keeper.
func (d *eventRecorder) recordProcesses(is *ipc.KeeperState) {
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
		d.record(status.Entry{Kind: timeline.KindProcess, Subject: pr.Name, From: activity(known), To: activity(pr), Detail: fmt.Sprintf("process %d, restarts so far %d", pid, pr.Restarts)})
	}
	for _, pid := range slices.Sorted(maps.Keys(before)) {
		if _, there := now[pid]; !there && pid != 0 {
			d.record(status.Entry{Kind: timeline.KindProcess, Subject: before[pid].Name, From: activity(before[pid]), To: "ended", Detail: fmt.Sprintf("process %d, %s at the last count", pid, plural.Count(before[pid].Clients, "connection"))})
		}
	}
}

// activity says what a process does; "" if nothing yet.
func activity(p status.Process) string {
	switch {
	case p.Doing != "" && p.Doing != "serving":
		return p.Doing
	case p.Ready:
		return "serving"
	}
	return ""
}

func (d *eventRecorder) recordMember(ev membership.Event) {
	if ev.Kind == membership.EventUpdate {
		return // for weights and checks, the backend's own entries show the effect
	}
	detail := ev.Member.Meta.Role.String() + " at " + ev.Member.Addr.String()
	if ev.Other.IsValid() {
		detail += ", and one of the same name at " + ev.Other.String()
	}
	words := map[membership.EventKind]string{membership.EventJoin: "alive", membership.EventLeave: "left", membership.EventFail: "failed", membership.EventConflict: "conflict"}
	d.record(status.Entry{Time: ev.At, Kind: timeline.KindMember, Subject: ev.Member.Name, To: words[ev.Kind], Group: poolsOf(ev.Member), Detail: detail})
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
