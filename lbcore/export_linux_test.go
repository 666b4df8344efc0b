package lbcore

import (
	"crypto/tls"
	"net/netip"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"time"
	"unsafe"

	"github.com/tandem-lb/tandem/lbcore/internal/budget"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"github.com/tandem-lb/tandem/lbcore/internal/overload"
	"golang.org/x/sys/unix"
)

// NewWithClock is New with the clock of the loops.
var NewWithClock = newWithClock

// Times that are not configured.
const (
	AcceptPause   = acceptPause
	BacklogPause  = backlogPause
	FullPause     = fullPause
	GoAwayTimeout = goAwayTimeout
	HedgeAfter    = hedgeAfter
	LogFlushDelay = logFlushDelay
	RegisterAfter = registerAfter
	UnackedAfter  = unackedAfter
	RepeatAfter   = repeatAfter
	StuckAfter    = stuckAfter
)

// Settle returns when each loop has been found with nothing to do.
func Settle(p *Proxy) {
	for _, w := range p.engine.workers {
		w.Settle()
	}
}

// PausedAccepting reports whether a loop waits before it tries to accept again.
func PausedAccepting(p *Proxy) bool {
	return anyLoop(p, func(w *worker) bool { return w.pause.Active() })
}

// PauseForMemory makes new connections wait, as while the proxy closes others for lack of memory. The proxy must have
// no budget.
func PauseForMemory(p *Proxy) (end func()) {
	g := &p.engine.memory
	g.paused.Store(true)
	return func() { g.apply(assumedBudget, 0, budget.Plan{}) }
}

// HoldsLogLines reports whether a loop has lines of the access log that it has not passed on.
func HoldsLogLines(p *Proxy) bool {
	return anyLoop(p, func(w *worker) bool { return w.access.timer.Active() })
}

// WaitsForClient reports whether a loop has bytes of a response that the client's socket does not take.
func WaitsForClient(p *Proxy) (yes bool) {
	eachHandler(p, func(h loop.Handler) {
		if c, ok := h.(*client); ok && c.phase == phaseBusy && c.x.clientPending() {
			yes = true
		}
	})
	return yes
}

// WaitingStreams returns for how many streams of HTTP/2 and 3 something waits, and for how many of their connections.
func WaitingStreams(p *Proxy) (streams, conns int) {
	eachHandler(p, func(h loop.Handler) {
		c, ok := h.(*client)
		if !ok || c.via.h2 == nil {
			return
		}
		if c.via.h2.pending() {
			conns++
		}
		for s := range c.via.h2.streams {
			if s.phase == phaseBusy && s.x.clientPending() {
				streams++
			}
		}
	})
	return streams, conns
}

// Unread returns how many bytes of clients and backends wait in the kernel for the loops.
func Unread(p *Proxy) (total int) {
	eachHandler(p, func(h loop.Handler) {
		var n int
		switch h := h.(type) {
		case *client:
			n, _ = unix.IoctlGetInt(int(h.fd), unix.SIOCINQ)
		case *upstream:
			n, _ = unix.IoctlGetInt(int(h.fd), unix.SIOCINQ)
		}
		total += n
	})
	return total
}

// Buffered returns the memory of the proxy's sockets and pipes.
func Buffered(p *Proxy) int64 { return p.engine.sweep().kernel }

func BusyRelays(p *Proxy) int64 { return p.engine.busyRelays.Load() }

func LaggingRelays(p *Proxy) int64 { return p.engine.laggingRelays.Load() }

// ClientHasStalled reports whether, by the kernel's clock, a client has taken nothing for cutStall.
func ClientHasStalled(p *Proxy) (yes bool) {
	eachHandler(p, func(h loop.Handler) {
		c, ok := h.(*client)
		yes = yes || ok && loop.SendQueueOf(int(c.fd)).Stalled > cutStall
	})
	return yes
}

func Spooled(p *Proxy) int64 { return p.engine.spooled.Load() }

// Unacknowledged returns the longest time for which, by the kernel's clock, a backend has owed an acknowledgement.
func Unacknowledged(p *Proxy) (longest time.Duration) {
	eachHandler(p, func(h loop.Handler) {
		if u, ok := h.(*upstream); ok {
			waited := loop.PeerOf(u.socket()).Unacknowledged
			longest = max(longest, waited)
		}
	})
	return longest
}

