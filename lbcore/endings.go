package lbcore

import (
	"sync/atomic"
	"time"
)

// Endings describe the requests and TCP connections of a pool or backend that have ended. Unlike BackendErrors, which
// count attempts, the failures here are those that a client has seen. Repeated and Moved count when the next attempt begins.
type Endings struct {
	NotConnected uint64 // it got no connection; for a pool also because no backend was up or had room
	OwnErrors    uint64 // the proxy itself answered with a status of 500 or above
	ClientAborts uint64
	ServerAborts uint64 // after the response had begun
	Repeated     uint64 // further attempts on the same backend
	Moved        uint64 // attempts after which the request went to another backend

	Timed uint64 // requests that Mean stands for: about the last 1024 of each loop that reached a backend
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

// endingCounts are written by one loop. A request that takes less than a millisecond usually writes nothing.
type endingCounts struct {
	notConnected, ownErrors, clientAborts, serverAborts, repeated, moved atomic.Uint64

	timed    atomic.Int64    // up to meanWindow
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
