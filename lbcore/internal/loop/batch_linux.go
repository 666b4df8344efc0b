package loop

import (
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A busy loop spends much of its time on entering and leaving the kernel, above all in virtual machines. So in a round
// (one iteration of the loop) with several events, it batches its small reads and writes with io_uring:
//
//   - Sockets are read before their handlers are called, and [Loop.Receive] hands out the result. This is done
//     for sockets that had little to read the last time.
//   - [Loop.Write] collects small pieces, and sends them when there are enough of them, or when the round ends.
//
// The methods below keep the order of all bytes, so that a handler sees no difference. Without io_uring, each read or
// write is an immediate system call.
const (
	fewWrites    = 16               // the most writes in one batch; a larger batch would keep the peers waiting
	pieceSize    = 4 << 10          // the most bytes in one batched read or write
	flushTimeout = 30 * time.Second // a closingSocket is given up if its peer acknowledges nothing for this long
)

// FewEvents is the threshold for batching: only a round with more events than this uses io_uring. Tests change it.
var FewEvents = 1

// batches has the reads and writes of one round.
type batches struct {
	ring    *ring // nil if io_uring is unavailable or has failed
	on      bool  // the current round uses the ring
	sockets []socket
	reads   []batchOp
	writes  []batchOp
	gotten  func(i int, result int32)
	sent    func(i int, result int32)
}

// socket is the loop's state for one descriptor. It is stored in batches.sockets, indexed by the descriptor's number.
type socket struct {
	registered bool  // the descriptor is registered with the loop
	small      bool  // the last read returned less than pieceSize, so the next read may be batched
	guarded    bool  // see Loop.Guard
	wasReset   bool  // a write has met the peer's reset: see Loop.EndOf
	read       uint8 // 1 + the index of the socket's operation in batches.reads; 0 if there is none
	write      uint8 // the same for batches.writes
	ack        ackState
	leftover   *leftover // data left over from an earlier round; usually nil
}

// leftover holds the data of a socket that was not delivered by the end of a round.
type leftover struct {
	in   prefetched
	out  []byte // bytes that Write accepted, but for which the socket had no room
	last bool   // CloseWrite is due once out has been written
}

// prefetched are bytes that were read before a handler asked for them.
type prefetched struct {
	data  []byte
	errno syscall.Errno // the error to report after data has been handed out
	more  bool          // the kernel may hold more bytes for this socket
}

type batchOp struct {
	prefetched
	fd   int32
	done bool // the kernel has made the call
	room []byte
}

// begin sets up the io_uring. That fails on old kernels, and where a container or the administrator has disabled
// io_uring. The loop then works without batching.
func (b *batches) begin() {
	ring, err := newRing(batch)
	if err != nil {
		return
	}
	b.ring = ring
	pieces, room := make([]batchOp, batch+fewWrites), make([]byte, (batch+fewWrites)*pieceSize)
	for i := range pieces {
		pieces[i].room = room[i*pieceSize : (i+1)*pieceSize]
	}
	b.reads, b.writes = pieces[:0:batch], pieces[batch:batch]
	b.gotten = func(i int, result int32) {
		p := &b.reads[i]
		p.done = true
		p.prefetched = prefetched{data: p.room[:max(result, 0)], errno: syscall.Errno(max(-result, 0)), more: result == pieceSize}
	}
	b.sent = func(i int, result int32) {
		p := &b.writes[i]
		if p.done = true; result >= 0 {
			p.data = p.data[result:]
		} else if syscall.Errno(-result) != unix.EAGAIN {
			p.data = nil // the connection is gone, as its next event will tell
			b.sockets[p.fd].wrote(0, syscall.Errno(-result))
		}
	}
}

// end closes the ring. From then on, the loop makes each system call by itself.
func (b *batches) end() {
	if b.ring != nil {
		b.ring.close()
		b.ring = nil
	}
}

func (b *batches) socket(fd int) *socket {
	if fd >= len(b.sockets) {
		b.sockets = append(b.sockets, make([]socket, fd+batch-len(b.sockets))...)
	}
	return &b.sockets[fd]
}

// held returns what was read ahead from a socket, or nil.
func (b *batches) held(s *socket) *prefetched {
	switch {
	case s.read != 0:
		return &b.reads[s.read-1].prefetched
	case s.leftover != nil && !s.leftover.in.empty():
		return &s.leftover.in
	}
	return nil
}

func (a *prefetched) empty() bool {
	return len(a.data) == 0 && (a.errno == 0 || a.errno == unix.EAGAIN)
}

// readAhead begins a round with n events. If the round uses the ring, it reads in one batch from the readable sockets
// that had little to read the last time.
func (l *Loop) readAhead(n int) {
	b := &l.batches
	if b.on = b.ring != nil && n > FewEvents; !b.on {
		return
	}
	for i := range l.events[:n] {
		ev := &l.events[i]
		e := l.lookup(tokenOf(ev))
		if e == nil || ev.Events&uint32(Readable) == 0 {
			continue
		}
		if s := b.socket(int(e.fd)); s.small && s.leftover == nil {
			k := len(b.reads)
			b.reads = b.reads[:k+1]
			p := &b.reads[k]
			p.fd, p.done = e.fd, false
			b.ring.add(ringReceive, e.fd, p.room, k)
			s.read = uint8(k + 1)
		}
	}
	if len(b.reads) > 0 && b.ring.run(b.gotten) != 0 {
		b.end()
	}
	for i := range b.reads {
		if p := &b.reads[i]; !p.done {
			b.sockets[p.fd].read = 0
		}
	}
}

// finishRound sends the collected writes, and saves the bytes that were read ahead but that no handler has asked for.
func (l *Loop) finishRound() {
	b := &l.batches
	if !b.on {
		return
	}
	l.send()
	for i := range b.reads {
		p := &b.reads[i]
		s := &b.sockets[p.fd]
		if s.read != uint8(i+1) { // Receive has handed out the result, or the socket is closed
			continue
		}
		s.read, s.small = 0, false
		if !p.empty() {
			s.keep().in = prefetched{data: slices.Clone(p.data), errno: p.errno, more: true}
		}
	}
	b.reads, b.on = b.reads[:0], false
}

func (s *socket) keep() *leftover {
	if s.leftover == nil {
		s.leftover = new(leftover)
	}
	return s.leftover
}

// Receive is like the function [Receive], for a socket of this loop. It first returns the bytes that were read ahead.
func (l *Loop) Receive(fd int, buf []byte) (n int, errno syscall.Errno) {
	if n, errno = l.receive(fd, buf); n == 0 && errno == 0 {
		errno = l.EndOf(fd)
	}
	return n, errno
}

// EndOf returns how a connection has ended on which a read has found the end of the stream: ECONNRESET, or 0 for an
// orderly end. The kernel reports a reset only once. After a write has met it, a read finds what looks like an orderly end.
func (l *Loop) EndOf(fd int) syscall.Errno {
	if l.batches.socket(fd).wasReset {
		return unix.ECONNRESET
	}
	return 0
}

// wrote notes the result of a write, and returns it.
func (s *socket) wrote(n int, errno syscall.Errno) (int, syscall.Errno) {
	s.wasReset = s.wasReset || errno == unix.ECONNRESET
	return n, errno
}

func (l *Loop) receive(fd int, buf []byte) (n int, errno syscall.Errno) {
	s := l.batches.socket(fd)
	if a := l.batches.held(s); a != nil {
		n = copy(buf, a.data)
		s.received(n)
		if a.data = a.data[n:]; len(a.data) > 0 || n > 0 && a.errno != 0 {
			return n, 0
		}
		more, errno := a.more, a.errno
		if s.read, a.errno = 0, 0; !more || errno != 0 || n == len(buf) {
			return n, errno
		}
	}
	k, errno := Receive(fd, buf[n:])
	s.received(k)
	s.small = s.registered && errno == 0 && 0 < k && n+k < pieceSize
	if n > 0 && errno != 0 {
		if errno != unix.EAGAIN {
			s.keep().in = prefetched{errno: errno, more: true}
		}
		errno = 0
	}
	return n + k, errno
}

// Holds reports whether the loop has read ahead bytes, or an error, that Receive has not returned yet.
func (l *Loop) Holds(fd int) bool {
	a := l.batches.held(l.batches.socket(fd))
	return a != nil && !a.empty()
}

// Direct stops the loop from reading ahead on a socket. Call it before reading the socket by other means than Receive,
// such as splice.
func (l *Loop) Direct(fd int) { l.batches.socket(fd).small = false }

// Write is like the function [Write], for a socket of this loop. It may collect a small write, and send it later in the
// round.
func (l *Loop) Write(fd int, buf []byte) (n int, errno syscall.Errno) {
	b := &l.batches
	s := b.socket(fd)
	s.ack = ackSent
	collect := b.on && s.registered && len(buf) <= pieceSize
	if collect && s.write != 0 {
		if p := &b.writes[s.write-1]; len(p.data)+len(buf) <= pieceSize {
			p.data = append(p.data, buf...)
			return len(buf), 0
		}
	}
	if !l.Push(fd) {
		return 0, unix.EAGAIN
	}
	if !collect {
		return s.wrote(Write(fd, buf))
	}
	if len(b.writes) == fewWrites {
		l.send()
	}
	k := len(b.writes)
	b.writes = b.writes[:k+1]
	p := &b.writes[k]
	p.fd, p.done, p.data = int32(fd), false, append(p.room[:0], buf...)
	s.write = uint8(k + 1)
	return len(buf), 0
}

// WriteLast is like the function [WriteLast], for a socket of this loop. It first sends what Write has collected.
func (l *Loop) WriteLast(fd int, buf []byte) (n int, errno syscall.Errno) {
	if !l.Push(fd) {
		return 0, unix.EAGAIN
	}
	return l.batches.socket(fd).wrote(WriteLast(fd, buf))
}

// CloseWrite is like the function [CloseWrite], for a socket of this loop. It takes effect after the bytes that Write
// has accepted are written.
func (l *Loop) CloseWrite(fd int) {
	if !l.Push(fd) {
		l.batches.socket(fd).leftover.last = true
		return
	}
	l.batches.socket(fd).closeWrite(fd)
}

// Reset is like the function [Reset], for a socket of this loop. It first tries once to send the bytes that Write has
// collected, and drops those for which the socket has no room.
func (l *Loop) Reset(fd int) {
	if !l.Push(fd) {
		l.batches.socket(fd).leftover.out = nil
	}
	l.ResetLater(fd)
}

// Drain moves the bytes in a pipe to a socket of this loop: see [Pipe.Drain].
func (l *Loop) Drain(p *Pipe, fd int) (n int, errno syscall.Errno) {
	if !l.Push(fd) {
		return 0, unix.EAGAIN
	}
	s := l.batches.socket(fd)
	s.ack = ackSent
	return s.wrote(p.Drain(fd))
}

// Push sends what Write has collected for a socket, and reports whether the socket took all of it.
func (l *Loop) Push(fd int) bool {
	s := l.batches.socket(fd)
	if s.write != 0 {
		l.send()
	}
	return s.leftover == nil || s.flush(fd)
}

// flush writes the bytes for which the socket had no room, and reports whether all are written.
func (s *socket) flush(fd int) bool {
	o := s.leftover
	if len(o.out) == 0 {
		return true
	}
	n, errno := s.wrote(Write(fd, o.out))
	if errno != 0 && errno != unix.EAGAIN {
		n = len(o.out) // drop the bytes: the connection is gone, as its next event will tell
	}
	if o.out = o.out[n:]; len(o.out) > 0 {
		return false
	}
	if o.last {
		s.closeWrite(fd)
	}
	return true
}

// send makes the writes that were collected.
func (l *Loop) send() {
	b := &l.batches
	if len(b.writes) == 0 {
		return
	}
	if len(b.writes) == 1 { // a single write costs less without the ring
		n, errno := Write(int(b.writes[0].fd), b.writes[0].data)
		b.sent(0, int32(n)-int32(errno))
	} else if b.ring != nil {
		for i := range b.writes {
			b.ring.add(ringSend, b.writes[i].fd, b.writes[i].data, i)
		}
		if b.ring.run(b.sent) != 0 {
			b.end()
		}
	}
	for i := range b.writes {
		p := &b.writes[i]
		s := &b.sockets[p.fd]
		if s.write = 0; len(p.data) > 0 {
			s.keep().out = slices.Clone(p.data)
			if !p.done {
				s.flush(int(p.fd))
			}
		}
	}
	b.writes = b.writes[:0]
}

// closingSocket is the handler of a socket whose owner has closed it while the loop still had bytes to write. It closes
// the descriptor once they are written, the connection breaks, or flushTimeout passes without progress.
type closingSocket struct {
	loop  *Loop
	token Token
	timer Timer
	acked int64 // how many bytes the peer had acknowledged when the timer was set
}

// deferClose turns the socket of an entry into a closingSocket, if it still has bytes to write.
func (l *Loop) deferClose(t Token, e *entry) bool {
	if _, late := e.handler.(*closingSocket); late || l.Push(int(e.fd)) {
		return false
	}
	d := &closingSocket{loop: l, token: t, acked: SendQueueOf(int(e.fd)).Acked}
	e.handler = d
	l.Wheel.Set(&d.timer, d, l.now+flushTimeout)
	return true
}

// Ready implements Handler. The loop has already tried to write the leftover bytes before it calls Ready.
func (d *closingSocket) Ready(ev Events) {
	if e := d.loop.lookup(d.token); ev&Broken != 0 || d.loop.Push(int(e.fd)) {
		d.close()
	}
}

// Expired implements Expirer.
func (d *closingSocket) Expired() {
	acked := SendQueueOf(int(d.loop.lookup(d.token).fd)).Acked
	if acked == d.acked {
		d.close()
		return
	}
	d.acked = acked
	d.loop.Wheel.Set(&d.timer, d, d.loop.now+flushTimeout)
}

func (d *closingSocket) close() {
	d.loop.Wheel.Stop(&d.timer)
	d.loop.Close(d.token)
}
