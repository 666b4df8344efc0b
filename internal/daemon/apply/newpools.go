package apply

import (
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
}

func poolUses(cfg *config.Config) map[string]poolUse {
	routed, signIn := map[string]bool{}, map[string]bool{}
	for _, f := range cfg.Frontends {
		routed[f.Pool] = true
		routed[f.PlainPool] = true
		for _, byName := range f.SNI {
			routed[byName[1]] = true
		}
		for _, r := range f.Rules {
			routed[r.Pool] = true
			for _, share := range r.Split {
				routed[share.Pool] = true
			}
		}
		for _, filter := range f.Filters {
			if a := filter.ForwardAuth; a != nil {
				signIn[a.Pool] = true
			}
		}
	}
	uses := make(map[string]poolUse, len(cfg.Pools))
	for _, p := range cfg.Pools {
		uses[p.Name] = poolUse{static: len(p.Members.Backends) > 0, routed: routed[p.Name], signIn: signIn[p.Name]}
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
