package lbcore

import (
	"math/bits"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// State of a backend.
type State string

// The states of a backend. Only a backend that is up gets new requests.
const (
	StateUp    State = "up"
	StateDown  State = "down"
	StateDrain State = "drain"
	StateMaint State = "maint" // see Pool.SetMaintenance
)

// Snapshot is everything there is to see, at about one moment: counters are
// read one after the other while loops go on.
type Snapshot struct {
	Frontends []FrontendSnapshot // by name
	Pools     []PoolSnapshot     // by name
	AccessLog AccessLogCounters
	Memory    MemorySnapshot
}

// FrontendSnapshot is one frontend as its clients see it.
type FrontendSnapshot struct {
	Name, Pool string
	Counters   FrontendCounters
	Rules      []RuleSnapshot // in their order
}

// PoolSnapshot is one pool with all its backends.
type PoolSnapshot struct {
	Name     string
	Policy   string
	Check    string            // the kind of its check: a check.Kind, "tls" for a handshake, "expect" for TCP with an answer, or "command" for a Checker
	Up       int               // backends that are given requests
	Waiting  int64             // requests that wait for room on one
	OnBackup bool              // only backups get requests
	Panic    bool              // all backends get requests, since fewer than PanicThreshold are up
	Backends []BackendSnapshot // in the order of Pool.Set, and then those in maintenance
	Counters PoolCounters
	Outages  Outages

	CloseOnDown bool
	Failback    Failback
	Present     string // ID of the backend that has all connections; "": see Failback

	InMaintenance []BackendConfig // the backends in maintenance whose connections CloseOnDown spares
}

// BackendSnapshot is one backend.
type BackendSnapshot struct {
	ID     string
	Addr   netip.AddrPort
	Socket string // in place of Addr
	Weight int    // as given
	Share  int    // the weight that counts now: less during a slow start
	Backup bool   // gets requests only while no other is up
	// MaxConn bounds the requests in flight; 0: there is no bound.
	MaxConn int
	State   State
	Since   time.Time // of State
	// Reason of the last check or failed connection; "" after a good one.
	Reason string
	// Failure is the same for programs.
	Failure check.Failure
	// CheckedAt is when the last check ended; zero before the first.
	CheckedAt time.Time
	// Checks counts all checks, BadChecks those that failed.
	Checks, BadChecks uint64
	// BadChecksWhenUp leaves out those of a backend that was down already. Falls counts how often it has ceased to be up.
	BadChecksWhenUp, Falls uint64
	// CheckTook is how long the last check took.
	CheckTook time.Duration
	// LastError says how the last request that failed here did so; "" if none has failed. That request may have
	// succeeded on another backend.
	LastError string
	// EjectedUntil is zero unless the backend is ejected as an outlier. Ejections counts its ejections.
	EjectedUntil time.Time
	Ejections    uint64
	LastErrorAt  time.Time
	Counters     BackendCounters

	Spared    bool // it is down, but keeps its connections: see PeerView.Up
	InReserve bool // it is a backup that the pool does not need now, so it gets no requests even if it is up
	Full      bool // its last check found too many connections; with CloseOnDown it stays up

	Drain bool // it is set to drain; State says so only while it is healthy

	Suspect bool // it is up, but an answer is overdue
	Avoided bool // it is suspect, and others get the new requests that do not stick to it
	// Busy says that it is down or ejected, but answers, and that the requests of this proxy may be the cause. So a proxy
	// without requests that sees it up has no better path to it.
	Busy bool
}

// FrontendCounters only grow, except those named current.
type FrontendCounters struct {
	Accepted uint64 // connections
	Current  int64  // current: connections
	Tunnels  int64  // current: those of them that were upgraded to another protocol
	Requests uint64
	// Responses by class: [1] is 1xx … [5] is 5xx. Our own errors are included.
	Responses [6]uint64
	Retries   uint64 // attempts beyond the first
	BytesIn   uint64 // received from clients
	BytesOut  uint64 // sent to clients
	// Latency of each request, from its complete head until the kernel had the last byte of its response. For an
	// upgrade, it ends when the tunnel begins. Requests that the codec refused, or that were broken off, are
	// left out. Times are exact to a round of a loop.
	Latency Histogram
	Errors  FrontendErrors
	TLS     TLSCounters
	HTTP2   HTTP2Counters
	HTTP3   HTTP2Counters // a stream is a request; limits on floods are quic-go's

	Compression CompressionCounters
	Outcomes    Outcomes
	Backlog     int // current: connections that wait in the kernel to be accepted
}

// FrontendErrors counts by kind.
type FrontendErrors struct {
	BadRequest uint64 // refused by the codec, by a limit on its head, or because of its path
	LargeBody  uint64 // 413: its body is larger than the frontend or the rule allows
	NoRule     uint64 // 404: it matched no rule, and the frontend has no pool of its own
	NoBackend  uint64 // 503
	BadGateway uint64 // 502
	Timeout    uint64 // 504
	HeaderTime uint64 // 408, and silent closes of idle or slow connections
	Aborted    uint64 // client went away during a request
	Cut        uint64 // response cut off after it had begun
	BadProxy   uint64 // no PROXY header, or a bad one, from a proxy that must send one
	QueueFull  uint64 // 503, since all backends and the queue were full
	QueueTime  uint64 // 503, since it waited too long for room on a backend
	BadHello   uint64 // no TLS ClientHello, or a bad one, where it is routed by name

	SourceDenied uint64 // 403, or a closed connection: the source's network is not allowed
	SourceRate   uint64 // 429, or a closed connection: too many requests from this source
	SourceConns  uint64 // 429, or a closed connection: too many open connections from this source
	Full         uint64 // times that MaxConn was reached: clients waited
}

// PoolCounters only grow. They go on when a backend leaves, although its own counters are gone then.
type PoolCounters struct {
	Requests  uint64    // given to the pool; each may need several attempts
	Responses [6]uint64 // of backends, by class, as in FrontendCounters
	NoBackend uint64    // requests for which no backend was up: 503
	Retries   uint64    // attempts beyond the first
	// RetriesRefused counts retries for which the budget was spent. EjectionsRefused counts ejections that
	// would have exceeded OutlierConfig.MaxEjected.
	RetriesRefused, EjectionsRefused uint64
	// Queued counts requests that had to wait for room on a backend. QueueFull counts requests that found no
	// place to wait, and QueueTimeout those that waited too long: 503.
	Queued, QueueFull, QueueTimeout uint64
	Sticky                          StickyCounters
	Latency                         Histogram // as in BackendCounters
	Outcomes                        Outcomes
	Endings                         Endings
}

// StickyCounters count requests by their cookie. Kept: it named a backend that gets requests. Lost: it named
// none, because the backend is gone or not healthy, or because the cookie is forged or was made with another
// secret. New: there was no cookie.
type StickyCounters struct{ Kept, Lost, New uint64 }

// BackendCounters only grow, except those named current.
type BackendCounters struct {
	Requests  uint64    // attempts
	Responses [6]uint64 // by class, as in FrontendCounters
	Current   int64     // current: requests in flight
	Conns     int64     // current: connections, idle ones included
	Connects  uint64    // connections made
	Reused    uint64    // attempts on a kept connection
	BytesIn   uint64    // received from the backend
	BytesOut  uint64    // sent to the backend
	// Latency of each response, from the start of its attempt until its head had come. This includes the time for
	// a new connection. Interim responses are left out.
	Latency Histogram
	Errors  BackendErrors

	Outcomes Outcomes // of the requests whose last attempt was here
	Endings  Endings
}

// BackendErrors counts by kind.
type BackendErrors struct {
	Connect  uint64 // refused, unreachable or timed out
	Died     uint64 // connection ended before any byte of a response
	Response uint64 // malformed, or cut off
	Timeout  uint64 // no response, or no more of it, in time
}

// The buckets of a [Histogram]: one below 16 µs, then four in each doubling up to
// 67 s, and one beyond. So a bucket is at most a quarter wider than what it holds.
const (
	firstOctave = 4  // 2^4 µs
	lastOctave  = 26 // 2^26 µs
	// HistogramBuckets is how many there are.
	HistogramBuckets = 4*(lastOctave-firstOctave) + 2
)

// Histogram tells how long requests have taken: how many fell into each bucket. The
// zero value is empty. It is a plain value, to be copied and added up.
type Histogram struct {
	Counts [HistogramBuckets]uint64
	Sum    time.Duration
}

// HistogramBound returns the upper bound of bucket i, exclusive. The last bucket has none, and the result is
// negative.
func HistogramBound(i int) time.Duration {
	if i >= HistogramBuckets-1 {
		return -1
	}
	octave, quarter := firstOctave+i/4, i%4
	return time.Duration(1<<octave+quarter<<(octave-2)) * time.Microsecond
}

// bucketOf returns the index of the bucket that d belongs to.
func bucketOf(d time.Duration) int {
	us := uint64(max(d, 0) / time.Microsecond)
	octave := bits.Len64(us) - 1
	switch {
	case octave < firstOctave:
		return 0
	case octave >= lastOctave:
		return HistogramBuckets - 1
	}
	return 1 + 4*(octave-firstOctave) + int(us>>(octave-2)&3)
}

// Count is the number of requests.
func (h *Histogram) Count() (n uint64) {
	for _, c := range h.Counts {
		n += c
	}
	return n
}

// Add adds what o has counted.
func (h *Histogram) Add(o *Histogram) {
	for i, c := range o.Counts {
		h.Counts[i] += c
	}
	h.Sum += o.Sum
}

// Quantile estimates which time the share q (0 to 1) of all requests did not exceed. It is exact to a bucket,
// and assumes that the times in a bucket are spread evenly. It is 0 if there were no requests.
func (h *Histogram) Quantile(q float64) time.Duration {
	rank := q * float64(h.Count())
	if rank == 0 {
		return 0
	}
	for i, c := range h.Counts {
		if rank > float64(c) {
			rank -= float64(c)
			continue
		}
		low, high := time.Duration(0), HistogramBound(i)
		if i > 0 {
			low = HistogramBound(i - 1)
		}
		if high < 0 {
			return low // all that is known is that it was longer
		}
		return low + time.Duration(rank/float64(c)*float64(high-low))
	}
	return HistogramBound(HistogramBuckets - 2)
}

// histogram is a Histogram that one loop writes and others read.
type histogram struct {
	counts [HistogramBuckets]atomic.Uint64
	sum    atomic.Int64
}

func (h *histogram) observe(d time.Duration) {
	h.counts[bucketOf(d)].Add(1)
	h.sum.Add(int64(d))
}

// lazyHistogram is a histogram that takes its memory with the first request. It is most of a backend's memory.
type lazyHistogram struct{ made atomic.Pointer[histogram] }

func (l *lazyHistogram) observe(d time.Duration) {
	h := l.made.Load()
	if h == nil {
		h = new(histogram)
		l.made.Store(h)
	}
	h.observe(d)
}

func (l *lazyHistogram) addTo(sum *Histogram) {
	if h := l.made.Load(); h != nil {
		h.addTo(sum)
	}
}

// addTo adds what h has counted to sum.
func (h *histogram) addTo(sum *Histogram) {
	for i := range h.counts {
		sum.Counts[i] += h.counts[i].Load()
	}
	sum.Sum += time.Duration(h.sum.Load())
}
