package programs

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/hook"
)

const (
	maxFeedEvents = 1024 // events for a watcher that comes back
	maxWatchers   = 64
	// aliveInterval is how often a watcher gets a sign of life without an event.
	aliveInterval = 10 * time.Second
)

// feed keeps the newest events for watchers. It is safe for concurrent use.
type feed struct {
	run string // identifies this control process: each process numbers its events itself

	mu       sync.Mutex // protects what follows
	events   []hook.Event
	added    chan struct{} // closed with the next event
	watchers int
	named    map[string]int // by event, the watchers that have asked for it by name
}

func newFeed() *feed {
	return &feed{run: rand.Text(), added: make(chan struct{}), named: map[string]int{}}
}

// add keeps an event, whose numbers grow by one, and wakes the watchers.
func (f *feed) add(e hook.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.events) >= maxFeedEvents {
		f.events[0], f.events = hook.Event{}, f.events[1:]
	}
	f.events = append(f.events, e)
	close(f.added)
	f.added = make(chan struct{})
}

// after returns the events after number seq, how many of them are no longer kept, and a channel that is closed with
// the next event.
func (f *feed) after(seq uint64) (events []hook.Event, missed uint64, changes <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, e := range f.events {
		if e.Seq > seq {
			return slices.Clone(f.events[i:]), e.Seq - seq - 1, f.added
		}
	}
	return nil, 0, f.added
}

// newest returns the highest event number.
func (f *feed) newest() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := len(f.events); n > 0 {
		return f.events[n-1].Seq
	}
	return 0
}

// enter counts one more watcher, if there is room.
func (f *feed) enter(events []string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.watchers >= maxWatchers {
		return false
	}
	f.watchers++
	for _, name := range events {
		f.named[name]++
	}
	return true
}

func (f *feed) leave(events []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watchers--
	for _, name := range events {
		f.named[name]--
	}
}

func (f *feed) isNamed(event string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.named[event] > 0
}

// watch sends events until ctx ends or the watcher is gone. A watcher that comes back goes on where it was. A new one gets
// the events from now on, and one that watched an earlier control process gets all events of this one.
func (f *feed) watch(ctx context.Context, q api.WatchQuery, send func(any) error) error {
	for _, name := range q.Events {
		if !slices.Contains(hook.Names, name) {
			return &api.Error{Message: fmt.Sprintf("there is no event %q", name), Remedy: "the events are " + fmt.Sprint(hook.Names)}
		}
	}
	if !f.enter(q.Events) {
		return &api.Error{Message: fmt.Sprintf("%d watchers are connected, which is the limit", maxWatchers), Remedy: "end some of them"}
	}
	defer f.leave(q.Events)
	seq := q.After
	switch q.Run {
	case "":
		seq = f.newest()
	case f.run:
	default:
		seq = 0
	}
	if err := send(api.WatchBegin{Run: f.run, After: seq}); err != nil {
		return err
	}
	alive := time.NewTicker(aliveInterval)
	defer alive.Stop()
	for {
		events, missed, changes := f.after(seq)
		if missed > 0 {
			if err := send(api.WatchMissed{Missed: missed}); err != nil {
				return err
			}
		}
		for _, e := range events {
			seq = e.Seq
			if !e.Matches(q.Events, q.ActiveOnly) {
				continue
			}
			if err := send(e); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changes:
		case <-alive.C:
			if err := send(nil); err != nil {
				return err
			}
		}
	}
}
