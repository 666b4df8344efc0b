package control

import (
	"context"
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/membership"
)

// markFailures brings the marks of failed apps up to date. It must be called before the lists follow the members.
func (p *Process) markFailures(was, is []membership.Member, now time.Time) {
	marks := newFailures(was, is, p.pools.state().known)
	if p.overrides.markFailures(marks, is, p.initial.Node, now) {
		wake(p.syncDue)
	}
}

func (s *overrideStore) markFailures(marks []override, members []membership.Member, node string, now time.Time) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if changed = s.all.markFailures(marks, members, node, now); changed {
		wake(s.dirty)
	}
	return changed
}

// dismiss makes all balancers forget that apps have failed.
func (p *Process) dismiss(ctx context.Context, name string) (api.Done, error) {
	found, err := findFailed(p.overrides.snapshot().failedApps(p.observed.snapshot().members, p.pools.state().known), name)
	if err != nil {
		return api.Done{}, &api.Error{Message: err.Error(), Remedy: "'tandem backends' shows the apps that have failed"}
	}
	var removed []override
	for _, a := range found {
		h, err := p.overrides.update(a.Pool, failedPrefix+a.App, func(h *override) error {
			h.Failed, h.Who, h.Node = nil, api.Caller(ctx), p.initial.Node
			return nil
		})
		if err != nil {
			return api.Done{}, err
		}
		removed = append(removed, h)
	}
	did := fmt.Sprintf("%s in %s is dismissed", found[0].App, found[0].Pool)
	if len(found) > 1 {
		did = plural.Count(len(found), "app") + " are dismissed"
	}
	return api.Done{Message: did + p.pushOverride(ctx, removed...).String()}, nil
}
