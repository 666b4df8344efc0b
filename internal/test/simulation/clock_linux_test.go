package simulation

import "time"

// latency is how long a message takes, and a change of the VIP.
const latency = 5 * time.Millisecond

// pending is something on its way.
type pending struct {
	at   time.Time
	to   *node
	boot uint64 // of the keeper that it is for
	do   func()
}

// soon lets f happen after the latency, if n still runs then.
func (n *node) soon(f func()) {
	n.w.queue = append(n.w.queue, pending{n.w.now.Add(latency), n, n.boot, f})
}

// earlier returns the earlier time. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func (w *world) due(at time.Time) bool { return !at.IsZero() && !at.After(w.now) }

// deadline returns when the next thing happens.
func (w *world) deadline() time.Time {
	next := w.clientsAt
	if len(w.queue) > 0 {
		next = earlier(next, w.queue[0].at)
	}
	for _, n := range w.nodes {
		if n.awake() {
			next = earlier(next, n.deadline())
		}
	}
	for _, u := range w.round.undos {
		next = earlier(next, u.at)
	}
	return next
}

// run lets time pass, from one deadline to the next. The clients send whenever the way of a packet may have changed.
func (w *world) run(d time.Duration) {
	w.changed = true
	for end := w.now.Add(d); w.now.Before(end); {
		if next := earlier(w.deadline(), end); next.After(w.now) {
			w.now = next
		}
		for len(w.queue) > 0 && w.due(w.queue[0].at) {
			p := w.queue[0]
			if w.queue = w.queue[1:]; p.to.runs() && p.to.boot == p.boot {
				p.to.handle(p.do)
			}
		}
		w.undoSteps(false)
		for _, n := range w.nodes {
			if n.awake() {
				n.tick()
			}
		}
		w.neverTwoOwners()
		if w.due(w.clientsAt) {
			w.clientsAt, w.changed = w.now.Add(time.Duration(1+w.rng.IntN(400))*time.Millisecond), true // leases and routes expire, too
			w.clientsArrive()
		}
		if w.changed {
			w.changed = false
			w.sendOnConnections()
			w.sendOnFlows(false)
			w.sendOnSessions()
			w.checkActivesClients()
		}
	}
}

// electionTime is the clock of the machines and the voters.
func (w *world) electionTime() time.Time { return w.now.Add(-w.skipped) }

// rest lets a long time pass in a cluster that has settled. Adverts would take nearly all the work, so the election's clock
// stands still for most of it. Everything else takes strides that are shorter than its patience with a peer.
func (w *world) rest(d time.Duration) {
	const stride = 1500 * time.Millisecond
	for end := w.now.Add(d); w.now.Before(end); w.run(2*latency + time.Millisecond) {
		w.now, w.skipped = w.now.Add(stride), w.skipped+stride
		for _, n := range w.nodes {
			if !n.tickAt.IsZero() {
				n.tickAt = n.tickAt.Add(stride)
			}
		}
	}
}
