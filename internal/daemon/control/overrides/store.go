package overrides

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// storeRetry is the pause before overrides that could not be stored are stored again: the disk may have room by then.
const storeRetry = 10 * time.Second

// overridesFileLimit leaves room for maxOverrides entries of 500 bytes. Usual ones have 150.
const overridesFileLimit = statefile.Limit(64 << 20)

// Store has this balancer's copy of the overrides, and keeps it in a file. It is safe for concurrent use.
type Store struct {
	log   *slog.Logger
	node  string        // this balancer
	file  *os.File      // nil: they are not stored
	dirty chan struct{} // signals that they must be stored

	mu         sync.Mutex // protects what follows
	all        table
	closedHere map[overrideKey]uint64 // adds to Override.Closed; neither stored nor shared
	sizes      map[string]sizeHistory // by pool
	writeErr   string                 // why the file lacks the latest ones; "" if it has them
	damage     string                 // what was wrong with the file at the start, until it is written again
}

// NewStore returns an empty store.
func NewStore(log *slog.Logger) *Store {
	return &Store{log: log, all: table{}, dirty: make(chan struct{}, 1)}
}

// Open names this balancer, and reads what an earlier run has stored in f. With nil, nothing is stored. Call it once,
// before the other methods.
func (s *Store) Open(node string, f *os.File) {
	if s.node, s.file = node, f; f == nil {
		return
	}
	b, err := overridesFileLimit.Read(f)
	if err == nil {
		var list []Override
		list, err = decodeOverrides(b)
		s.all.merge(list, time.Now())
	}
	if err != nil || statefile.Emptied(f) {
		s.damage = "the file backends in state_dir was empty, cut or damaged at the start, so its drains, maintenance and weights are gone"
		s.log.Warn("the stored manual settings of backends are lost; those of the other balancers count", "err", cmp.Or(err, errors.New("the file is empty")))
	}
}

// snapshot returns a copy of the overrides.
func (s *Store) snapshot() table {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.all)
}

// Apply returns the lists with the operators' settings. It does not change lists.
func (s *Store) Apply(lists *ipc.Pools) *ipc.Pools {
	all := s.snapshot()
	s.mu.Lock()
	for key, n := range s.closedHere {
		h := all[key]
		h.Closed += n
		all[key] = h
	}
	s.mu.Unlock()
	return all.apply(lists)
}

// CloseHere closes the connections to a backend on this balancer alone.
func (s *Store) CloseHere(pool, backend string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closedHere == nil || len(s.closedHere) >= maxOverrides {
		s.closedHere = map[overrideKey]uint64{}
	}
	s.closedHere[overrideKey{pool, backend}]++
}

// Problems returns why the overrides are not stored, and what was wrong with their file.
func (s *Store) Problems() (writeErr, damage string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writeErr, s.damage
}

// update changes the override of one backend, unless change fails.
func (s *Store) update(pool, backend string, change func(*Override) error) (Override, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.all[overrideKey{pool, backend}]
	o.Pool, o.Backend = pool, backend
	if err := change(&o); err != nil {
		return Override{}, err
	}
	if err := s.all.set(o, time.Now()); err != nil {
		return Override{}, &api.Error{Message: err.Error()}
	}
	chans.Wake(s.dirty)
	return s.all[o.key()], nil
}

// anyServes reports whether a backend of the pool is up and takes new clients.
func (s *Store) anyServes(pool ipc.PoolBackends, down map[string]bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(pool.Backends, func(b ipc.Backend) bool {
		h := s.all.of(pool.Name, b.ID)
		b = h.applyTo(b)
		return h.State != stateMaint && !b.Drain && !b.StickyOnly && !down[b.ID]
	})
}

func (s *Store) inMaintenance(pool string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[overrideKey{pool, WholePool}].State == stateMaint
}

// merge adds another balancer's overrides. It reports whether any was new.
func (s *Store) merge(list []Override) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if changed = s.all.merge(list, time.Now()); changed {
		chans.Wake(s.dirty)
	}
	return changed
}

// Prune ends overrides whose time is over. If the lists are complete, it also makes room at the cost of absent backends.
func (s *Store) Prune(now time.Time, lists *ipc.Pools, complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all.expire(now); complete {
		s.all.retire(lists)
	}
}

// Run stores the overrides whenever they have changed, until ctx ends. The disk may hang, so nothing else waits for it.
func (s *Store) Run(ctx context.Context) error {
	var retry <-chan time.Time // nil: they are stored
	for {
		select {
		case <-ctx.Done():
			if len(s.dirty) > 0 || retry != nil {
				s.save()
			}
			return nil
		case <-s.dirty:
		case <-retry:
		}
		began := time.Now()
		if retry = nil; !s.save() {
			retry = time.After(storeRetry)
		}
		select { // so that a series of commands does not rewrite a large file all the time
		case <-ctx.Done():
		case <-time.After(min(3*time.Since(began), time.Second)):
		}
	}
}

// save writes the file, and reports whether that worked.
func (s *Store) save() bool {
	if s.file == nil {
		return true
	}
	err := overridesFileLimit.Write(s.file, encodeOverrides(s.snapshot().list()))
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.writeErr
	if err != nil {
		s.writeErr = "manual settings cannot be stored: " + errnoOf(err).Error()
	} else {
		s.writeErr, s.damage = "", ""
	}
	switch {
	case s.writeErr == was:
	case err != nil:
		s.log.Error("manual settings of backends could not be stored; a restart of all balancers loses them", "err", err)
	default:
		s.log.Info("manual settings of backends are stored again")
	}
	return err == nil
}

// errnoOf returns an error without the operation and the file name, since the file was passed without its name.
func errnoOf(err error) error {
	if known, ok := errors.AsType[syscall.Errno](err); ok {
		return known
	}
	return err
}
