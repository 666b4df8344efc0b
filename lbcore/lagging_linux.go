package lbcore

import (
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/budget"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// catchUpInterval is how often a loop looks for clients that have caught up. No event reports that.
const catchUpInterval = time.Second

// lagging has one loop's relays whose clients are behind, and that may be live or have found no room for a spool. They share
// budget.Budget.LagRoom.
type lagging struct {
	w       *worker
	clients map[*readAhead]int // their sockets
	timer   loop.Timer
}

func (l *lagging) add(w *worker, r *readAhead, client int) {
	if len(l.clients) == 0 {
		l.w, l.clients = w, map[*readAhead]int{}
		w.Wheel.Set(&l.timer, l, w.Now()+catchUpInterval)
	}
	l.clients[r], r.lags = client, true
	w.engine.laggingRelays.Add(1)
}

func (l *lagging) remove(r *readAhead) {
	delete(l.clients, r)
	r.lags = false
	l.w.engine.laggingRelays.Add(-1)
	if len(l.clients) == 0 {
		l.w.Wheel.Stop(&l.timer)
	}
}

// Expired implements loop.Expirer.
func (l *lagging) Expired() {
	l.w.Wheel.Set(&l.timer, l, l.w.Now()+catchUpInterval)
	for r, client := range l.clients {
		if r.hasWholeSpool(l.w) || !r.waiting && loop.Buffered(client) < budget.MinAhead {
			l.remove(r)
		}
	}
}
