package lbcore

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sort"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// policy picks one of the available backends; there is always at least one. Each loop has its own policy, so
// Pick needs no lock. It must not block, and may allocate only at its first look at a backend. key is a hash of what
// the request should stick to; some policies ignore it.
type policy interface {
	Pick(avail []*Backend, key uint64) *Backend
}

// roundRobin is smooth weighted round robin (nginx's algorithm). In each cycle, every backend is picked as often as its
// weight says, spread as evenly as possible. The state is kept with the backends, one word per loop, so it survives
// changes of the set. With more than 32 backends, roundRobin uses stride scheduling instead, so that a pick need not
// look at every backend.
type roundRobin struct {
	slot      int
	scheduler *strideScheduler
}

func (r roundRobin) Pick(avail []*Backend, _ uint64) *Backend {
	if len(avail) > maxScanned && r.scheduler != nil {
		return r.scheduler.next(avail)
	}
	return nextInTurn(avail, r.slot)
}

// nextInTurn makes one pick of smooth weighted round robin, with the credits that the backends have for one loop.
func nextInTurn(avail []*Backend, slot int) *Backend {
	var best *Backend
	var most *backendSlot // that of best
	total := 0
	for _, b := range avail {
		w := int(b.weight.Load())
		total += w
		own := b.slots[slot].Load() // a call of at for each backend would double the time of a pick
		if own == nil {
			own = b.slots.at(slot)
		}
		if own.credit += w; best == nil || own.credit > most.credit {
			best, most = b, own
		}
	}
	most.credit -= total
	return best
}

// leastConn picks the backend with the fewest requests in flight, relative to its weight. The count covers all loops,
// and includes tunnels. Backends that are equal take turns as in roundRobin. Reading every loop's count for every
// backend is costly, so the policy suits long requests.
//
// With more than 32 backends, leastConn compares only the next eight in round-robin order. Unless all backends are
// busy, one of those eight is nearly idle.
type leastConn struct {
	slot      int
	scheduler *strideScheduler
}

// leastConnSample is how many backends leastConn compares if there are many.
const leastConnSample = 8

func (l leastConn) Pick(avail []*Backend, _ uint64) *Backend {
	if len(avail) == 1 {
		return avail[0]
	}
	if len(avail) > maxScanned && l.scheduler != nil {
		return l.leastOfSample(avail)
	}
	var room [maxScanned]*Backend
	// Read each backend's count only once, since other loops keep changing it.
	lowest := append(room[:0], avail[0])
	n, w := avail[0].inFlight(), int64(avail[0].weight.Load())
	for _, b := range avail[1:] {
		switch m, v := b.inFlight(), int64(b.weight.Load()); {
		case m*w < n*v:
			lowest, n, w = append(lowest[:0], b), m, v
		case m*w == n*v:
			lowest = append(lowest, b)
		}
	}
	return nextInTurn(lowest, l.slot)
}

func (l leastConn) leastOfSample(avail []*Backend) *Backend {
	var lowest *Backend
	var n, w int64
	for range leastConnSample {
		b := l.scheduler.next(avail)
		m, v := b.inFlight(), int64(b.weight.Load())
		if lowest == nil || m*w < n*v {
			lowest, n, w = b, m, v
		}
	}
	return lowest
}

// firstWithRoom picks the first backend that is below its maxconn, so that the last ones can be switched off when there is
// little to do.
type firstWithRoom struct{}

func (firstWithRoom) Pick(avail []*Backend, _ uint64) *Backend {
	for _, b := range avail {
		if b.hasRoom() {
			return b
		}
	}
	return avail[0]
}

// policyNames are the values that PoolConfig.Policy may have.
var policyNames = []string{"roundrobin", "leastconn", "random", "hash", "first"}

// newPolicy makes the policy that cfg names, for the loop with the given slot. cfg must have been validated.
func newPolicy(cfg *PoolConfig, slot int) policy {
	switch cfg.Policy {
	case "leastconn":
		return leastConn{slot, &strideScheduler{slot: slot}}
	case "random":
		source := new(struct {
			rand.PCG
			_ [48]byte // keeps another loop's generator out of this cache line
		})
		source.Seed(rand.Uint64(), rand.Uint64())
		return newRandom(rand.New(source))
	case "first":
		return firstWithRoom{}
	case "hash":
		return hashPolicy{factor: cfg.Hash.BalanceFactor, load: new(loadCount)}
	}
	return roundRobin{slot, &strideScheduler{slot: slot}}
}

