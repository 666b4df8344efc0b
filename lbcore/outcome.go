package lbcore

import (
	"sync"
	"sync/atomic"
	"time"
)

// Outcomes count what clients have got. A request or a TCP connection counts once, however many attempts it took. It does
// not count if the configuration refuses it, if its pool is in maintenance, or if the client itself is at fault.
type Outcomes struct {
	Served     uint64
	AppError   uint64 // the backend responded with a status of 500 or above
	BadGateway uint64 // the backend gave no valid response, or broke it off
	Timeout    uint64 // the backend took too long
	// GaveUp counts clients that stopped waiting. Browsers also cancel requests to healthy apps. So a client that
	// leaves while an app has its request counts only if at least six in seven recent clients have left.
	GaveUp     uint64
	NoBackend  uint64 // no backend was up
	QueueLimit uint64 // the queue was full, or the request waited in it for too long, or was shed
	ProxyError uint64 // the proxy lacked memory, or a filter could not do its work
}

// outcome selects a field of Outcomes.
type outcome uint8

const (
	outcomeServed outcome = iota
	outcomeAppError
	outcomeBadGateway
	outcomeTimeout
	outcomeGaveUp
	outcomeNoBackend
	outcomeQueueLimit
	outcomeProxyError
	outcomeNone // the request is not counted
)

// outcomeCounts are written by one loop and read by Snapshot.
type outcomeCounts [outcomeNone]atomic.Uint64

func (o *Outcomes) add(n *outcomeCounts) {
	o.Served += n[outcomeServed].Load()
	o.AppError += n[outcomeAppError].Load()
	o.BadGateway += n[outcomeBadGateway].Load()
	o.Timeout += n[outcomeTimeout].Load()
	o.GaveUp += n[outcomeGaveUp].Load()
	o.NoBackend += n[outcomeNoBackend].Load()
	o.QueueLimit += n[outcomeQueueLimit].Load()
	o.ProxyError += n[outcomeProxyError].Load()
}

// A departure is a client that leaves before its response. Browsers cancel long polls and searches all the time, so
// departures count as failures only while there are at least leftPerServed of them for each client served. That is six
// in seven clients. The sample is small, so an average of seven in ten reaches the threshold at times.
const leftPerServed = 6

// The share of clients that leave is measured over the period of the last departureSample departures. That period is at
// least minDepartureTime long, and at most maxDepartureTime.
const (
	departureSample  = 24
	minDepartureTime = 2 * time.Second // outlasts the burst of cancellations when a page is closed
	maxDepartureTime = time.Minute
)

// departures tracks the clients of one pool or backend that leave before their response. The zero value is ready, and
// all loops share it.
type departures struct {
	mu     sync.Mutex
	left   uint64
	window []departure // the last departure of each second, oldest first
}

// departure records how many clients had left, and how many had been served, at the moment when a client left.
type departure struct {
	at           time.Duration
	left, served uint64
}

// add records a client that leaves before its response. It reports whether so many clients have left recently that this
// one counts as a failure. served is the total number of clients served so far.
func (d *departures) add(served uint64, now time.Duration) (failure bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.left++
	w := d.window
	if n := len(w); n > 0 && w[n-1].at >= now.Truncate(time.Second) {
		w = w[:n-1]
	}
	w = append(w, departure{now, d.left, served})
	for len(w) > 1 && d.canDropOldest(w, now) {
		w = w[1:]
	}
	d.window = w
	return now-w[0].at >= minDepartureTime && d.left-w[0].left >= leftPerServed*(served-w[0].served)
}

// canDropOldest reports whether the window w, which has at least two entries, can do without its first entry. The
// remaining entries must span minDepartureTime. They must also span departureSample departures, unless the first entry
// is older than maxDepartureTime.
func (d *departures) canDropOldest(w []departure, now time.Duration) bool {
	longEnough := now-w[1].at >= minDepartureTime
	largeEnough := d.left-w[1].left >= departureSample
	tooOld := now-w[0].at > maxDepartureTime
	return longEnough && (largeEnough || tooOld)
}

// addDeparture calls [departures.add] for the pool and for its backend b, and reports whether either sees a failure. If
// all backends hang, the pool sees that sooner, since it counts the departures of all of them.
func (p *Pool) addDeparture(b *Backend, now time.Duration) (failure bool) {
	var byPool, byBackend uint64
	for slot := range p.slots.used() {
		byPool += slot.outcomes[outcomeServed].Load()
	}
	for slot := range b.slots.used() {
		byBackend += slot.count.outcomes[outcomeServed].Load()
	}
	failure = p.departures.add(byPool, now)
	return b.departures.add(byBackend, now) || failure
}