func eachHandler(p *Proxy, f func(loop.Handler)) {
	for _, w := range p.engine.workers {
		w.call(func() { w.EachHandler(0, 1<<30, f) })
	}
}

func anyLoop(p *Proxy, is func(*worker) bool) (yes bool) {
	for _, w := range p.engine.workers {
		w.call(func() { yes = yes || is(w) })
	}
	return yes
}

// HoldLoops stops all loops until release is called, so that a test can make
// several things happen in one round.
func HoldLoops(p *Proxy) (release func()) {
	done := make(chan bool)
	for _, w := range p.engine.workers {
		held := make(chan bool)
		w.Post(func() { close(held); <-done })
		<-held
	}
	return func() { close(done) }
}

// IdleConnSize is the memory that an idle client connection holds.
const IdleConnSize = unsafe.Sizeof(client{})

// Pipes returns how many pipes the loops have, and how many of them are unused.
func Pipes(p *Proxy) (all, free int) {
	for _, w := range p.engine.workers {
		done := make(chan bool)
		w.Post(func() {
			all, free = all+len(w.pipes), free+len(w.freePipes)
			close(done)
		})
		<-done
	}
	return all, free
}

// MaxPipes is the greatest number of pipes of one loop.
const MaxPipes = maxPipes

// HoldLoop stops loop i until release is called.
func HoldLoop(p *Proxy, i int) (release func()) {
	held, done := make(chan bool), make(chan bool)
	p.engine.workers[i].Post(func() { close(held); <-done })
	<-held
	return func() { close(done) }
}

// Listening returns how many listeners loop i has.
func Listening(p *Proxy, i int) (n int) {
	done := make(chan bool)
	p.engine.workers[i].Post(func() { n = len(p.engine.workers[i].listeners); close(done) })
	<-done
	return n
}

// HandshakesUnderWay counts the clients' handshakes that have begun.
func HandshakesUnderWay(p *Proxy) int { return sum(p, func(w *worker) int { return w.handshakes }) }

// HandshakesWaiting counts the clients' handshakes that have not begun.
func HandshakesWaiting(p *Proxy) int {
	return sum(p, func(w *worker) int { return len(w.handshakeQueue) })
}

func sum(p *Proxy, of func(*worker) int) (n int) {
	for _, w := range p.engine.workers {
		done := make(chan bool)
		w.Post(func() { n += of(w); close(done) })
		<-done
	}
	return n
}

// BoundHandshakes sets the bound of each loop until it is reset.
func BoundHandshakes(p *Proxy, n int) (reset func()) {
	set := func(n int) { sum(p, func(w *worker) int { w.maxHandshakes = n; return 0 }) }
	set(n)
	return func() { set(maxHandshakes) }
}

// HandshakeDuringShutdown begins a handshake on a loop that is about to be stopped. It returns how many are under way then, and
// how this one ends.
func HandshakeDuringShutdown(p *Proxy) (begun int, err error) {
	w := p.engine.workers[0]
	w.stopHandshakes()
	ended := make(chan error, 1)
	w.Post(func() {
		s := &tlsConn{w: w}
		s.conn = tls.Server(s, &tls.Config{})
		w.startHandshake(s, nil, func(err error) { ended <- err })
		begun = len(w.activeHandshakes)
	})
	err = <-ended
	return begun, err
}

// AddSuspendingFilter adds a filter, before the rule's filters or after them, until the test ends. It suspends each
// request with the field X-Wait, and sends a function that resumes it: with a status, or with 0 to let it proceed.
func AddSuspendingFilter(t *testing.T, last bool) <-chan func(status int) {
	waiting := make(chan func(int), 10)
	suspending := filterFunc(func(x *exchange) step {
		if x.req.Get("x-wait") == nil {
			return proceed
		}
		w, ticket := x.w, x.ticket()
		waiting <- func(status int) {
			w.Post(func() {
				ticket.resume(func(x *exchange) step {
					if status != 0 {
						return x.reject(status, "test")
					}
					return proceed
				})
			})
		}
		return suspend
	})
	old, at := ruleFilters, 0
	if last {
		at = len(old)
	}
	ruleFilters = slices.Insert(slices.Clone(old), at, func(*frontendView, *ruleAction) filter { return suspending })
	t.Cleanup(func() { ruleFilters = old })
	return waiting
}

// MarkSuspect tells the checker of a pool's i-th backend that the backend is silent.
func MarkSuspect(p *Pool, i int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.backends[i].reportLate()
}