// pickRequest describes the backend that a caller of pick wants.
type pickRequest struct {
	slot  int
	key   uint64     // for policies that need a key
	tried []*Backend // backends to leave out
	// preferred is the backend that the client sticks to, or nil. It is picked if it still takes requests. If it is at
	// its maxconn and the pool has a queue, the request waits for this backend.
	preferred *Backend
	// toBackup asks for a backup backend, although the pool has not switched to its backups yet: see decideRetry.
	toBackup bool
	// scratch is memory for a list of candidates, which is needed only if some backends are left out or full. It
	// grows as needed.
	scratch *[]*Backend
}

// pickResult is what pick found.
type pickResult struct {
	b        *Backend // nil: none
	reserved bool     // the request counts towards b's MaxConn, until Backend.unreserve is called
	full     bool     // the request should queue: the backends are at maxconn, or await their first check
}

func (p pickResult) none() bool { return p.b == nil && !p.full }

// unreserve gives back the place of a result that will not be used.
func (p pickResult) unreserve() {
	if p.reserved {
		p.b.unreserve()
	}
}

// pick returns a backend that was not tried and has room.
func (v *poolView) pick(w pickRequest) pickResult {
	if w.toBackup && len(v.spares) > 0 {
		if !v.trustsAnotherThan(nil) {
			return v.pickFirst(v.spares, w.tried)
		}
		w.tried = nil // a regular backend has come back while the request was queued, so allow them all again
	}
	if s := w.preferred; s != nil && v.sticky != nil && v.sticky.has(s) && !slices.Contains(w.tried, s) {
		if ok, held := s.reserve(); ok {
			return pickResult{b: s, reserved: held}
		}
		if *v.cfg.Queue > 0 {
			return pickResult{full: true}
		}
	}
	b := v.pickAny(w)
	if b == nil {
		return pickResult{full: v.unchecked && len(w.tried) == 0 && *v.cfg.Queue > 0}
	}
	if ok, held := b.reserve(); ok {
		return pickResult{b: b, reserved: held}
	}
	if v.hashWaitsFor(b) {
		return pickResult{full: true}
	}
	return v.pickWithRoom(w)
}

// hashWaitsFor reports whether a request that is hashed to b waits while b is full, instead of going to another backend.
// A limit that was only found moves no client.
func (v *poolView) hashWaitsFor(b *Backend) bool {
	hash := &v.cfg.Hash
	return hash.Strict || v.cfg.Policy == "hash" && hash.BalanceFactor == 0 && b.maxConn() == 0
}

// pickFirst returns the first backend of the list that was not tried and has room.
func (v *poolView) pickFirst(list, tried []*Backend) (got pickResult) {
	for _, b := range list {
		if slices.Contains(tried, b) {
			continue
		}
		if ok, held := b.reserveNow(); ok {
			return pickResult{b: b, reserved: held}
		}
		got.full = *v.cfg.Queue > 0
	}
	return got
}

// pickAny uses the policy alone, and leaves out only the backends that were tried.
func (v *poolView) pickAny(w pickRequest) *Backend {
	avail := v.avail
	if len(w.tried) > 0 {
		if b := v.pickAnother(w); b != nil {
			return b
		}
		avail = w.filter(v.avail, func(b *Backend) bool { return !slices.Contains(w.tried, b) })
	}
	if len(avail) == 0 {
		return nil
	}
	return v.policies[w.slot].Pick(avail, w.key)
}

// pickAnother looks for an untried backend in a large pool by asking the policy several times. That is cheaper than
// building a list without the tried backends. If pickAnother returns nil, the caller must build that list.
func (v *poolView) pickAnother(w pickRequest) *Backend {
	if len(v.avail) <= maxScanned {
		return nil
	}
	for range len(w.tried) + 1 {
		if b := v.policies[w.slot].Pick(v.avail, w.key); !slices.Contains(w.tried, b) {
			return b
		}
	}
	return nil
}

// pickWithRoom is pick for the case that the policy's first choice had no room.
func (v *poolView) pickWithRoom(w pickRequest) pickResult {
	for {
		candidates := w.filter(v.avail, func(b *Backend) bool { return b.hasRoom() && !slices.Contains(w.tried, b) })
		if len(candidates) == 0 {
			return pickResult{full: true}
		}
		b := v.policies[w.slot].Pick(candidates, w.key)
		if ok, held := b.reserve(); ok {
			return pickResult{b: b, reserved: held}
		} // if b is full, another loop has just taken its last place; try the remaining backends
	}
}

