package overrides

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// The states that an operator can give a backend.
const (
	stateReady = "ready" // no manual state
	stateDrain = "drain" // running requests may end, and new ones go elsewhere
	stateMaint = "maint" // as drain, and without health checks
)

// WholePool stands in the place of a backend for all of a pool, including those that join later. Only stateMaint applies.
const WholePool = "*"

// Max limits the entries, including undone ones. It is more than the addresses that fit into a configuration file and the
// apps that may join together.
const Max = 1 << 17

// maxOverrides is Max. Only tests change it.
var maxOverrides = Max

const (
	undoneRetention = 30 * 24 * time.Hour // for an undone setting: a balancer that was away this long may bring it back
	maxNameLen      = 128                 // bytes of each text

	maxOverrideConns = 1_000_000 // as for the key maxconn
)

// Override is what operators have last set for one backend.
type Override struct {
	Pool    string         `json:"pool"`
	Backend string         `json:"backend"`
	State   string         `json:"state,omitempty"`   // drain, maint or ""; read it with Who, as stored.go does
	Weight  int            `json:"weight,omitempty"`  // 0: the configured weight
	MaxConn int            `json:"maxconn,omitempty"` // 0: the configured limit
	Addr    netip.AddrPort `json:"addr,omitzero"`     // zero: the configured address
	Closed  uint64         `json:"closed,omitempty"`  // how often its connections were closed by a command
	Who     string         `json:"who,omitempty"`
	Node    string         `json:"node"` // the balancer that got the command
	At      time.Time      `json:"at"`
	Until   time.Time      `json:"until,omitzero"`   // when State ends by itself
	Failed  *failure       `json:"failed,omitempty"` // only in the mark of an app that has failed; see failed.go
	Place   *place         `json:"place,omitempty"`  // finds the backend under another name; see renamed.go
}

type overrideKey struct{ pool, backend string }

func (h Override) key() overrideKey { return overrideKey{h.Pool, h.Backend} }

func (h Override) undone() bool {
	return h.State == "" && h.Weight == 0 && h.MaxConn == 0 && !h.Addr.IsValid() && h.Failed == nil
}

func (h Override) valid() bool {
	for _, s := range []string{h.Pool, h.Backend, h.Node} {
		if s == "" || len(s) > maxNameLen {
			return false
		}
	}
	return len(h.Who) <= maxNameLen && (h.State == "" || h.State == stateDrain || h.State == stateMaint) && h.Weight >= 0 && h.Weight <= 256 && h.MaxConn >= 0 && h.MaxConn <= maxOverrideConns
}

// newer says which of two settings for one backend counts. The result is the same on every balancer.
func (h Override) newer(o Override) bool { return h.compareAge(o) > 0 }

func (h Override) compareAge(o Override) int {
	return cmp.Or(h.At.Compare(o.At), strings.Compare(h.Node, o.Node))
}

// table has the latest override of each backend.
type table map[overrideKey]Override

// of returns what applies to a backend: its own setting, and the maintenance of its pool.
func (hs table) of(pool, backend string) Override {
	h := hs[overrideKey{pool, backend}]
	if all := hs[overrideKey{pool, WholePool}]; all.State == stateMaint {
		h.setService(service{State: stateMaint, ZeroWeight: h.service().ZeroWeight, Who: all.Who})
		h.Node, h.At = all.Node, all.At
	}
	return h
}

// set stores the latest setting for a backend. Its time is after that of any other setting, whatever the balancers'
// clocks say.
func (hs table) set(h Override, now time.Time) error {
	old, known := hs[h.key()]
	if h.At = now; known && !h.At.After(old.At) {
		h.At = old.At.Add(time.Millisecond)
	}
	if !h.valid() {
		return fmt.Errorf("a name is longer than %d bytes", maxNameLen)
	}
	if room := (evictor{from: hs}); !known && !room.makeRoom(h) {
		return fmt.Errorf("%d backends are set by hand, which is the limit; set some of them ready first", maxOverrides)
	}
	hs[h.key()] = h
	return nil
}

// obsolete says whether a setting was undone so long ago that it can be forgotten.
func (h Override) obsolete(now time.Time) bool { return h.undone() && now.Sub(h.At) > undoneRetention }

// evictor makes room in a full list.
type evictor struct {
	from   table
	undone []Override // the oldest first; nil: not collected yet
}

// makeRoom makes room for one more setting, if need be in place of the oldest undone one. An undone setting must be newer
// than that one. Otherwise two balancers with different full lists would displace each other's settings for ever.
func (e *evictor) makeRoom(next Override) bool {
	if len(e.from) < maxOverrides {
		return true
	}
	if e.undone == nil {
		e.undone = []Override{}
		for _, h := range e.from {
			if h.undone() {
				e.undone = append(e.undone, h)
			}
		}
		slices.SortFunc(e.undone, Override.compareAge)
	}
	if len(e.undone) == 0 || next.undone() && e.undone[0].newer(next) {
		return false
	}
	delete(e.from, e.undone[0].key())
	e.undone = e.undone[1:]
	return true
}