// LiveMemory returns the memory of the process without its garbage.
func LiveMemory() int64 {
	runtime.GC() // the first one only moves what is in a sync.Pool
	debug.FreeOSMemory()
	return runtimeMemory()
}

// Suspects returns how many backends of a pool are suspected.
func Suspects(p *Pool) int { return len(p.view.Load().avoided) }

// ForgetDistances undoes what the first checks of a pool have taught, which depends on the speed of this machine.
func ForgetDistances(p *Pool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.backends {
		b.setHedgeDelay(hedgeAfter)
	}
}

const MaxPaused = maxPaused

// Paused counts the requests that wait before a retry.
func Paused(p *Proxy) (n int) {
	eachHandler(p, func(h loop.Handler) {
		if c, ok := h.(*client); ok && c.x != nil && c.x.pause != nil {
			n++
		}
	})
	return n
}

func AwaitsBackend(p *Pool) bool { return p.proxy.engine.now() < p.view.Load().awaitedUntil }

// ChangedKeepalives counts the clients whose sockets have the keepalive of a drain, and that of pings.
func ChangedKeepalives(p *Proxy) (drained, pinged int) {
	eachHandler(p, func(h loop.Handler) {
		c, ok := h.(*client)
		if !ok {
			return
		}
		switch loop.KeepaliveOf(int(c.fd)) {
		case drainKeepalive:
			drained++
		case pingKeepalive:
			pinged++
		}
	})
	return drained, pinged
}

// Holdings is what requests take while they run, and must give back.
type Holdings struct{ Places, Attempts int64 }

func Held(p *Proxy) (h Holdings) {
	eachBackend(p, func(b *Backend) {
		h.Places += int64(b.reservations.Load())
		for slot := range b.slots.used() {
			h.Attempts += slot.count.current.Load()
		}
	})
	return h
}

// Leaked returns what a stopped proxy holds beyond the requests that were still running.
func Leaked(p *Proxy) Holdings {
	h := Held(p)
	eachBackend(p, func(b *Backend) {
		for slot := range b.slots.used() {
			orphans := int64(slot.conns.orphans.n)
			h.Attempts, h.Places = h.Attempts-orphans, h.Places-orphans
			for u := slot.conns.busy.first; u != nil; u = u.next {
				if u.x == nil || u.x.up != u && u.x.hedgedConn != u {
					continue
				}
				if h.Attempts--; u.reserved {
					h.Places--
				}
			}
		}
	})
	return h
}

func eachBackend(p *Proxy, f func(*Backend)) {
	for _, state := range p.Snapshot().Pools {
		pool := p.Pool(state.Name)
		pool.mu.Lock()
		for _, b := range pool.backends {
			f(b)
		}
		pool.mu.Unlock()
	}
}

func Queued(p *Pool) int64 { return p.queue.length.Load() }

// InUse reports whether the loops count a backend as up, which can be later than a snapshot does.
func InUse(p *Pool, id string) bool {
	v := p.view.Load()
	return slices.ContainsFunc(slices.Concat(v.avail, v.avoided), func(b *Backend) bool { return b.id == id })
}

// PauseRoomTaken returns what the loops count against maxPaused.
func PauseRoomTaken(p *Proxy) int { return sum(p, func(w *worker) int { return w.paused }) }

// Orphans returns how many requests keep their places although their clients have left.
func Orphans(p *Proxy) (n int) {
	var backends []*Backend
	eachBackend(p, func(b *Backend) { backends = append(backends, b) })
	for _, b := range backends {
		n += sum(p, func(w *worker) int { return b.slots.at(w.slot).conns.orphans.n })
	}
	return n
}

// Probed reports whether a probe for a backend's limit has begun lately.
func Probed(p *Proxy) (yes bool) {
	eachBackend(p, func(b *Backend) { yes = yes || b.found.probeFrom.Load() > overload.MinProbed })
	return yes
}

// HashesTo returns the ID of the backend that the policy "hash" gives a client.
func HashesTo(p *Pool, client string) string {
	return p.view.Load().pickAny(pickRequest{key: SourceKey(netip.MustParseAddr(client))}).id
}

// Connecting returns how many connections to backends are not ready yet.
func Connecting(p *Proxy) (n int) {
	eachHandler(p, func(h loop.Handler) {
		if u, ok := h.(*upstream); ok && u.connecting {
			n++
		}
	})
	return n
}