// filter returns the backends of list that are wanted. The result is valid until the next call.
func (w *pickRequest) filter(list []*Backend, wanted func(*Backend) bool) []*Backend {
	var out []*Backend
	if w.scratch != nil {
		out = (*w.scratch)[:0]
	}
	for _, b := range list {
		if wanted(b) {
			out = append(out, b)
		}
	}
	if w.scratch != nil {
		*w.scratch = out
	}
	return out
}

// maxScanned is the largest pool in which a policy looks at every backend for each request. In larger pools, policies
// use a strideScheduler or cached counts, so that a pick stays cheap.
const maxScanned = 32

// strideScheduler orders the turns of many backends (stride scheduling). The backend that is due first is picked; the
// lower its weight, the later its next turn. A pick costs a few comparisons, however many backends there are. A
// changed list takes effect at the next pick. One loop owns it.
type strideScheduler struct {
	slot int
	list []*Backend // the list that heap refers to; next detects a new list by its address, so this one is kept alive
	heap []turn     // a min-heap: heap[0] is due first
}

// turn says when a backend is due. Each pick of the backend adds turnLength / weight to at.
type turn struct {
	at uint64
	i  int32 // index in list
}

// turnLength is the distance between two turns of a backend with weight 1. It is divisible by MaxWeight, and small
// enough that turn.at overflows only after 2^40 turns.
const turnLength = 1 << 24

func (t turn) before(o turn) bool { return t.at < o.at || t.at == o.at && t.i < o.i }

// next returns the backend in avail that is due first, and schedules its next turn. avail must have several backends.
func (t *strideScheduler) next(avail []*Backend) *Backend {
	if len(t.list) != len(avail) || &t.list[0] != &avail[0] {
		t.reset(avail)
	}
	first := t.heap[0]
	b := t.list[first.i]
	first.at += stride(b)
	b.slots.at(t.slot).turn = first.at
	t.heap[0] = first
	t.down(0)
	return b
}

func stride(b *Backend) uint64 { return turnLength * weightScale / uint64(b.weight.Load()) }

// reset replaces the list by avail. A backend that was in the old list keeps its place in the order. A backend that is
// new or has come back is due now, and does not make up for the turns that it has missed.
func (t *strideScheduler) reset(avail []*Backend) {
	fresh, now := len(t.heap) == 0, uint64(0)
	if !fresh {
		now = t.heap[0].at
	}
	t.list, t.heap = avail, t.heap[:0]
	for i, b := range avail {
		at := now
		if !fresh { // a new scheduler must ignore the turns that an earlier scheduler stored in the backends
			at = min(max(b.slots.at(t.slot).turn, now), now+stride(b))
		}
		b.slots.at(t.slot).turn = at
		t.heap = append(t.heap, turn{at, int32(i)})
	}
	for i := len(t.heap)/2 - 1; i >= 0; i-- {
		t.down(i)
	}
}

// down lets the turn at i sink to its place.
func (t *strideScheduler) down(i int) {
	h := t.heap
	x := h[i]
	for {
		child := 2*i + 1
		if child >= len(h) {
			break
		}
		if child+1 < len(h) && h[child+1].before(h[child]) {
			child++
		}
		if !h[child].before(x) {
			break
		}
		h[i] = h[child]
		i = child
	}
	h[i] = x
}

// twoChoices draws two backends in proportion to their weights and takes the one with fewer
// requests in flight for its weight (Mitzenmacher, "The Power of Two Choices in Randomized
// Load Balancing", 2001). It costs the same with few backends and with many.
type twoChoices struct{ table *weightTable }

// weightTable holds the weights from which twoChoices draws. One loop owns it.
type weightTable struct {
	rng  *rand.Rand
	list []*Backend // the list that sums refers to; Pick detects a new list by its address, so this one is kept alive
	sums []uint32   // for each backend, the sum of all weights up to its own
}

// redraws bounds how often twoChoices repeats a random draw. It repeats one if both draws gave the same backend. It
// also rejects a backend in slow start with some probability, and draws again.
const redraws = 8

func newRandom(rng *rand.Rand) twoChoices { return twoChoices{&weightTable{rng: rng}} }

func (r twoChoices) Pick(avail []*Backend, _ uint64) *Backend {
	l := r.table
	if len(avail) == 1 {
		return avail[0]
	}
	if len(l.list) != len(avail) || &l.list[0] != &avail[0] {
		l.reset(avail)
	}
	i, j := l.draw(), l.draw()
	for k := 0; i == j; k++ {
		if j = l.draw(); k == redraws { // give up drawing: one backend weighs far more than all others
			j = (i + 1) % len(avail)
		}
	}
	a, b := avail[i], avail[j]
	m, n := a.inFlight()*int64(b.weight.Load()), b.inFlight()*int64(a.weight.Load())
	if n < m {
		return b
	}
	return a
}

