package lbcore

import (
	"crypto/rand"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// A request may come back to the proxy through a backend with OwnFrontend, on purpose or in a loop. So a pool with such a
// backend adds a header line to each request, and counts its earlier lines. That works through TCP frontends, other
// balancers and shared connections. Other pools do neither.
const (
	passHeader = "Tandem-Pass"
	// maxPasses is how often one request may pass a pool. It may come back with a shorter path, for example.
	maxPasses = 5
	// loopShownFor is how long snapshots tell of a loop.
	loopShownFor = 5 * time.Minute
)

// reentry is a pool's means to find loops.
type reentry struct {
	mark     string // the value of passHeader; random, so that clients cannot feign a loop
	loopedAt atomic.Pointer[time.Time]
}

func newPassMark() string { return rand.Text()[:12] }

// ownFrontends returns the backends through which requests may come back.
func ownFrontends(backends []*Backend) (own []*Backend) {
	for _, b := range backends {
		if b.ownFrontend.Load() && !b.maint.Load() {
			own = append(own, b)
		}
	}
	return own
}

// passes returns how often the request with these headers has passed the pool.
func (r *reentry) passes(f route.Fields) (n int) {
	for i := range f.NumFields() {
		if name, value := f.Field(i); string(value) == r.mark && route.SameVariable(name, passHeader) {
			n++
		}
	}
	return n
}

// addPass adds the pool's line to a whole head.
func (r *reentry) addPass(head []byte) []byte {
	head = append(head[:len(head)-len("\r\n")], passHeader+": "...)
	return append(append(head, r.mark...), "\r\n\r\n"...)
}

func (r *reentry) loopedLately() bool {
	at := r.loopedAt.Load()
	return at != nil && time.Since(*at) < loopShownFor
}

// reportLoop names the backends that may have sent a request back.
func (v *poolView) reportLoop(frontend string, now time.Duration) {
	p := v.pool
	p.reentry.loopedAt.Store(new(time.Now()))
	for _, b := range v.ownFrontends {
		if unlogged, ok := p.failureLog.admit(b.id+" loop", now); ok {
			p.proxy.log.Warn("a request went in a loop, and was ended; the backend is a frontend of the balancers",
				withUnlogged(b.logAttrs("frontend", frontend), unlogged)...)
		}
	}
}
