package overrides

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/membership"
)

// An app whose agent vanishes without leaving has failed. That is trouble until it returns, is replaced or is dismissed,
// but gossip forgets the dead after a day and in every restart. So each such app gets a mark among the overrides, which
// all balancers share and store.

const (
	// failedPrefix comes before the ID of an app in its mark, which thus never replaces what an operator has set.
	failedPrefix = "failed "
	// maxFailed limits the marks.
	maxFailed = 1000
	// gossipLag is how long another balancer's mark is kept although its agent seems to be there: gossip may not have
	// brought the news here yet.
	gossipLag = time.Minute
)

// failure is the content of a mark.
type failure struct {
	Addr     netip.AddrPort `json:"addr,omitzero"`
	PoolSize int            `json:"pool_size,omitempty"` // how many backends the pool had, with this app and other failed ones; 0 in marks that a release before 1.2 has stored
}

// MarkFailures brings the marks up to date after the members have changed from was to is, and reports whether a mark has
// changed. lists must still be the pools that follow from was.
func (s *Store) MarkFailures(was, is []membership.Member, lists *ipc.Pools, now time.Time) (changed bool) {
	marks := newFailures(was, is, lists)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range marks {
		history := s.sizes[h.Pool]
		h.Failed.PoolSize = history.usual(h.app())
	}
	if changed = s.all.markFailures(marks, is, s.node, now); changed {
		chans.Wake(s.dirty)
	}
	return changed
}

// Dismiss forgets that the apps with a name have failed, as a command of the operator who.
func (s *Store) Dismiss(name, who string, members []membership.Member, lists *ipc.Pools) (Change, error) {
	all := s.snapshot()
	found, err := findFailed(all.failedApps(members, lists), name)
	if err != nil {
		if _, err := findFailed(all.formerApps(members), name); err == nil { // a script may come after the replacement
			return Change{did: name + " is dismissed; it was no trouble any more"}, nil
		}
		return Change{}, &api.Error{Message: err.Error(), Remedy: "'tandem backends' shows the apps that have failed"}
	}
	c := Change{did: fmt.Sprintf("%s in %s is dismissed", found[0].App, found[0].Pool)}
	if len(found) > 1 {
		c.did = plural.Count(len(found), "app") + " are dismissed"
	}
	for _, a := range found {
		h, err := s.update(a.Pool, failedPrefix+a.App, func(h *Override) error {
			h.Failed, h.Who, h.Node = nil, who, s.node
			return nil
		})
		if err != nil {
			return Change{}, err
		}
		c.changed = append(c.changed, h)
	}
	c.changed = append(c.changed, s.shrinkPools(found)...)
	return c, nil
}

