package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// loop is one thread that does everything: it starts requests that are due,
// continues every connection, and gives up requests that take too long. No
// goroutine waits for another one, so the recorded times are those at which things
// happened.
type loop struct {
	*Load
	ctx   context.Context
	epoll int
	timer int
	addr  unix.SockaddrInet4
	buf   [16 << 10]byte

	next  time.Duration // when the next request is due
	woke  time.Duration // when the thread last came to look
	away  time.Duration // how long it has waited for the processor, in all
	conns map[int]*conn // open, by descriptor
	order []*conn       // the same, oldest first; closed ones are skipped
}

// conn is the connection of one request. After the answer it stays open until the
// server closes it. So TIME_WAIT is on the server, and the client does not run out
// of ports.
type conn struct {
	fd   int
	req  Request
	away time.Duration // the loop's, at the start
	sent bool
	done bool // recorded
	shut bool // closed
	got  []byte
}

func (l *Load) run(ctx context.Context) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	lp := &loop{Load: l, ctx: ctx, conns: make(map[int]*conn)}
	lp.addr = unix.SockaddrInet4{Port: int(l.cfg.Target.Port()), Addr: l.cfg.Target.Addr().As4()}
	var err error
	if lp.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return os.NewSyscallError("epoll_create1", err)
	}
	defer unix.Close(lp.epoll)
	if lp.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC); err != nil {
		return os.NewSyscallError("timerfd_create", err)
	}
	defer unix.Close(lp.timer)
	tick := unix.NsecToTimespec(l.cfg.Interval.Nanoseconds())
	if err := unix.TimerfdSettime(lp.timer, 0, &unix.ItimerSpec{Interval: tick, Value: tick}, nil); err != nil {
		return os.NewSyscallError("timerfd_settime", err)
	}
	if err := lp.watch(lp.timer, unix.EPOLLIN); err != nil {
		return err
	}
	defer lp.closeAll()
	return lp.serve()
}

func (lp *loop) serve() error {
	lp.next = lp.log.Now()
	lp.woke = lp.next
	events := make([]unix.EpollEvent, 256)
	for lp.ctx.Err() == nil {
		n, err := unix.EpollWait(lp.epoll, events, -1)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("epoll_wait", err)
		}
		lp.recordStall(lp.log.Now())
		for _, ev := range events[:max(n, 0)] {
			if int(ev.Fd) == lp.timer {
				_, _ = unix.Read(lp.timer, lp.buf[:8])
				continue
			}
			if c := lp.conns[int(ev.Fd)]; c != nil {
				lp.move(c)
			}
		}
		lp.giveUp()
		lp.startDue(lp.log.Now())
		lp.log.setSettled(lp.settled())
	}
	return nil
}

// recordStall is called in each round, and the timer starts a round at each interval. If the thread did not get the
// processor in between, the answers that it waits for are not late because of that.
func (lp *loop) recordStall(now time.Duration) {
	if gone := now - lp.woke; gone > LateAfter+lp.cfg.Interval {
		lp.away += gone
	}
	lp.woke = now
}

// catchUp is how many overdue requests are sent at once.
const catchUp = 25

// startDue starts the requests that are due. It skips all but the latest catchUp of them.
func (lp *loop) startDue(now time.Duration) {
	for ; now-lp.next >= catchUp*lp.cfg.Interval; lp.next += lp.cfg.Interval {
		lp.refuse(Request{Due: lp.next, Start: now}, Skipped)
	}
	for ; lp.next <= now; lp.next += lp.cfg.Interval {
		lp.start(lp.next)
	}
}