// Endings are statistics on how the requests and TCP connections of a pool or backend have ended. They count the
// failures that a client has seen, whereas BackendErrors counts failed attempts. Repeated and Moved are incremented
// earlier than the rest: when the next attempt begins.
type Endings struct {
	NotConnected uint64 // requests that got no connection; for a pool, also because no backend was up or had room
	OwnErrors    uint64 // the proxy itself answered with a status of 500 or above
	ClientAborts uint64
	ServerAborts uint64 // the backend broke off after the response had begun
	Repeated     uint64 // further attempts on the same backend
	Moved        uint64 // attempts after which the request went to another backend

	// Timed is the number of requests in Mean. For each loop, these are about the last 1024 that reached a backend.
	Timed uint64
	Mean  Times
	Max   Times
}

// Times say how long the phases of a request took, in whole milliseconds.
type Times struct{ Queue, Connect, Response, Total time.Duration }

func (t *Times) phases() [4]*time.Duration {
	return [...]*time.Duration{&t.Queue, &t.Connect, &t.Response, &t.Total}
}

// meanWindow is the number of requests in a moving average.
const meanWindow = 1024

// endingCounts holds one loop's part of the Endings. Times are in whole milliseconds, so a faster request usually
// causes no write.
type endingCounts struct {
	notConnected, ownErrors, clientAborts, serverAborts, repeated, moved atomic.Uint64

	timed    atomic.Int64    // the number of requests in sum, at most meanWindow
	sum, max [4]atomic.Int64 // in milliseconds, in the order of Times.phases
}

func (n *endingCounts) observe(t *Times) {
	full := n.timed.Load() == meanWindow
	if !full {
		n.timed.Add(1)
	}
	for i, d := range t.phases() {
		ms := max(d.Milliseconds(), 0)
		if ms > n.max[i].Load() {
			n.max[i].Store(ms)
		}
		if full {
			ms -= (n.sum[i].Load() + meanWindow - 1) / meanWindow
		}
		if ms != 0 {
			n.sum[i].Add(ms)
		}
	}
}

func (e *Endings) add(n *endingCounts) {
	e.NotConnected += n.notConnected.Load()
	e.OwnErrors += n.ownErrors.Load()
	e.ClientAborts += n.clientAborts.Load()
	e.ServerAborts += n.serverAborts.Load()
	e.Repeated += n.repeated.Load()
	e.Moved += n.moved.Load()
	before, timed := int64(e.Timed), n.timed.Load()
	if timed == 0 {
		return
	}
	e.Timed += uint64(timed)
	longest := e.Max.phases()
	for i, mean := range e.Mean.phases() {
		sum := mean.Milliseconds()*before + n.sum[i].Load()
		*mean = time.Duration((sum+int64(e.Timed)/2)/int64(e.Timed)) * time.Millisecond
		*longest[i] = max(*longest[i], time.Duration(n.max[i].Load())*time.Millisecond)
	}
}

// Outages count the times in which a pool had no backend for new requests.
type Outages struct {
	Count   uint64
	Ended   time.Duration // the total duration of the outages that are over
	Ongoing bool
	Since   time.Time // when the last outage began or ended, or else when the pool was made
}

// observe records whether the pool is down now. Count does not include a new pool's wait for its first backend.
func (o *Outages) observe(down bool, now time.Time) {
	switch {
	case o.Since.IsZero():
	case down == o.Ongoing:
		return
	case down:
		o.Count++
	default:
		o.Ended += now.Sub(o.Since)
	}
	o.Ongoing, o.Since = down, now
}

// falls counts how often a backend has left the state up, and how many of its checks have failed. It is immutable, and
// replaced at each change of state.
type falls struct {
	up           bool
	count        uint64 // how often the backend has ceased to be up
	failedWhenUp uint64 // the checks that failed while the backend was up, until the last change
	failed       uint64 // all failed checks until the last change
}

// fallsNow returns b.falls, updated with the checks that have failed since b last changed its state.
func (b *Backend) fallsNow() (f falls) {
	if last := b.falls.Load(); last != nil {
		f = *last
	}
	failed := b.failedChecks.Load()
	if f.up {
		f.failedWhenUp += failed - f.failed
	}
	f.failed = failed
	return f
}

// countChange is called by the checker when b has gone up, down or into maintenance.
func (b *Backend) countChange(up bool) {
	f := b.fallsNow()
	if f.up && !up {
		f.count++
	}
	f.up = up
	b.falls.Store(&f)
}