// shrinkPools makes the remaining marks wait for no replacement of the dismissed apps. It returns those that it has changed.
func (s *Store) shrinkPools(dismissed []status.FailedApp) (changed []Override) {
	fewer := map[string]int{}
	for _, a := range dismissed {
		fewer[a.Pool]++
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, h := range s.all {
		if h.Failed == nil || h.Failed.PoolSize == 0 || fewer[h.Pool] == 0 {
			continue
		}
		h.Failed = &failure{h.Failed.Addr, max(1, h.Failed.PoolSize-fewer[h.Pool])}
		if s.all.set(h, h.At) == nil { // its time stays that of the failure
			changed = append(changed, s.all[key])
		}
	}
	chans.Wake(s.dirty)
	return changed
}

// app returns the ID of the app that a mark stands for.
func (h Override) app() string { return strings.TrimPrefix(h.Backend, failedPrefix) }

// stateOf returns what gossip says of a member. members is sorted by name.
func stateOf(members []membership.Member, name string) (state membership.State, known bool) {
	i, known := slices.BinarySearchFunc(members, name, func(m membership.Member, name string) int { return strings.Compare(m.Name, name) })
	if known {
		state = members[i].State
	}
	return state, known
}

// accountedFor reports whether the agent of an app is back, or has left in order.
func accountedFor(members []membership.Member, app string) bool {
	state, known := stateOf(members, membership.AppMember(app))
	return known && state != membership.StateFailed
}

// newFailures returns a mark for each app whose agent has failed between two looks at the members. lists are the pools at
// the first look: an app that they refused is missed by nobody.
func newFailures(was, is []membership.Member, lists *ipc.Pools) (marks []Override) {
	var listed map[overrideKey]bool
	for _, m := range is {
		if m.State != membership.StateFailed || m.Meta.Role != membership.RoleAgent || m.Meta.Unattended || lists == nil {
			continue
		}
		if state, known := stateOf(was, m.Name); !known || !state.Present() {
			continue
		}
		if listed == nil {
			listed = keysOf(lists)
		}
		for i, app := range m.Meta.Apps {
			if id := m.AppID(i); listed[overrideKey{app.Pool, id}] || !app.Addr.IsValid() && listed[overrideKey{app.Pool, WholePool}] {
				marks = append(marks, Override{Pool: app.Pool, Backend: failedPrefix + id, Failed: &failure{Addr: app.Addr}})
			}
		}
	}
	return marks
}

// keysOf returns the keys of all pools and backends in the lists.
func keysOf(lists *ipc.Pools) map[overrideKey]bool {
	keys := make(map[overrideKey]bool)
	for _, p := range lists.Pools {
		keys[overrideKey{p.Name, WholePool}] = true
		for _, b := range p.Backends {
			keys[overrideKey{p.Name, b.ID}] = true
		}
	}
	return keys
}

// markFailures adds new marks, and removes those of apps that are accounted for. It reports whether anything changed.
func (hs table) markFailures(marks []Override, members []membership.Member, node string, now time.Time) (changed bool) {
	write := func(h Override) {
		h.Node = node
		changed = hs.set(h, now) == nil || changed
	}
	room := maxFailed
	for _, h := range hs {
		switch {
		case h.Failed == nil:
		case accountedFor(members, h.app()) && now.Sub(h.At).Abs() > gossipLag:
			write(Override{Pool: h.Pool, Backend: h.Backend})
		default:
			room--
		}
	}
	for _, h := range marks[:max(0, min(len(marks), room))] {
		write(h)
	}
	return changed
}

// failedApps returns the apps that have failed. It leaves out those that an operator has taken out of service, and
// those that still serve while only gossip misses their agent.
func (hs table) failedApps(members []membership.Member, lists *ipc.Pools) (all []status.FailedApp) {
	var listed map[overrideKey]bool
	for _, h := range hs {
		if h.Failed == nil || accountedFor(members, h.app()) || hs.of(h.Pool, h.app()).service().State != "" {
			continue
		}
		if listed == nil && lists != nil {
			listed = keysOf(lists)
		}
		if !listed[overrideKey{h.Pool, h.app()}] {
			all = append(all, status.FailedApp{Pool: h.Pool, App: h.app(), Addr: h.Failed.Addr, Since: h.At})
		}
	}
	slices.SortFunc(all, func(a, b status.FailedApp) int {
		return cmp.Or(strings.Compare(a.Pool, b.Pool), strings.Compare(a.App, b.App))
	})
	return all[:min(len(all), maxFailed)]
}

// formerApps returns the apps that are away, and whose marks have ended without an operator.
func (hs table) formerApps(members []membership.Member) (all []status.FailedApp) {
	for _, h := range hs {
		if strings.HasPrefix(h.Backend, failedPrefix) && h.Failed == nil && h.Who == "" && !accountedFor(members, h.app()) {
			all = append(all, status.FailedApp{Pool: h.Pool, App: h.app()})
		}
	}
	return all
}

// findFailed returns the failed apps that an operator means: those with an ID or address, those of a host or, with POOL/*,
// those of a pool. The pool's name and a slash may come before a name.
func findFailed(all []status.FailedApp, name string) ([]status.FailedApp, error) {
	for _, byHost := range []bool{false, true} {
		found := slices.DeleteFunc(slices.Clone(all), func(a status.FailedApp) bool {
			short, inPool := strings.CutPrefix(name, a.Pool+"/")
			if byHost {
				return membership.AppMember(a.App) != short && !strings.HasPrefix(a.App, short+"-")
			}
			return short != a.App && short != a.Addr.String() && !(inPool && short == WholePool)
		})
		if len(found) > 0 {
			return found, nil
		}
	}
	return nil, fmt.Errorf("no app called %q has failed", name)
}