// start begins the request that was due at that time.
func (lp *loop) start(due time.Duration) {
	req := Request{Due: due, Start: lp.log.Now()}
	if len(lp.conns) >= lp.cfg.MaxOpen {
		why := Overrun
		if lp.cfg.Paced {
			why = Skipped
		}
		lp.refuse(req, why)
		return
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		lp.refuse(req, Local)
		return
	}
	if err := unix.Connect(fd, &lp.addr); err != nil && !errors.Is(err, unix.EINPROGRESS) {
		unix.Close(fd)
		lp.refuse(req, KindOf(err))
		return
	}
	if err := lp.watch(fd, unix.EPOLLIN|unix.EPOLLOUT|unix.EPOLLRDHUP|unix.EPOLLET); err != nil {
		unix.Close(fd)
		lp.refuse(req, Local)
		return
	}
	c := &conn{fd: fd, req: req, away: lp.away}
	lp.conns[fd] = c
	lp.order = append(lp.order, c)
}

// move continues a connection as far as possible without waiting.
func (lp *loop) move(c *conn) {
	if !c.sent {
		if code, err := unix.GetsockoptInt(c.fd, unix.SOL_SOCKET, unix.SO_ERROR); err != nil || code != 0 {
			lp.fail(c, KindOf(unix.Errno(code)))
			return
		}
		// A fresh socket's buffer takes these hundred bytes whole or, while the
		// connection does not stand yet, refuses them.
		_, err := unix.Write(c.fd, lp.text)
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.ENOTCONN) {
			return
		}
		if err != nil {
			lp.fail(c, KindOf(err))
			return
		}
		c.sent = true
	}
	for !c.shut {
		n, err := unix.Read(c.fd, lp.buf[:])
		switch {
		case errors.Is(err, unix.EINTR):
		case errors.Is(err, unix.EAGAIN):
			return
		case err != nil && c.done:
			lp.close(c)
		case err != nil:
			lp.fail(c, KindOf(err))
		default:
			lp.received(c, lp.buf[:n])
		}
	}
}

// received handles the next bytes; no bytes mean the end of the stream.
func (lp *loop) received(c *conn, b []byte) {
	eof := len(b) == 0
	if !c.done {
		c.got = append(c.got, b...)
		if a := parse(c.got, eof, lp.cfg.NameHeader); a.done {
			c.req.Code, c.req.From = a.code, a.from
			lp.record(c, a.fail)
		}
	}
	if eof || c.req.Fail == Malformed {
		lp.close(c)
	}
}

// giveUp ends requests that are older than the timeout.
func (lp *loop) giveUp() {
	now := lp.log.Now()
	for len(lp.order) > 0 {
		c := lp.order[0]
		if !c.shut {
			if now-c.req.Start-(lp.away-c.away) < lp.cfg.Timeout {
				return
			}
			lp.fail(c, Timeout)
		}
		lp.order[0] = nil
		lp.order = lp.order[1:]
	}
}

// settled returns the due time of the oldest request that has not ended.
func (lp *loop) settled() time.Duration {
	for _, c := range lp.order {
		if !c.done {
			return c.req.Due
		}
	}
	return lp.next
}

// fail records the failure, unless the answer was already complete, and resets the
// connection, so that the kernel keeps nothing of it.
func (lp *loop) fail(c *conn, why Kind) {
	if !c.done {
		lp.record(c, why)
	}
	_ = unix.SetsockoptLinger(c.fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	lp.close(c)
}

func (lp *loop) record(c *conn, why Kind) {
	c.done, c.got = true, nil
	c.req.End, c.req.Fail = lp.log.Now(), why
	lp.log.add(c.req)
}

func (lp *loop) refuse(r Request, why Kind) {
	r.End, r.Fail = lp.log.Now(), why
	lp.log.add(r)
}

func (lp *loop) close(c *conn) {
	c.shut = true
	delete(lp.conns, c.fd)
	unix.Close(c.fd)
}

func (lp *loop) closeAll() {
	for _, c := range lp.conns {
		lp.close(c)
	}
}

func (lp *loop) watch(fd int, events uint32) error {
	ev := unix.EpollEvent{Events: events, Fd: int32(fd)}
	if err := unix.EpollCtl(lp.epoll, unix.EPOLL_CTL_ADD, fd, &ev); err != nil {
		return fmt.Errorf("epoll_ctl: %w", err)
	}
	return nil
}
