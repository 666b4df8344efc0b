package lbcore

import (
	"math"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// Bytes that were written to a socket have not necessarily reached the client. The kernel buffers megabytes, and
// reports the socket as writable only when a third of them has gone, which takes minutes on a slow line. So timeouts
// measure a client's progress by the bytes that it has acknowledged. No event reports acknowledgements, so a timer asks
// the kernel now and then. This costs no system call unless the proxy is waiting for the client.

const (
	// checksPerTimeout is how often the kernel is asked during one client timeout.
	checksPerTimeout = 16
	// never is later than any deadline.
	never = time.Duration(math.MaxInt64)
)

// delivery tracks how many bytes the client acknowledges while an exchange or an HTTP/2 session waits for it. Only the
// bytes written before the wait count, since later ones belong to other HTTP/2 streams. The exchange or session resets
// its delivery to the zero value whenever it writes.
type delivery struct {
	checkAt    time.Duration
	checked    bool
	acked, end int64 // offsets in the connection's byte stream: acknowledged so far, and the end of the tracked bytes
}

// nextCheck returns when to call check.
func (d *delivery) nextCheck(now, timeout time.Duration) time.Duration {
	if d.checked && d.acked == d.end {
		return never
	}
	if d.checkAt == 0 {
		d.checkAt = now + timeout/checksPerTimeout
	}
	return d.checkAt
}

// check returns how many of the tracked bytes the client c has acknowledged since the last check.
func (d *delivery) check(c *client) int {
	q := loop.SendQueueOf(int(c.fd))
	d.checkAt = 0
	if !d.checked {
		*d = delivery{checked: true, acked: q.Acked, end: q.Acked + q.Undelivered + int64(c.unwritten())}
	}
	before := d.acked
	d.acked = min(q.Acked, d.end)
	return int(d.acked - before)
}

// unwritten returns how many bytes the connection's TLS and HTTP/2 layers have not yet written to the socket.
func (c *client) unwritten() (n int) {
	if s := c.via.tls; s != nil {
		n += len(s.ciphertext) - s.written
	}
	if h := c.via.h2; h != nil {
		n += len(h.conn.Out)
	}
	return n
}

// clientKeepsUp reports whether the exchange should go on waiting for the client. It counts newly acknowledged bytes as
// progress, and compares the client's lag behind the minimum rate with the timeout.
func (x *exchange) clientKeepsUp() bool {
	if !x.clientRate.waiting {
		return false
	}
	timeout, minRate := x.clientLimits()
	x.clientRate.moved += x.delivery.check(x.c.conn())
	x.clientRate.advance(x.w.Now(), true, minRate)
	return x.clientRate.lag < timeout
}

// A reprieve postpones the timeout of a connection while its client is still receiving data, and takes over the
// connection's timer for that. If the socket were closed too early, the kernel would answer the client's next bytes
// with a reset, which destroys all undelivered data.
type reprieve struct {
	c       *client
	timeout time.Duration // how far the client may fall behind minRate
	minRate int
	// then is the timeout that starts once all bytes are delivered. If it is 0, the reprieve lasts for as long as bytes
	// move.
	then time.Duration

	moved int64
	rate  rateMeter
}

// grantReprieve is called when the connection's timer has expired. It reports whether the client gets more time.
func (c *client) grantReprieve() bool {
	cfg := &c.f.view.Load().cfg
	r := reprieve{c: c, timeout: cfg.Timeouts.Client, minRate: cfg.Limits.MinRate}
	switch {
	case c.refused != notRefused:
		return false
	case c.phase == phaseLinger || c.phase == phaseUpload:
		r.then = lingerTime
	case c.phase == phaseTunnel:
		idle := c.x.view.cfg.Timeouts.Tunnel
		r = reprieve{c: c, timeout: idle, minRate: -1, then: idle}
	case c.phase == phaseHead && c.x == nil && c.served:
		r.then = cfg.Timeouts.Idle
	default:
		return false
	}
	q := loop.SendQueueOf(int(c.fd))
	if q.Undelivered == 0 || q.Stalled >= r.timeout {
		return false
	}
	r.rate.lag = q.Stalled
	new(r).begin()
	return true
}

func (r *reprieve) begin() {
	r.moved = loop.Moved(int(r.c.fd))
	r.rate.advance(r.c.w.Now(), true, r.minRate)
	r.arm()
}

func (r *reprieve) arm() {
	c := r.c
	c.w.Wheel.Set(&c.timer, r, c.w.Now()+min(r.timeout/checksPerTimeout, r.timeout-r.rate.lag))
}

// Expired implements loop.Expirer.
func (r *reprieve) Expired() {
	c := r.c
	moved := loop.Moved(int(c.fd))
	r.rate.moved = int(moved - r.moved)
	r.moved = moved
	r.rate.advance(c.w.Now(), true, r.minRate)
	switch {
	case r.then != 0 && loop.SendQueueOf(int(c.fd)).Undelivered == 0:
		c.w.Wheel.Set(&c.timer, c, c.w.Now()+r.then)
	case r.rate.lag >= r.timeout:
		c.timedOut()
	default:
		r.arm()
	}
}

// A pendingReset ends a connection in phaseCut once the written bytes are delivered, or the client has stalled. It
// takes over the connection's timer.
type pendingReset struct {
	c       *client
	since   time.Duration
	timeout time.Duration // how long the client may go without acknowledging any bytes
	inOrder bool          // close without a reset if the client receives all bytes
}

const (
	// minResetCheck and maxResetCheck bound the time between two looks at the send queue of a connection in phaseCut.
	minResetCheck = 10 * time.Millisecond
	maxResetCheck = time.Second
	// A client in phaseCut may send a little, such as pings, while it reads the rest of the response. It gets the reset
	// immediately, and so learns that nobody reads its bytes, in two cases: if it sends more than cutKiB in total, or
	// if it sends anything after acknowledging nothing for cutStall.
	//
	// During a drain, cutStall is also how long a client may acknowledge nothing before it is reset.
	cutKiB   = 16
	cutStall = 3 * time.Second
)

// resetAfterDelivery tells the client by a reset that its stream was cut. A reset destroys the bytes that the kernel
// still holds for the client, so it is delayed for as long as the client keeps receiving them.
func (c *client) resetAfterDelivery(timeout time.Duration) {
	c.dropExchange()
	c.phase = phaseCut
	c.w.ResetLater(int(c.fd)) // from now on, any close of the socket sends a reset
	(&pendingReset{c: c, since: c.w.Now(), timeout: timeout}).Expired()
}

// closeAfterDelivery ends a connection whose client can tell from the framing that its response was cut. A client that
// stops receiving gets a reset, since the kernel would otherwise go on sending for minutes, and hold up a drain.
func (c *client) closeAfterDelivery(timeout time.Duration) {
	c.dropExchange()
	c.phase = phaseCut
	c.w.CloseWrite(int(c.fd))
	(&pendingReset{c: c, since: c.w.Now(), timeout: timeout, inOrder: true}).Expired()
}

// Expired implements loop.Expirer.
func (r *pendingReset) Expired() {
	c, fd, now := r.c, int(r.c.fd), r.c.w.Now()
	c.w.Push(fd)
	timeout := r.timeout
	if c.draining() || c.f.retired.Load() {
		timeout = min(timeout, cutStall)
	}
	switch q := loop.SendQueueOf(fd); {
	case q.Undelivered > 0 && q.Stalled < timeout:
		c.w.Wheel.Set(&c.timer, r, now+min(max(minResetCheck, (now-r.since)/checksPerTimeout), maxResetCheck))
	case q.Undelivered == 0 && r.inOrder:
		c.close()
	default:
		c.resetNow()
	}
}

// drainBeforeReset reads and drops what a client sends in phaseCut.
func (c *client) drainBeforeReset() bool {
	if !c.readable {
		return false
	}
	ok := c.discard()
	if ok && (c.drained > cutKiB || loop.SendQueueOf(int(c.fd)).Stalled > cutStall) {
		c.resetNow()
	}
	return ok
}