// byImportance sorts settings in force before the marks of failed apps, and those before undone settings. Within each kind
// the newest comes first.
func byImportance(a, b Override) int {
	rank := func(h Override) int {
		switch {
		case h.undone():
			return 2
		case h.Failed != nil:
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), b.compareAge(a))
}

// maxAhead is how far in the future the time of a setting may be. A host without a battery for its clock starts in
// 1970, and must still accept its stored settings. But a date near the end of time would leave no room for a later
// setting.
const maxAhead = 200 * 365 * 24 * time.Hour

// merge adds the settings of another balancer or an earlier run, and reports whether any of them is new. It ignores
// malformed ones.
func (hs table) merge(others []Override, now time.Time) (changes bool) {
	added := table{}
	for _, h := range others {
		into := hs
		if _, known := hs[h.key()]; !known {
			into = added
		}
		if old, known := into[h.key()]; h.valid() && !h.At.After(now.Add(maxAhead)) && (!known || h.newer(old)) {
			into[h.key()] = h
			_, updated := hs[h.key()]
			changes = changes || updated
		}
	}
	room := evictor{from: hs}
	for _, h := range slices.SortedFunc(maps.Values(added), byImportance) {
		if !h.obsolete(now) && room.makeRoom(h) {
			hs[h.key()], changes = h, true
		}
	}
	return changes
}

// digest is the same on two balancers if they know the same latest commands. What each balancer ends by itself does not
// count.
func (hs table) digest() (sum uint64) {
	var b []byte
	for _, h := range hs {
		b = fmt.Appendf(b[:0], "%q %q %q %d", h.Pool, h.Backend, h.Node, h.At.UnixNano())
		one := sha256.Sum256(b)
		sum += binary.BigEndian.Uint64(one[:])
	}
	return sum
}

// expire ends the states whose time is over, and forgets what was undone long ago. Every balancer does that with its
// own copy, so no message is needed.
func (hs table) expire(now time.Time) {
	maps.DeleteFunc(hs, func(_ overrideKey, h Override) bool { return h.obsolete(now) })
	for key, h := range hs {
		if !h.Until.IsZero() && now.After(h.Until) {
			s := h.service()
			s.State, h.Until = "", time.Time{}
			h.setService(s)
			hs[key] = h
		}
	}
}

// retire ends the oldest settings of backends that are in no list, if more than three quarters of maxOverrides are in force.
// Hosts with ever new names would fill the list otherwise, and nobody can undo a setting for a backend that never comes
// back. As with expire, every balancer does that with its own copy.
func (hs table) retire(lists *ipc.Pools) {
	over := -maxOverrides * 3 / 4
	if len(hs)+over <= 0 {
		return
	}
	var away []Override
	for _, h := range hs {
		if !h.undone() {
			over++
			away = append(away, h)
		}
	}
	if over <= 0 {
		return
	}
	there := keysOf(lists)
	away = slices.DeleteFunc(away, func(h Override) bool { return there[h.key()] })
	slices.SortFunc(away, Override.compareAge)
	for _, h := range away[:min(len(away), over)] {
		hs[h.key()] = Override{Pool: h.Pool, Backend: h.Backend, Closed: h.Closed, Who: h.Who, Node: h.Node, At: h.At}
	}
}

// list returns all settings in a fixed order.
func (hs table) list() []Override {
	return slices.SortedFunc(maps.Values(hs), func(a, b Override) int {
		return cmp.Or(strings.Compare(a.Pool, b.Pool), strings.Compare(a.Backend, b.Backend))
	})
}

// applyTo returns b with these settings. Maintenance is not among them, since b has no field for it.
func (h Override) applyTo(b ipc.Backend) ipc.Backend {
	if h.Addr.IsValid() {
		b.Addr = h.Addr
	}
	s := h.service()
	b.Weight, b.MaxConn, b.Closed = cmp.Or(h.Weight, b.Weight), cmp.Or(h.MaxConn, b.MaxConn), h.Closed
	b.KeepShare = s.ZeroWeight && !b.StickyOnly                  // the file's weight=0 has never had a share
	b.StickyOnly = s.ZeroWeight || b.StickyOnly && h.Weight == 0 // it stands for the weight 0
	b.KeepSticky = s.State == api.StickyDrain && !b.Drain        // an agent that drains its app is about to stop it
	b.Drain = b.Drain || s.State == stateDrain || s.State == api.StickyDrain
	return b
}

// apply returns the lists with the operators' settings. Backends that drain are marked, those in maintenance are listed
// apart, and weights are changed.
func (hs table) apply(lists *ipc.Pools) *ipc.Pools {
	if len(hs) == 0 {
		return lists
	}
	out := &ipc.Pools{Reload: lists.Reload}
	for _, pool := range lists.Pools {
		backends := make([]ipc.Backend, 0, len(pool.Backends))
		for _, b := range pool.Backends {
			if h := hs.of(pool.Name, b.ID); h.State == stateMaint {
				pool.Maint = append(pool.Maint, h.applyTo(b))
			} else {
				backends = append(backends, h.applyTo(b))
			}
		}
		pool.Backends, pool.InMaintenance = backends, hs[overrideKey{pool.Name, WholePool}].State == stateMaint
		out.Pools = append(out.Pools, pool)
	}
	return out
}