func (l *weightTable) reset(avail []*Backend) {
	l.list, l.sums = avail, l.sums[:0]
	var sum uint32
	for _, b := range avail {
		sum += uint32(b.Weight())
		l.sums = append(l.sums, sum)
	}
}

// draw returns the index of a random backend.
func (l *weightTable) draw() (i int) {
	for range redraws {
		n := l.rng.Uint32N(l.sums[len(l.sums)-1])
		i = sort.Search(len(l.sums), func(i int) bool { return l.sums[i] > n })
		b := l.list[i]
		if w, full := b.weight.Load(), b.configuredWeight.Load(); w >= full || l.rng.Int32N(full) < w {
			break
		}
	}
	return i
}

// HashOn says what the policy "hash" uses as its key.
type HashOn string

// The values of HashOn. A TCP connection is always hashed by its source.
const (
	HashSource HashOn = "source" // the client's address, as a proxy in FrontendConfig.Trusted reports it (the default)
	HashPath   HashOn = "path"   // the path of the request's target, without the query
	HashHeader HashOn = "header" // the value of the header HashConfig.Header; the source if it is absent
)

// HashConfig is for the policy "hash".
type HashConfig struct {
	On     HashOn
	Header string // the field's name, for HashHeader
	// BalanceFactor bounds the load of each backend (consistent hashing with bounded loads). A backend's fair share is
	// its part, by weight, of all requests in flight. Once it has BalanceFactor percent of that share, further requests
	// go to the next choice for their key. The range is 101 to 65535; 0 means no bound.
	BalanceFactor int
	// RandomFallback applies to HashHeader: a request that lacks the header gets a random key, instead of being hashed
	// by its source.
	RandomFallback bool
	// Strict keeps a key with its backend for as long as that backend is up. If the backend refuses a request or has no
	// room, the request waits or fails instead of moving. That suits protocols such as FTP, whose connections to
	// several ports must reach the same host.
	Strict bool
}

func (c *PoolConfig) checkHash(bad func(string, ...any)) {
	h := &c.Hash
	if c.Policy != "hash" {
		if *h != (HashConfig{}) {
			bad("hash settings need the policy \"hash\", not %q", c.Policy)
		}
		return
	}
	if h.On == "" {
		h.On = HashSource
	}
	switch {
	case h.On != HashSource && h.On != HashPath && h.On != HashHeader:
		bad("hash on %q: want %q, %q or %q", h.On, HashSource, HashPath, HashHeader)
	case (h.On == HashHeader) != (h.Header != ""):
		bad("hash on %q with the header %q: a header name is needed with %q, and only with it", h.On, h.Header, HashHeader)
	}
	if err := checkFieldName(h.Header); h.Header != "" && err != nil {
		bad("%v", err)
	}
	if h.BalanceFactor != 0 && (h.BalanceFactor < 101 || h.BalanceFactor > 65535) {
		bad("balance factor of %d percent: want 101 to 65535, or 0 for no bound", h.BalanceFactor)
	}
	if h.Strict && h.BalanceFactor != 0 {
		bad("a strict hash cannot have a balance factor, which gives keys to other backends")
	}
}

// hashesClients reports whether the policy keeps each client with one backend, as a sticky cookie does.
func (c *PoolConfig) hashesClients() bool {
	return c.Policy == "hash" && (c.Hash.On != HashPath || c.Hash.Strict)
}

func checkFieldName(name string) error {
	for i := range len(name) {
		if c := name[i]; !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '_') {
			return fmt.Errorf("%q is not a valid header name", name)
		}
	}
	return nil
}

// hashKey returns the key by which the pool's policy picks a backend for a client, or 0 if the policy needs
// none. peer is the address of the connection. r is nil if there is no request (ModeTCP).
func (v *poolView) hashKey(r *http1.Request, fwd *forwardedHeaders, peer *[16]byte) uint64 {
	on := &v.cfg.Hash
	switch {
	case v.cfg.Policy != "hash":
		return 0
	case r == nil:
		return hashBytes(peer[:])
	case on.On == HashPath:
		return hashBytes(r.Path())
	case on.On == HashHeader:
		if value := r.Get(v.cfg.hashHeader); value != nil {
			return hashBytes(value)
		}
	}
	return v.fallbackKey(r, fwd, peer)
}

