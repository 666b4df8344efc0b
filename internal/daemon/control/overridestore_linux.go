package control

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
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// storeRetry is the pause before overrides that could not be stored are stored again: the disk may have room by then.
const storeRetry = 10 * time.Second

// overridesFileLimit leaves room for maxOverrides entries of 500 bytes. Usual ones have 150.
const overridesFileLimit = statefile.Limit(64 << 20)

// overrideStore has this balancer's copy of the overrides, and keeps it in a file. It is safe for concurrent use.
type overrideStore struct {
	log   *slog.Logger
	file  *os.File      // nil: they are not stored
	dirty chan struct{} // signals that they must be stored

	mu       sync.Mutex // protects what follows
	all      overrides
	writeErr string // why the file lacks the latest ones; "" if it has them
	damage   string // what was wrong with the file at the start, until it is written again
}

// open reads what an earlier run has stored. With nil, nothing is stored.
func (s *overrideStore) open(f *os.File) {
	if s.file = f; f == nil {
		return
	}
	b, err := overridesFileLimit.Read(f)
	if err == nil {
		var list []override
		list, err = decodeOverrides(b)
		s.all.merge(list, time.Now())
	}
	if err != nil || statefile.Emptied(f) {
		s.damage = "the file backends in state_dir was empty, cut or damaged at the start, so its drains, maintenance and weights are gone"
		s.log.Warn("the stored manual settings of backends are lost; those of the other balancers count", "err", cmp.Or(err, errors.New("the file is empty")))
	}
}

// snapshot returns a copy of the overrides.
func (s *overrideStore) snapshot() overrides {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.all)
}

// problems returns why the overrides are not stored, and what was wrong with their file.
func (s *overrideStore) problems() (writeErr, damage string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writeErr, s.damage
}

// update changes the override of one backend, unless change fails.
func (s *overrideStore) update(pool, backend string, change func(*override) error) (override, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.all[overrideKey{pool, backend}]
	o.Pool, o.Backend = pool, backend
	if err := change(&o); err != nil {
		return override{}, err
	}
	if err := s.all.set(o, time.Now()); err != nil {
		return override{}, &api.Error{Message: err.Error()}
	}
	wake(s.dirty)
	return s.all[o.key()], nil
}

// anyServes reports whether a backend of the pool still gets requests.
func (s *overrideStore) anyServes(pool ipc.PoolBackends) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(pool.Backends, func(b ipc.Backend) bool { return !b.Drain && s.all.of(pool.Name, b.ID).State == "" })
}

func (s *overrideStore) inMaintenance(pool string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[overrideKey{pool, wholePool}].State == stateMaint
}

// merge adds another balancer's overrides. It reports whether any was new.
func (s *overrideStore) merge(list []override) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if changed = s.all.merge(list, time.Now()); changed {
		wake(s.dirty)
	}
	return changed
}

// prune ends overrides whose time is over. If the lists are complete, it also makes room at the cost of absent backends.
func (s *overrideStore) prune(now time.Time, lists *ipc.Pools, complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all.expire(now); complete {
		s.all.retire(lists)
	}
}

// run stores the overrides whenever they have changed, until ctx ends. The disk may hang, so nothing else waits for it.
func (s *overrideStore) run(ctx context.Context) error {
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
func (s *overrideStore) save() bool {
	if s.file == nil {
		return true
	}
	err := overridesFileLimit.Write(s.file, encodeOverrides(s.snapshot().list()))
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.writeErr
	if err != nil {
		s.writeErr = status.NotStored + errnoOf(err).Error()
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
	var known syscall.Errno
	if errors.As(err, &known) {
		return known
	}
	return err
}
