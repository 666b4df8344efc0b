package lbcore

import (
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"golang.org/x/sys/unix"
)

// When a balancer's host falls silent, its peer resets idle HTTP connections sooner than others. So they carry a mark that
// shows in the kernel's list of sockets (sock_diag(7)), which outlasts any process and needs no message.
//
// The mark is IP_BIND_ADDRESS_NO_PORT, an option without any effect on a connected socket. Connections inherit it from the
// listener, and lose it only while a request lasts or a tunnel is open. So a short request costs no system call.

// lastingAfter is the age from which a request that waits for its backend counts as lasting. The first check of its
// silence wakes it just after that.
const lastingAfter = unackedAfter - 10*time.Millisecond

func markIdle(fd int, idle bool) {
	mark := 0
	if idle {
		mark = 1
	}
	loop.SetInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, mark)
}

// setLasting takes the mark from the client's connection, or gives it back.
func (c *client) setLasting(lasting bool) {
	if c.has(flagLasting) != lasting {
		c.flags ^= flagLasting
		markIdle(int(c.fd), !lasting)
	}
}

// mayLast reports whether the exchange has lasted, or waits for something without a timer that would show that.
func (x *exchange) mayLast() bool {
	awaitsResponse := x.up != nil && x.toBackend.done && !x.gotResponseByte
	return !awaitsResponse || x.w.Now()-x.rec.startAt >= lastingAfter
}
