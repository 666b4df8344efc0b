package control

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// Overrides are what operators have set for a backend, such as its state and weight. Every balancer has all of
// them, so that a failover undoes nothing. The latest setting for a backend counts, whichever balancer got it. It stays
// until an operator undoes it, even while the backend is away. Only with very many settings are those of backends that
// are away forgotten.

// The states that an operator can give a backend.
const (
	stateReady = "ready" // no manual state
	stateDrain = "drain" // running requests may end, and new ones go elsewhere
	stateMaint = "maint" // as drain, and without health checks
)

// wholePool stands in the place of a backend for all of a pool, including those that join later. Only stateMaint applies.
const wholePool = "*"

// maxOverrides limits the entries, including undone ones. It is more than the addresses that fit into a configuration file
// and the apps that may join (maxBackends) together. Only tests change it.
var maxOverrides = 1 << 17

const (
	// legacyMaxOverrides is how many entries released versions accept in a message or a file.
	legacyMaxOverrides = 128
	undoneRetention    = 30 * 24 * time.Hour // for an undone setting: a balancer that was away this long may bring it back
	maxNameLen         = 128                 // bytes of each text

	maxOverrideConns = 1_000_000 // as for the key maxconn
)

// override is what operators have last set for one backend.
type override struct {
	Pool    string         `json:"pool"`
	Backend string         `json:"backend"`
	State   string         `json:"state,omitempty"`   // drain or maint; "": no manual state
	Weight  int            `json:"weight,omitempty"`  // 0: the configured weight
	MaxConn int            `json:"maxconn,omitempty"` // 0: the configured limit
	Addr    netip.AddrPort `json:"addr,omitzero"`     // zero: the configured address
	Closed  uint64         `json:"closed,omitempty"`  // how often its connections were closed by a command
	Who     string         `json:"who,omitempty"`
	Node    string         `json:"node"` // the balancer that got the command
	At      time.Time      `json:"at"`
	Until   time.Time      `json:"until,omitzero"`   // when State ends by itself
	Failed  *failure       `json:"failed,omitempty"` // only in the mark of an app that has failed; see failed.go
	Proof   []byte         `json:"proof,omitempty"`  // a balancer's signature of Addr, only in messages of released versions
}

// signed returns the text of Proof.
func (h override) signed() []byte {
	return fmt.Appendf(nil, "tandem backend %q in %q is at %v", h.Backend, h.Pool, h.Addr)
}

// signAddrs signs the addresses in a list for a released version, which ignores them otherwise.
func signAddrs(list []override, key ed25519.PrivateKey) {
	for i, h := range list {
		if len(key) == ed25519.PrivateKeySize && h.Addr.IsValid() {
			list[i].Proof = ed25519.Sign(key, h.signed())
		}
	}
}

// verifyAddrs drops the addresses that no balancer has proven, and all proofs. Without keys nothing has to be proven.
func verifyAddrs(list []override, keys [][]byte) (out []override, dropped int) {
	for _, h := range list {
		if h.Addr.IsValid() && len(keys) > 0 && !protocol.Proves(keys, h.signed(), h.Proof) {
			h.Addr = netip.AddrPort{}
			dropped++
		}
		h.Proof = nil
		out = append(out, h)
	}
	return out, dropped
}

type overrideKey struct{ pool, backend string }

func (h override) key() overrideKey { return overrideKey{h.Pool, h.Backend} }

func (h override) undone() bool {
	return h.State == "" && h.Weight == 0 && h.MaxConn == 0 && !h.Addr.IsValid() && h.Failed == nil
}

func (h override) valid() bool {
	for _, s := range []string{h.Pool, h.Backend, h.Node} {
		if s == "" || len(s) > maxNameLen {
			return false
		}
	}
	return len(h.Who) <= maxNameLen && (h.State == "" || h.State == stateDrain || h.State == stateMaint) && h.Weight >= 0 && h.Weight <= 256 && h.MaxConn >= 0 && h.MaxConn <= maxOverrideConns
}

// newer says which of two settings for one backend counts. The result is the same on every balancer.
func (h override) newer(o override) bool { return h.compareAge(o) > 0 }

func (h override) compareAge(o override) int {
	return cmp.Or(h.At.Compare(o.At), strings.Compare(h.Node, o.Node))
}

