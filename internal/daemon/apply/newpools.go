package apply

import (
	"maps"
	"slices"

	"github.com/tandem-lb/tandem/internal/config"
)

// A pool must exist before an app can be invited to it, so a new pool for agents may be empty. That is not so if it
// takes the place of another pool, as after a renaming, or if the sign-in of other requests depends on it.

// poolUse says what a configuration does with a pool.
type poolUse struct {
	static bool // it lists backends
	routed bool // requests are sent to it
	signIn bool // a filter asks it

	required bool // requests fail without its backends, or labels may ask it
}

func poolUses(cfg *config.Config) map[string]poolUse {
	routed, signIn, required := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, f := range cfg.Frontends {
		routed[f.Pool] = true
		routed[f.PlainPool] = true
		for _, byName := range f.SNI {
			routed[byName[1]] = true
		}
		for _, r := range f.Rules {
			routed[r.Pool] = true
			for _, pool := range sharing(r.Split) {
				routed[pool] = true
			}
		}
		for _, filter := range f.Filters {
			if a := filter.ForwardAuth; a != nil {
				signIn[a.Pool] = true
			}
			for _, r := range filter.RequireBackends {
				required[r.Pool] = true
			}
		}
	}
	for _, pool := range cfg.Labels.ForwardAuth {
		required[pool] = true
	}
	uses := make(map[string]poolUse, len(cfg.Pools))
	for _, p := range cfg.Pools {
		uses[p.Name] = poolUse{
			static: len(p.Members.Backends) > 0, routed: routed[p.Name], signIn: signIn[p.Name], required: required[p.Name],
		}
	}
	return uses
}

// poolsForNewApps returns the pools of next that may be empty.
func poolsForNewApps(was, next map[string]poolUse) (pools []string) {
	for name, use := range was {
		if use.routed && !next[name].routed {
			return nil
		}
	}
	for name, use := range next {
		if _, old := was[name]; !old && !use.static && !use.signIn {
			pools = append(pools, name)
		}
	}
	slices.Sort(pools)
	return pools
}

func (u poolUse) matters() bool { return u.routed || u.signIn || u.required }

// addedAndIdlePools returns the new pools of next, and the pools that go out of use.
func addedAndIdlePools(was, next map[string]poolUse) (added, idle []string) {
	for _, name := range slices.Sorted(maps.Keys(next)) {
		old, existed := was[name]
		if !existed {
			added = append(added, name)
		}
		if old.matters() && !next[name].matters() {
			idle = append(idle, name)
		}
	}
	return added, idle
}
