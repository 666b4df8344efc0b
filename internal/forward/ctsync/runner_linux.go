package ctsync

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/forward/conntrack"
	"github.com/tandem-lb/tandem/internal/sys/alarm"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

const (
	// pause follows each step, which takes about a millisecond at most. The keeper's threads have real-time priority, and
	// one that kept running would hold up the adverts and everything else on its processor.
	pause = 2 * time.Millisecond
	// batchPause is the active's pause if it has no work left. The changes that come meanwhile share a message, which costs
	// far more than a change. It does not apply for settleTime after a takeover, when hints may come.
	batchPause = 10 * time.Millisecond
	settleTime = time.Second
	// idleWait is the longest time between two steps.
	idleWait = beatInterval / 2

	inboxSize   = 4 * window // messages that wait; more are dropped, and the whole table follows
	reopenPause = time.Second
)

// Runner runs a [Replica] on this host's kernel, while there are services. Any goroutine may use it, and only Run blocks.
type Runner struct {
	log        *slog.Logger
	inbox      chan received
	configured chan struct{}

	mu       sync.Mutex // protects what follows
	settings Settings
	bell     *alarm.Alarm // wakes Run; nil: it does not copy
	state    status.Copies
	lacks    bool
}

type received struct {
	from string
	body []byte
}

// NewRunner returns a runner without services.
func NewRunner(log *slog.Logger) *Runner {
	return &Runner{log: log, inbox: make(chan received, inboxSize), configured: make(chan struct{}, 1)}
}

// Configure sets what to copy.
func (r *Runner) Configure(s Settings) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.Active == r.settings.Active && slices.Equal(s.Services, r.settings.Services) {
		return
	}
	if len(r.settings.Services) == 0 {
		r.state, r.lacks = status.Copies{}, true // until the first step
	}
	r.settings = s
	r.ring()
	chans.Wake(r.configured)
}

// Receive takes a peer's message, and keeps the bytes.
func (r *Runner) Receive(from string, body []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bell == nil {
		return
	}
	select {
	case r.inbox <- received{from, body}:
		r.ring()
	default:
	}
}

// ring wakes Run. The caller holds r.mu.
func (r *Runner) ring() {
	if r.bell != nil {
		r.bell.Ring()
	}
}

// Status returns the state of the copies, and [Replica.Lacks]. It is not ok without services.
func (r *Runner) Status() (state status.Copies, lacks, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ok = len(r.settings.Services) > 0
	return r.state, r.lacks && ok, ok
}

func (r *Runner) current() Settings {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.settings
}

func (r *Runner) publish(state status.Copies, lacks bool) {
	r.mu.Lock()
	before := r.state
	r.state, r.lacks = state, lacks
	r.mu.Unlock()
	if state.Error != "" && before.Error == "" {
		r.log.Error("connections are not all copied between the balancers", "err", state.Error)
	}
	if state.InStep && !before.InStep {
		r.log.Info("has a copy of all connections", "of", state.Source, "entries", state.Entries)
	}
}

// Run copies until ctx ends. send broadcasts a message to the peers without blocking.
func (r *Runner) Run(ctx context.Context, send func([]byte)) {
	defer context.AfterFunc(ctx, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ring()
	})()
	for {
		var again <-chan time.Time
		if len(r.current().Services) > 0 {
			if err := r.copy(ctx, send); err != nil {
				r.publish(status.Copies{Error: err.Error()}, false)
				again = time.After(reopenPause)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-r.configured:
		case <-again:
		}
	}
}

// copy runs a replica until ctx ends or no service is left.
func (r *Runner) copy(ctx context.Context, send func([]byte)) error {
	table, err := conntrack.Open()
	if err != nil {
		return err
	}
	defer table.Close()
	events, err := table.Events()
	if err != nil {
		return err
	}
	defer events.Close()
	bell, err := alarm.New() // during a wait in poll(2), the runtime's monitor would wake up again and again
	if err != nil {
		return err
	}
	defer bell.Close()
	r.setBell(bell)
	defer r.setBell(nil)

	replica := New(kernel{table, events}, send, rand.Uint64())
	defer replica.Close()
	batch, batchFrom := time.NewTimer(batchPause), time.Time{}
	defer batch.Stop()
	for ctx.Err() == nil {
		settings := r.current()
		if len(settings.Services) == 0 {
			break
		}
		now := time.Now()
		replica.Configure(now, settings)
		for work := 0; work < maxChanges && len(r.inbox) > 0; {
			m := <-r.inbox
			work += 1 + replica.Receive(now, m.from, m.body)
		}
		more := replica.Step(now) || len(r.inbox) > 0
		r.publish(replica.Status(), replica.Lacks())
		if settings.Active != settings.Node {
			batchFrom = now.Add(settleTime)
		}
		time.Sleep(pause)
		if more {
			continue
		}
		if now.After(batchFrom) {
			batch.Reset(batchPause - pause)
			select {
			case <-batch.C:
			case <-r.configured: // a former active sends what it has at once
				continue
			}
		}
		if replica.WantsEvents() {
			if err := bell.WatchOnce(events.FD()); err != nil {
				return err
			}
		}
		bell.Reset(idleWait)
		if err := bell.Wait(); err != nil {
			return err
		}
	}
	return nil
}

func (r *Runner) setBell(bell *alarm.Alarm) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bell = bell
}

// kernel is the real [Kernel].
type kernel struct {
	*conntrack.Table
	events *conntrack.Events
}

func (kernel) Dump() (Dump, error) { return conntrack.OpenDump() }

func (k kernel) Events(limit int, f func(conntrack.Event)) (bool, error) {
	return k.events.Read(limit, f)
}
