package overrides

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/membership"
)

// A pool keeps only as many marks of failed apps as it lacks backends: of those that it expects, or else of those that it
// had. The other apps count as replaced, and their marks end for good.

// View is what a balancer knows of its pools at one moment.
type View struct {
	Members  []membership.Member // sorted by name
	Lists    *ipc.Pools          // that follow from them, before the overrides
	Expected map[string]int      // by pool, its expected_backends
	Checked  []status.Pool       // as the proxy has last reported them
}

// EndReplaced ends the marks of apps that their pools no longer lack, and reports whether there were any. It also notes
// the sizes of the pools for MarkFailures, so it must be called at least once a second.
func (s *Store) EndReplaced(v View, now time.Time) (changed bool) {
	if v.Lists.Reload != 0 { // they have the backends of two configurations
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	sizes := map[string]sizeHistory{}
	for pool, c := range s.all.takeCensus(v) {
		replaced := c.replaced()
		for _, h := range replaced {
			changed = s.all.set(Override{Pool: pool, Backend: h.Backend, Node: s.node}, now) == nil || changed
		}
		history := s.sizes[pool]
		history.record(c.backends, len(c.marks)-len(replaced), now)
		sizes[pool] = history
	}
	if s.sizes = sizes; changed {
		chans.Wake(s.dirty)
	}
	return changed
}

// census is what one pool has and lacks.
type census struct {
	marks    []Override       // of the apps that are still away
	backends []string         // the others, healthy or not
	addrs    []netip.AddrPort // of those that are announced
	expected int              // 0: the pool does not say
	up       int              // backends that count towards expected
}

// takeCensus counts the pools that have apps or marks.
func (hs table) takeCensus(v View) map[string]*census {
	all := map[string]*census{}
	of := func(pool string) *census {
		if all[pool] == nil {
			all[pool] = &census{expected: v.Expected[pool]}
		}
		return all[pool]
	}
	marked := map[overrideKey]bool{}
	for _, h := range hs {
		if h.Failed != nil && !accountedFor(v.Members, h.app()) {
			c := of(h.Pool)
			c.marks, marked[overrideKey{h.Pool, h.app()}] = append(c.marks, h), true
		}
	}
	for _, m := range v.Members {
		for i, app := range m.Meta.Apps {
			if c := of(app.Pool); m.State.Present() && !app.Addr.IsValid() {
				c.backends = append(c.backends, m.AppID(i))
			}
		}
	}
	up := map[overrideKey]bool{}
	for i := range v.Checked {
		if p := &v.Checked[i]; all[p.Name] != nil && len(all[p.Name].marks) > 0 {
			for j := range p.Backends {
				up[overrideKey{p.Name, p.Backends[j].ID}] = p.Backends[j].State != status.BackendDown
			}
		}
	}
	for _, p := range v.Lists.Pools {
		c := all[p.Name]
		if c == nil {
			continue
		}
		for _, b := range p.Backends {
			key := overrideKey{p.Name, b.ID}
			if state, _ := stateOf(v.Members, membership.AppMember(b.ID)); state == membership.StateFailed || marked[key] {
				continue // it is listed only for a time of grace
			}
			c.backends, c.addrs = append(c.backends, b.ID), append(c.addrs, b.Addr)
			if up[key] || hs.of(p.Name, b.ID).State == stateMaint {
				c.up++
			}
		}
	}
	return all
}

// replaced returns the marks that the pool does not need. A new backend replaces the app that had its address, or else the
// one that failed last.
func (c *census) replaced() (replaced []Override) {
	var open []Override
	for _, h := range c.marks {
		if h.Failed.Addr.IsValid() && slices.Contains(c.addrs, h.Failed.Addr) {
			replaced = append(replaced, h)
		} else {
			open = append(open, h)
		}
	}
	if len(open) == 0 {
		return replaced
	}
	slices.SortFunc(open, func(a, b Override) int {
		return cmp.Or(a.compareAge(b), cmp.Compare(a.Failed.PoolSize, b.Failed.PoolSize), strings.Compare(a.Backend, b.Backend))
	})
	lacks := len(open)
	if c.expected > 0 {
		lacks = c.expected - c.up
	} else if had := open[len(open)-1].Failed.PoolSize; had > 0 {
		lacks = had - len(c.backends)
	}
	return append(replaced, open[max(0, min(lacks, len(open))):]...)
}

// Unmissed returns the agents that failed before a time, and whose apps have been replaced or dismissed.
func (s *Store) Unmissed(v View, before time.Time) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var listed map[overrideKey]bool
	for _, m := range v.Members {
		if m.State != membership.StateFailed || m.Meta.Unattended || !m.Since.Before(before) {
			continue
		}
		marked, missed := false, false
		for i, app := range m.Meta.Apps {
			h, found := s.all[overrideKey{app.Pool, failedPrefix + m.AppID(i)}]
			if found && h.Failed == nil && listed == nil {
				listed = keysOf(v.Lists)
			}
			marked, missed = marked || found, missed || h.Failed != nil || listed[overrideKey{app.Pool, m.AppID(i)}]
		}
		if marked && !missed {
			names = append(names, m.Name)
		}
	}
	return names
}
