package runner

import (
	"context"
	"fmt"
	"sync"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/hook/template"
)

// allowlist holds the programs that the keeper allows to run.
type allowlist struct {
	mu                sync.Mutex
	before, now, next *ipc.RunnerStart       // of the previous configuration, the one in effect, and the prepared one; nil: none
	locks             map[string]*sync.Mutex // by target, for the templates of now and before; held while a template writes there
}

// begin records the first configuration from the keeper.
func (b *allowlist) begin(m *ipc.RunnerStart) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.now, b.locks = m, make(map[string]*sync.Mutex)
}

// prepare records the configuration of a reload; nil cancels the reload.
func (b *allowlist) prepare(m *ipc.RunnerStart) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.next = m
}

// commit puts the prepared configuration into effect, and returns the one in effect.
func (b *allowlist) commit() *ipc.RunnerStart {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next != nil {
		b.before, b.now, b.next = b.now, b.next, nil
	}
	locks := make(map[string]*sync.Mutex)
	for _, m := range []*ipc.RunnerStart{b.before, b.now} {
		if m == nil {
			continue
		}
		for _, t := range m.Templates {
			if p := b.locks[t.Target]; p != nil {
				locks[t.Target] = p
			}
		}
	}
	b.locks = locks
	return b.now
}

// numbered returns the configuration with this number. The caller must hold b.mu.
func (b *allowlist) numbered(number uint64) (*ipc.RunnerStart, error) {
	for _, m := range []*ipc.RunnerStart{b.now, b.next, b.before} {
		if m != nil && m.Programs == number {
			return m, nil
		}
	}
	return nil, fmt.Errorf("the command refers to configuration %d, which this runner does not know", number)
}

// hook returns the named hook of the configuration with this number.
func (b *allowlist) hook(number uint64, name string) (settings.Hook, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	m, err := b.numbered(number)
	if err != nil {
		return settings.Hook{}, err
	}
	for _, h := range m.Hooks {
		if h.Name == name {
			return h, nil
		}
	}
	return settings.Hook{}, fmt.Errorf("there is no hook %q of this user", name)
}

// job returns a template of the configuration with this number, and the lock of its target.
func (b *allowlist) job(number uint64, target string) (template.Job, *sync.Mutex, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	m, err := b.numbered(number)
	if err != nil {
		return template.Job{}, nil, err
	}
	for _, t := range m.Templates {
		if t.Target != target {
			continue
		}
		at := b.locks[target]
		if at == nil {
			at = new(sync.Mutex)
			b.locks[target] = at
		}
		run := func(ctx context.Context, argv []string) error {
			return hook.Run(ctx, hook.Program{Argv: argv, Env: []string{hook.Path}, Timeout: t.Timeout}).Error()
		}
		return template.Job{Source: t.Source, Target: t.Target, Check: t.Check, Reload: t.Reload, Keep: t.Keep, Run: run}, at, nil
	}
	return template.Job{}, nil, fmt.Errorf("there is no template for %s of this user", target)
}
