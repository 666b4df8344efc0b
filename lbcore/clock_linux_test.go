package lbcore_test

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// These timeouts differ from each other and from the defaults, so the time of an event shows which one has caused it.
const (
	halfCloseTimeout   = 3 * time.Second
	headerTimeout      = 7 * time.Second
	handshakeTimeout   = 9 * time.Second
	backendIdleTimeout = 13 * time.Second
	clientTimeout      = 21 * time.Second
	idleTimeout        = 50 * time.Second
	connectTimeout     = 55 * time.Second // the kernel gets this one and the next too, and counts them in real time
	serverTimeout      = 5 * time.Minute
	tunnelTimeout      = 2 * time.Hour
)

func distinctTimeouts(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	f.Timeouts = lbcore.FrontendTimeouts{
		Header: headerTimeout, Handshake: handshakeTimeout, Idle: idleTimeout, Client: clientTimeout, HalfClose: halfCloseTimeout, Tunnel: tunnelTimeout,
	}
	p.Timeouts = lbcore.PoolTimeouts{Connect: connectTimeout, Server: serverTimeout, Idle: backendIdleTimeout}
}

// advance lets d pass. Before that the loops handle all that has reached them, and afterwards all timers that are due.
func (l *testbed) advance(d time.Duration) {
	lbcore.Settle(l.Proxy)
	l.clock.Advance(d)
	lbcore.Settle(l.Proxy)
}

// after lets d pass, and checks that something happens then and not before.
func (l *testbed) after(d time.Duration, what string, happened func() bool) {
	l.t.Helper()
	if l.advance(d - 1); happened() {
		l.t.Fatalf("%s before %v", what, d)
	}
	l.advance(1)
	testenv.Until(l.t, what+" after "+d.String(), happened)
}

// acceptSilentClients stops the kernel from holding a client back until it sends, which it would do in real time.
func (l *testbed) acceptSilentClients() {
	l.t.Helper()
	for _, fd := range l.fds {
		must(l.t, unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 0))
	}
}

// waitStalled waits until the proxy leaves bytes in the kernel although it has nothing else to do.
func (l *testbed) waitStalled() {
	l.t.Helper()
	taken := func() uint64 { return l.counters().BytesIn + l.poolState().Backends[0].Counters.BytesIn }
	testenv.Until(l.t, "the flow stops", func() bool {
		before, unread := taken(), lbcore.Unread(l.Proxy)
		lbcore.Settle(l.Proxy)
		return before > 0 && unread > 0 && taken() == before
	})
}

// control calls f with the connection's descriptor, unless it is closed.
func (c *rawConn) control(f func(fd int)) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) })
	}
}

// readable reports whether bytes or the end of the connection have come.
func (c *rawConn) readable() bool { return c.r.Buffered() > 0 || c.has(unix.POLLIN) }

// delivered reports whether the peer's kernel has acknowledged all that was sent, including the end of the stream.
func (c *rawConn) delivered() (yes bool) {
	c.control(func(fd int) {
		n, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
		yes = n == 0 && err == nil
	})
	return yes
}

// hungUp reports whether the peer has ended its stream, whatever came before.
func (c *rawConn) hungUp() bool { return c.has(unix.POLLRDHUP) }

func (c *rawConn) has(events int16) (yes bool) {
	c.control(func(fd int) {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: events}}, 0)
		yes = n > 0
	})
	return yes
}