// fallbackKey returns the key of a request that is not hashed by its path or a header. That is the hash of the client's
// address, or a random key with RandomFallback.
func (v *poolView) fallbackKey(r *http1.Request, fwd *forwardedHeaders, peer *[16]byte) uint64 {
	if on := &v.cfg.Hash; on.On == HashHeader && on.RandomFallback {
		return rand.Uint64()
	}
	return SourceKey(fwd.source(netip.AddrFrom16(*peer).Unmap(), r))
}

// SourceKey returns the key that the policy "hash" uses for a client's address. Given this key, [Pool.Acquire] chooses
// the same host as a frontend would for that client's connections.
func SourceKey(client netip.Addr) uint64 {
	addr := client.As16()
	return hashBytes(addr[:])
}

// hashBytes is FNV-1a followed by the finalizer of MurmurHash3, which mixes all bits well. It has no secret seed, since
// all balancers must get the same result.
func hashBytes[T string | []byte](s T) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return mix(h)
}

func mix(h uint64) uint64 {
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

// hashPolicy picks the same backend for the same key as long as that backend is available, and spreads keys in proportion to
// the weights. Pools of the same hosts pick the same host, whatever their ports. With a balance factor, a backend that
// has reached its share of the requests in flight is skipped. Each key then goes to its second choice, which is always
// the same backend.
type hashPolicy struct {
	table  *maglev // the table of the poolView that has this policy; may be nil
	factor int     // HashConfig.BalanceFactor
	load   *loadCount
}

// withTable returns copies of policies that use the table t. Each of them must be a hashPolicy.
func withTable(policies []policy, t *maglev) []policy {
	with := make([]policy, len(policies))
	for i, p := range policies {
		h := p.(hashPolicy)
		h.table = t
		with[i] = h
	}
	return with
}

// loadCount sums the requests in flight on the backends of a table. With more than maxScanned backends, it reuses each
// sum for countEvery picks. One loop owns it.
type loadCount struct {
	of    *maglev
	total int64
	age   int
	_     [40]byte // keeps another loop's loadCount out of this cache line
}

// countEvery is how many picks reuse a loadCount's sum, in a pool of more than maxScanned backends.
const countEvery = 64

// probes bounds the table entries that are tried to find a backend for a key.
const probes = 32

// Pick implements policy. If the key's backend is not in avail, or has reached its share of the load, Pick tries
// further entries of the table. Their order depends on the key alone, so pools of the same hosts agree on the second
// choice, too.
func (h hashPolicy) Pick(avail []*Backend, key uint64) *Backend {
	t := h.table
	if len(avail) == 1 {
		return avail[0]
	}
	if t == nil {
		return rendezvous(avail, key)
	}
	// whole is false if the caller has left out backends that were tried or are full.
	whole := len(t.list) == len(avail) && &t.list[0] == &avail[0]
	bounded := whole && h.factor != 0
	var total int64
	if bounded {
		total = h.load.count(t) + 1 // the 1 is the request that is being placed
	}
	at := key
	for range probes {
		if b := t.lookup(at); b != nil && (whole || slices.Contains(avail, b)) && (!bounded || b.withinShare(h.factor, total, t.weight)) {
			return b
		}
		at = mix(at + 1)
	}
	// If the table gave no backend that is within its share, search the whole list for one.
	for i := 0; bounded && i < len(avail); i++ {
		if b := avail[(key+uint64(i))%uint64(len(avail))]; b.withinShare(h.factor, total, t.weight) {
			return b
		}
	}
	return rendezvous(avail, key)
}

// withinShare reports whether b may take one more request under HashConfig.BalanceFactor, which is given as factor.
// total is the number of requests in flight on all backends, including the new one, and weights is the sum of their
// weights. b's fair share is total * b.weight / weights. Its limit is factor percent of that share, rounded up to whole
// requests.
func (b *Backend) withinShare(factor int, total int64, weights int) bool {
	share := 100 * int64(weights)
	maximum := (int64(factor)*total*int64(b.weight.Load()) + share - 1) / share
	return b.inFlight() < maximum
}

func (l *loadCount) count(t *maglev) int64 {
	if l.of == t && len(t.list) > maxScanned && l.age < countEvery {
		l.age++
		return l.total
	}
	l.of, l.age, l.total = t, 0, 0
	for _, b := range t.list {
		l.total += b.inFlight()
	}
	return l.total
}