type overrides map[overrideKey]override

// of returns what applies to a backend: its own setting, and the maintenance of its pool.
func (hs overrides) of(pool, backend string) override {
	h := hs[overrideKey{pool, backend}]
	if all := hs[overrideKey{pool, wholePool}]; all.State == stateMaint {
		h.State, h.Who, h.Node, h.At = stateMaint, all.Who, all.Node, all.At
	}
	return h
}

// set stores the latest setting for a backend. Its time is after that of any other setting, whatever the balancers'
// clocks say.
func (hs overrides) set(h override, now time.Time) error {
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
func (h override) obsolete(now time.Time) bool { return h.undone() && now.Sub(h.At) > undoneRetention }

// evictor makes room in a full list.
type evictor struct {
	from   overrides
	undone []override // the oldest first; nil: not collected yet
}

// makeRoom makes room for one more setting, if need be in place of the oldest undone one. An undone setting must be newer
// than that one. Otherwise two balancers with different full lists would displace each other's settings for ever.
func (e *evictor) makeRoom(next override) bool {
	if len(e.from) < maxOverrides {
		return true
	}
	if e.undone == nil {
		e.undone = []override{}
		for _, h := range e.from {
			if h.undone() {
				e.undone = append(e.undone, h)
			}
		}
		slices.SortFunc(e.undone, override.compareAge)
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
func byImportance(a, b override) int {
	rank := func(h override) int {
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
func (hs overrides) merge(others []override, now time.Time) (changes bool) {
	added := overrides{}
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
func (hs overrides) digest() (sum uint64) {
	var b []byte
	for _, h := range hs {
		b = fmt.Appendf(b[:0], "%q %q %q %d", h.Pool, h.Backend, h.Node, h.At.UnixNano())
		one := sha256.Sum256(b)
		sum += binary.BigEndian.Uint64(one[:])
	}
	return sum
}

// aheadOf says whether hs has a setting that a list lacks, or has only in an older form.
func (hs overrides) aheadOf(list []override) bool {
	theirs := make(overrides, len(list))
	for _, h := range list {
		theirs[h.key()] = h
	}
	for key, h := range hs {
		if o, known := theirs[key]; !known || h.newer(o) {
			return true
		}
	}
	return false
}

// expire ends the states whose time is over, and forgets what was undone long ago. Every balancer does that with its
// own copy, so no message is needed.
func (hs overrides) expire(now time.Time) {
	maps.DeleteFunc(hs, func(_ overrideKey, h override) bool { return h.obsolete(now) })
	for key, h := range hs {
		if !h.Until.IsZero() && now.After(h.Until) {
			h.State, h.Until = "", time.Time{}
			hs[key] = h
		}
	}
}

// retire ends the oldest settings of backends that are in no list, if more than three quarters of maxOverrides are in force.
// Hosts with ever new names would fill the list otherwise, and nobody can undo a setting for a backend that never comes
// back. As with expire, every balancer does that with its own copy.
func (hs overrides) retire(lists *ipc.Pools) {
	over := -maxOverrides * 3 / 4
	if len(hs)+over <= 0 {
		return
	}
	var away []override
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
	away = slices.DeleteFunc(away, func(h override) bool { return there[h.key()] })
	slices.SortFunc(away, override.compareAge)
	for _, h := range away[:min(len(away), over)] {
		hs[h.key()] = override{Pool: h.Pool, Backend: h.Backend, Closed: h.Closed, Who: h.Who, Node: h.Node, At: h.At}
	}
}

// list returns all settings in a fixed order.
func (hs overrides) list() []override {
	return slices.SortedFunc(maps.Values(hs), func(a, b override) int {
		return cmp.Or(strings.Compare(a.Pool, b.Pool), strings.Compare(a.Backend, b.Backend))
	})
}

// apply returns the lists with the operators' settings. Backends that drain are marked, those in maintenance are listed
// apart, and weights are changed.
func (hs overrides) apply(lists *ipc.Pools) *ipc.Pools {
	if len(hs) == 0 {
		return lists
	}
	out := &ipc.Pools{Reload: lists.Reload}
	for _, pool := range lists.Pools {
		backends := make([]ipc.Backend, 0, len(pool.Backends))
		for _, b := range pool.Backends {
			h := hs.of(pool.Name, b.ID)
			if h.Addr.IsValid() {
				b.Addr = h.Addr
			}
			if h.State == stateMaint {
				pool.Maint = append(pool.Maint, b)
				continue
			}
			b.Drain = b.Drain || h.State == stateDrain
			b.Weight, b.MaxConn, b.Closed = cmp.Or(h.Weight, b.Weight), cmp.Or(h.MaxConn, b.MaxConn), h.Closed
			backends = append(backends, b)
		}
		pool.Backends = backends
		out.Pools = append(out.Pools, pool)
	}
	return out
}

// backendName is what an operator has typed for a backend, without the pool.
type backendName struct {
	text string
	addr netip.AddrPort // zero: text is no address
}

func parseBackendName(text string) backendName {
	addr, _ := netip.ParseAddrPort(text)
	return backendName{text, addr}
}

func (n backendName) matches(b ipc.Backend) bool {
	switch {
	case n.text == b.ID, b.Name != "" && n.text == b.Name:
		return true
	case b.Socket != "":
		return strings.TrimPrefix(n.text, "unix:") == b.Socket
	}
	return n.text == strings.TrimPrefix(b.ID, staticPrefix) || n.addr.IsValid() && n.addr == b.Addr
}

// find returns the backend for a name typed by an operator: its ID, with or without the mark of static ones, or its
// address. The pool's name and a slash may come before it. POOL/* gives the ID wholePool.
func find(lists *ipc.Pools, name string) (pool string, b ipc.Backend, err error) {
	var found []string
	whole := parseBackendName(name)
	for _, p := range lists.Pools {
		if name == p.Name+"/"+wholePool {
			return p.Name, ipc.Backend{ID: wholePool}, nil
		}
		own := []backendName{whole}
		if rest, ok := strings.CutPrefix(name, p.Name+"/"); ok {
			own = append(own, parseBackendName(rest))
		}
		for _, one := range p.Backends {
			if slices.ContainsFunc(own, func(n backendName) bool { return n.matches(one) }) {
				pool, b = p.Name, one
				found = append(found, p.Name+"/"+strings.TrimPrefix(one.ID, staticPrefix))
			}
		}
	}
	switch len(found) {
	case 0:
		return "", b, fmt.Errorf("there is no backend %q", name)
	case 1:
		return pool, b, nil
	}
	return "", b, fmt.Errorf("%q is %s", name, strings.Join(found, " and "))
}

// overridesHeader begins the stored and transmitted form: a line with a checksum, and then JSON.
const overridesHeader = "tandem backends 1 "

// storedOverride is an element of the JSON list. Released versions refuse a list with more than legacyMaxOverrides elements.
// So further entries are within the first element, where they ignore them, and a rollback keeps the most important ones.
type storedOverride struct {
	override
	More []override `json:"more,omitempty"`
}

func encodeOverrides(list []override) []byte {
	var more []override
	if len(list) > legacyMaxOverrides {
		list = slices.SortedStableFunc(slices.Values(list), byImportance)
		list, more = list[:legacyMaxOverrides], list[legacyMaxOverrides:]
	}
	var stored []storedOverride
	for _, h := range list {
		stored, more = append(stored, storedOverride{h, more}), nil
	}
	body, err := json.Marshal(stored)
	if err != nil { // cannot happen: there are only texts, numbers and times
		panic(err)
	}
	return append(fmt.Appendf(nil, "%s%08x\n", overridesHeader, crc32.ChecksumIEEE(body)), body...)
}

var errOverrides = errors.New("no list of backends set by hand")

// decodeOverrides reads the result of encodeOverrides. An empty b means that nothing was stored yet.
func decodeOverrides(b []byte) ([]override, error) {
	b = bytes.TrimRight(b, "\x00")
	if len(b) == 0 {
		return nil, nil
	}
	head, body, _ := bytes.Cut(b, []byte("\n"))
	var stored []storedOverride
	if string(head) != fmt.Sprintf("%s%08x", overridesHeader, crc32.ChecksumIEEE(body)) || json.Unmarshal(body, &stored) != nil {
		return nil, errOverrides
	}
	var list []override
	for _, h := range stored {
		list = append(append(list, h.override), h.More...)
	}
	if len(list) > maxOverrides {
		return nil, errOverrides
	}
	return list, nil
}
