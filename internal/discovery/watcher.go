package discovery

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// Watcher watches the names of the configuration. It is safe for concurrent use.
type Watcher struct {
	sources map[string]Source
	changed func()
	log     *slog.Logger
	running sync.WaitGroup

	mu      sync.Mutex // protects what follows
	watches map[string]*watch
	closed  bool
}

type watch struct {
	Name
	cancel context.CancelFunc
}

// NewWatcher returns a Watcher without names. sources are by the prefix of their names, such as "consul:"; the one for
// "" gets all other names. changed is called when a name's targets have changed, and must not block.
func NewWatcher(sources map[string]Source, changed func(), log *slog.Logger) *Watcher {
	return &Watcher{sources: sources, changed: changed, log: log, watches: map[string]*watch{}}
}

// Set sets the names to watch. Names that were there before keep their watch.
func (w *Watcher) Set(names map[string]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, one := range w.watches {
		if !names[name] {
			one.cancel()
			delete(w.watches, name)
		}
	}
	for name := range names {
		if w.watches[name] == nil {
			w.start(name, Name{})
		}
	}
}

// Restart begins all watches anew, because the settings of a source have changed. The known targets stay.
func (w *Watcher) Restart() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, one := range w.watches {
		one.cancel()
		w.start(name, one.Name)
	}
}

// Close ends all watches, and waits for them.
func (w *Watcher) Close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.Set(nil)
	w.running.Wait()
}

// start begins a watch. The caller must hold w.mu.
func (w *Watcher) start(name string, known Name) {
	if w.closed {
		return
	}
	source := w.sources[name[:strings.IndexByte(name, ':')+1]]
	if source == nil {
		source = w.sources[""]
	}
	ctx, cancel := context.WithCancel(context.Background())
	one := &watch{known, cancel}
	w.watches[name] = one
	w.running.Go(func() { source.Watch(ctx, name, func(a Answer, err error) { w.record(name, one, a, err) }) })
}

func (w *Watcher) record(name string, one *watch, a Answer, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.watches[name] != one {
		return // the watch has ended
	}
	switch failed := one.Err != nil; {
	case one.update(time.Now(), a, err):
		w.log.Info("a backend's name leads to other addresses", "name", name, "addresses", len(one.Targets))
		w.changed()
	case one.Err != nil && !failed:
		w.log.Warn("a backend's name cannot be looked up; its known addresses stay", "name", name, "err", one.Err, "addresses", len(one.Targets))
	case one.Err == nil && failed:
		w.log.Info("a backend's name is looked up again", "name", name)
	}
}

// Name returns what is known about a name, or the zero value if it is not watched.
func (w *Watcher) Name(name string) Name {
	w.mu.Lock()
	defer w.mu.Unlock()
	if one := w.watches[name]; one != nil {
		return one.Name
	}
	return Name{}
}

// Recall gives a name the targets that an earlier process knew, unless this one has known any for it.
func (w *Watcher) Recall(name string, targets []Target) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if one := w.watches[name]; one != nil && one.Targets == nil && len(targets) > 0 {
		one.Targets = tidy(targets)
	}
}
