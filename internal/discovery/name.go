package discovery

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"
	"time"
)

// Name is what is known about one name. It is pure.
type Name struct {
	Targets []Target  // nil: there were none yet
	Err     error     // of the last lookup; nil: it succeeded
	Since   time.Time // when Err was first set
}

// update records the result of a lookup, and reports whether the targets changed.
func (n *Name) update(now time.Time, a Answer, err error) (changed bool) {
	if err == nil && len(a.Targets) == 0 {
		err = ErrNone
	}
	if err != nil {
		if n.Err == nil || errors.Is(err, ErrNone) != errors.Is(n.Err, ErrNone) {
			n.Since = now
		}
		n.Err = err
		if changed = errors.Is(err, ErrNone) && now.Sub(n.Since) >= Forget && len(n.Targets) > 0; changed {
			n.Targets = []Target{}
		}
		return changed
	}
	targets := slices.Clone(a.Targets)
	for _, t := range n.Targets {
		if a.No4 && t.Addr.Is4() || a.No6 && t.Addr.Is6() || a.NoBackups && t.Backup {
			targets = append(targets, t)
		}
	}
	targets = tidy(targets)
	changed = !slices.Equal(targets, n.Targets)
	n.Targets, n.Err = targets, nil
	return changed
}

// tidy returns the targets in order, each once, and no more than MaxAddrs.
func tidy(targets []Target) []Target {
	slices.SortStableFunc(targets, compareTargets)
	targets = slices.CompactFunc(targets, func(a, b Target) bool { return a.Addr == b.Addr && a.Port == b.Port })
	return targets[:min(len(targets), MaxAddrs)]
}

func compareTargets(a, b Target) int {
	if c := a.Addr.Compare(b.Addr); c != 0 {
		return c
	}
	return int(a.Port) - int(b.Port)
}

// Pick chooses at most most of a name's targets (0: all). Backups come last. It prefers addresses in use, so that
// the order of an answer does not matter.
func Pick(targets []Target, most int, inUse []netip.Addr) []Target {
	if most == 0 || len(targets) <= most {
		return targets
	}
	sorted := slices.Clone(targets)
	slices.SortStableFunc(sorted, func(a, b Target) int {
		return cmp.Or(b2i(a.Backup)-b2i(b.Backup), b2i(slices.Contains(inUse, b.Addr))-b2i(slices.Contains(inUse, a.Addr)))
	})
	return sorted[:most]
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}
