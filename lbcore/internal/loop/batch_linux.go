package loop

import (
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A busy loop spends much of its time on entering and leaving the kernel, above all in virtual machines. So in
// a round with several events, it makes its small reads and writes together, by a ring:
//
//   - Sockets are read before their handlers are called, and [Loop.Receive] hands out the result. This is done
//     for sockets that had little to read the last time.
//   - [Loop.Write] collects small pieces, and sends them when there are enough of them, or when the round ends.
//
// The methods below keep the order of all bytes, so that a handler sees no difference. Without io_uring, each
// call is made at once.
const (
	fewWrites    = 16               // sent together; more would keep the other side waiting
	pieceSize    = 4 << 10          // the most that one of these reads or writes moves
	flushTimeout = 30 * time.Second // for the peer of a closingSocket to acknowledge anything
)

// FewEvents is the number of events up to which a round makes each call by itself. Tests change it.
var FewEvents = 1

// batches has the reads and writes of one round.
type batches struct {
	ring    *ring // nil: there is none
	on      bool  // this round uses it
	sockets []socket
	reads   []batchOp
	writes  []batchOp
	gotten  func(i int, result int32)
	sent    func(i int, result int32)
}

// socket is what the loop knows about a descriptor. The descriptor's number is its index.
type socket struct {
	registered bool  // it is registered
	small      bool  // it had little to read the last time
	guarded    bool  // see Loop.Guard
	read       uint8 // 1 + its place in reads; 0: it has none
	write      uint8 // the same in writes
	ack        ackState
	leftover   *leftover // what a round has left behind, which is rare
}

// leftover is the state that outlives its round.
type leftover struct {
	in   prefetched
	out  []byte // the socket had no room for it
	last bool   // the end of the stream comes after out
}

// prefetched are bytes that were read before a handler asked for them.
type prefetched struct {
	data  []byte
	errno syscall.Errno // follows data
	more  bool          // the socket may have more
}

type batchOp struct {
	prefetched
	fd   int32
	done bool // the kernel has made the call
	room []byte
}

// begin asks the kernel for a ring. Old kernels, containers and careful administrators refuse it.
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
		}
	}
}

// end makes the loop make each call at once from now on.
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

// readAhead begins a round with n events.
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

// finishRound ends a round.
func (l *Loop) finishRound() {
	b := &l.batches
	if !b.on {
		return
	}
	l.send()
	for i := range b.reads {
		p := &b.reads[i]
		s := &b.sockets[p.fd]
		if s.read != uint8(i+1) { // it was handed out, or the socket is closed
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

// Receive is the function of the same name, for a socket of this loop.
func (l *Loop) Receive(fd int, buf []byte) (n int, errno syscall.Errno) {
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

// Holds reports whether Receive has bytes that the socket no longer has.
func (l *Loop) Holds(fd int) bool {
	a := l.batches.held(l.batches.socket(fd))
	return a != nil && !a.empty()
}

// Direct must be called before a socket is read by other means than Receive.
func (l *Loop) Direct(fd int) { l.batches.socket(fd).small = false }

// Write is the function of the same name, for a socket of this loop.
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
		return Write(fd, buf)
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

// WriteLast is the function of the same name, for a socket of this loop.
func (l *Loop) WriteLast(fd int, buf []byte) (n int, errno syscall.Errno) {
	if !l.Push(fd) {
		return 0, unix.EAGAIN
	}
	return WriteLast(fd, buf)
}

// CloseWrite is the function of the same name, for a socket of this loop.
func (l *Loop) CloseWrite(fd int) {
	if !l.Push(fd) {
		l.batches.socket(fd).leftover.last = true
		return
	}
	l.batches.socket(fd).closeWrite(fd)
}

// Reset is the function of the same name, for a socket of this loop.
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
	l.batches.socket(fd).ack = ackSent
	return p.Drain(fd)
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
	n, errno := Write(fd, o.out)
	if errno != 0 && errno != unix.EAGAIN {
		n = len(o.out) // as in sent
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

// closingSocket is a socket that was closed before it had taken all bytes. It is really closed when it has taken them.
type closingSocket struct {
	loop  *Loop
	token Token
	timer Timer
	acked int64 // when the timer was set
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

// Ready implements Handler. If possible, the bytes that were left have been written before this call.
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
