package lbcore

import (
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/budget"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// catchUpInterval is how often a loop looks for clients that have caught up. It must poll, since no event reports that.
const catchUpInterval = time.Second

// lagging tracks the relays of one loop whose clients read more slowly than the backend sends. Such a relay may keep
// more unsent data in the client's socket, within the memory that budget.Budget.LagRoom allows. Only two kinds of
// response get that: possible live streams, and those that got no extra buffer in the backend's socket (see
// readAhead.spool).
type lagging struct {
	w       *worker
	clients map[*readAhead]int // the descriptor of each relay's client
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
