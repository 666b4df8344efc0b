package lbcore

import (
	"math"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// Written is not delivered. The kernel takes megabytes, and asks for more only when a third of them has gone, which takes
// minutes on a slow line. So a timer that waits for a client goes by what the client has acknowledged. No event reports
// that, so the timer asks the kernel now and then. A client that keeps nobody waiting costs no system call.

const (
	// checksPerTimeout is how often the kernel is asked within the time that a client has.
	checksPerTimeout = 16
	// never is later than any deadline.
	never = time.Duration(math.MaxInt64)
)

// delivery follows the bytes that were written before a wait began. Later ones do not count, since they belong to other
// streams. Each write resets it to the zero value.
type delivery struct {
	checkAt    time.Duration
	checked    bool
	acked, end int64 // positions among all bytes of the connection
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

// check returns how many of the bytes the connection c has delivered since the last check.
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

// unwritten returns how many bytes the connection's TLS and HTTP/2 hold for the kernel.
func (c *client) unwritten() (n int) {
	if s := c.via.tls; s != nil {
		n += len(s.ciphertext) - s.written
	}
	if h := c.via.h2; h != nil {
		n += len(h.conn.Out)
	}
	return n
}

// clientKeepsUp credits the client with what it has acknowledged, and reports whether it has time left.
func (x *exchange) clientKeepsUp() bool {
	if !x.clientRate.waiting {
		return false
	}
	timeout, minRate := x.clientLimits()
	x.clientRate.moved += x.delivery.check(x.c.conn())
	x.clientRate.advance(x.w.Now(), true, minRate)
	return x.clientRate.lag < timeout
}

// A reprieve takes over the timer of a connection that is due to end, while its client still receives. A socket that
// is closed too early responds to the client's next bytes with a reset, which destroys all that is under way.
type reprieve struct {
	c       *client
	timeout time.Duration // how far the client may fall behind minRate
	minRate int
	// then is the time that begins anew when all is delivered. If it is 0, the reprieve lasts for as long as bytes move.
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

// A pendingReset takes over the timer of a connection in phaseCut.
type pendingReset struct {
	c       *client
	since   time.Duration
	timeout time.Duration // how long the client may take nothing
	inOrder bool          // a client that takes all needs no reset
}

const (
	// These bound the time between two looks at such a connection.
	minResetCheck = 10 * time.Millisecond
	maxResetCheck = time.Second
	// Its client may still send some pings while it reads. If it sends more than cutKiB, or has taken nothing for cutStall,
	// it must learn at once that nobody gets its bytes. Nor does a drain wait longer than cutStall for a client that takes nothing.
	cutKiB   = 16
	cutStall = 3 * time.Second
)

// resetAfterDelivery tells the client that its stream was cut. A reset destroys what the kernel still holds for the client,
// so it waits for as long as the client takes that.
func (c *client) resetAfterDelivery(timeout time.Duration) {
	c.dropExchange()
	c.phase = phaseCut
	c.w.ResetLater(int(c.fd)) // whatever closes it from now on
	(&pendingReset{c: c, since: c.w.Now(), timeout: timeout}).Expired()
}

// closeAfterDelivery ends a connection whose client can tell by itself that its response was cut. It resets one that takes
// nothing, since the kernel would otherwise go on sending for minutes, and hold up a drain.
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
