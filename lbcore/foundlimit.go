package lbcore

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/overload"
)

// A backend without a MaxConn gets a limit while requests wait in its listen queue. overload.Limiter decides that. This
// file makes its probes, and applies its limit.

const (
	limiterInterval = 25 * time.Millisecond
	probeTimeout    = time.Minute
	maxProbes       = 6 // open at a time, to one backend
)

// foundLimit is a backend's state for that limit.
type foundLimit struct {
	limit     atomic.Int64 // 0: there is none
	probeFrom atomic.Int64 // the latest overload.Limiter.ProbeFrom
	reported  atomic.Bool  // reportWaiting has posted to the checker, which has not handled that yet
	finder    *limitFinder // only the checker uses it; nil until it is needed
}

// limitFinder runs the overload.Limiter of one backend, on the checker's goroutine.
type limitFinder struct {
	c       *checker
	b       *Backend
	limiter overload.Limiter
	timer   *time.Timer
	probes  int
	dialing bool
}

// mayFindLimit reports whether the proxy may limit b by itself. TCP sessions must not see probes, and an app that speaks
// HTTP/2 takes requests past its listen queue. A backup takes over once the checks wait too long, which a limit would
// prevent.
func (b *Backend) mayFindLimit() bool {
	v := b.pool.view.Load()
	speaksHTTP1 := !v.cfg.http2() && !b.pool.carriesTCP.Load()
	awaitsBackup := len(v.spares) > 0 && b.isAskedByCheck()
	return speaksHTTP1 && !awaitsBackup && *v.cfg.Queue > 0 && b.maxConn() == 0 && !b.retired.Load()
}

// reportWaiting tells the checker that a new connection to b has had no answer for a moment. It never blocks.
func (b *Backend) reportWaiting() {
	f := &b.found
	if b.inFlight() < max(f.probeFrom.Load(), overload.MinProbed) || !b.mayFindLimit() || f.reported.Swap(true) {
		return
	}
	c := b.pool.proxy.checks
	c.post(func() {
		f.reported.Store(false)
		if f.finder == nil {
			f.finder = &limitFinder{c: c, b: b}
			f.finder.timer = time.AfterFunc(probeTimeout, func() { c.post(f.finder.update) })
		}
		f.finder.probeIfWanted()
	})
}

func (f *limitFinder) load() overload.Load {
	b := f.b
	load := overload.Load{
		Answers: b.responses(),
		MaxWait: b.pool.queueState().maxWait,
	}
	for slot := range b.slots.used() {
		n := &slot.count
		current := n.current.Load()
		load.InFlight += int(current)
		load.Ended += n.requests.Load() + n.endings.repeated.Load() - uint64(current)
	}
	return load
}

// update brings the limit up to date, and plans the next update.
func (f *limitFinder) update() {
	if f.b.mayFindLimit() {
		f.limiter.Update(f.c.now(), f.load())
	} else {
		f.limiter = overload.Limiter{}
	}
	f.b.setFoundLimit(f.limiter.Limit())
	if f.limiter.Limit() > 0 {
		f.probeIfWanted()
	}
	from := f.limiter.ProbeFrom(f.c.now())
	f.b.found.probeFrom.Store(int64(from))
	if f.limiter.Active() {
		f.timer.Reset(limiterInterval)
	} else if from > overload.MinProbed {
		f.timer.Reset(overload.ProbeMemory)
	}
}

func (f *limitFinder) probeIfWanted() {
	if f.dialing || f.probes >= maxProbes || !f.limiter.WantsProbe(f.c.now(), f.load()) {
		return
	}
	f.dialing = true
	f.probes++
	f.c.group.Go(f.probe)
}

// probe makes one probe, in a goroutine of its own.
func (f *limitFinder) probe() {
	c := f.c
	var p *overload.Probe
	err := f.b.awaitClose(c.ctx, func() {
		c.post(func() {
			// The way there and back is no wait. The hedge delay exceeds its minimum only for a distant backend.
			f.dialing, p = false, f.limiter.Began(c.now()+f.b.hedgeDelay()-hedgeAfter, f.load())
			f.update()
		})
	})
	c.post(func() {
		f.probes--
		f.dialing = f.dialing && p != nil
		if err == nil {
			f.limiter.Closed(p, c.now(), f.load())
		} else {
			f.limiter.Failed(p)
		}
		f.update()
	})
}

// awaitClose connects to b, closes the sending side and calls began. It returns nil once the app has reacted in any way.
func (b *Backend) awaitClose(ctx context.Context, began func()) error {
	network := "tcp"
	if b.socket != "" {
		network = "unix"
	}
	dialer := net.Dialer{Timeout: b.pool.view.Load().cfg.Timeouts.Connect, KeepAlive: -1}
	conn, err := dialer.DialContext(ctx, network, b.address())
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_ = conn.(interface{ CloseWrite() error }).CloseWrite() // if the app has reset the connection, the read ends at once
	began()
	_, _ = conn.Read(make([]byte, 1))
	return ctx.Err()
}

// setFoundLimit applies a limit, or ends it if limit is 0.
func (b *Backend) setFoundLimit(limit int) {
	p, old := b.pool, int(b.found.limit.Load())
	if limit == old {
		return
	}
	if old == 0 {
		p.foundLimits.Add(1) // before any request queues because of the limit
	}
	b.found.limit.Store(int64(limit))
	switch {
	case old == 0:
		p.proxy.engine.countPlaces(b)
	case limit == 0:
		p.foundLimits.Add(-1)
	}
	p.proxy.engine.wakeQueue(p)
}

// isOnlyBusy reports whether a check has timed out only because it waited in the listen queue of a backend that is
// known to have one, and that goes on answering. Taking such a backend down would fail the requests that wait for it.
func (b *Backend) isOnlyBusy(checkErr error) bool {
	limited := b.found.limit.Load() > 0
	return limited && isSilence(checkErr) && b.responses() > b.checking.responses && b.isAskedByCheck()
}
