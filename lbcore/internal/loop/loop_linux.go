package loop

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// MaxSleep bounds one sleep of an idle loop; so its progress word moves at
	// least this often.
	MaxSleep = 200 * time.Millisecond
	// batch bounds the events, and the calls of Again, of one round, so that the
	// progress word moves often enough on a busy loop too: a handler may move a
	// megabyte, which takes about half a millisecond.
	batch = 64
)

// Events says what happened to a descriptor. It may report too much (spurious), but never too little.
type Events uint32

// The events. HangUp means that the peer has sent its end of stream; Broken,
// that the connection is gone in both directions. Again is no event of the
// descriptor: it answers Loop.Again.
const (
	Readable Events = unix.EPOLLIN
	Writable Events = unix.EPOLLOUT
	HangUp   Events = unix.EPOLLRDHUP
	Broken   Events = unix.EPOLLERR | unix.EPOLLHUP
	Again    Events = 1 << 31
)

// Handler gets the events of one descriptor.
type Handler interface{ Ready(Events) }

// Token names a registered descriptor. The zero value names none.
type Token uint64

// Trigger says when a descriptor reports its events.
type Trigger uint32

// Edge reports each change once, in both directions. Level reports for as long as the descriptor is readable
// (for listeners).
const (
	Edge  Trigger = unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET&0xffffffff
	Level Trigger = unix.EPOLLIN
)

type entry struct {
	handler Handler
	fd      int32
	gen     uint32
}

// entries is a list that grows in pieces. A slice that is copied as it grows would leave more garbage than all
// entries need.
type entries struct {
	pieces []*[entriesSize]entry
	n      uint32
}

const entriesSize = 256

func (s *entries) at(i uint32) *entry { return &s.pieces[i/entriesSize][i%entriesSize] }

// grow adds an entry and returns its index.
func (s *entries) grow() uint32 {
	if s.n%entriesSize == 0 {
		s.pieces = append(s.pieces, new([entriesSize]entry))
	}
	s.n++
	return s.n - 1
}

// Loop is one event loop. The package's rules say which goroutine may call what.
type Loop struct {
	Wheel *Wheel

	epoll    int
	wake     int // eventfd
	progress *uint64
	origin   time.Time
	now      time.Duration
	entries  entries
	free     []uint32 // indices of unused entries
	again    []Token
	redo     []Token // tokens of again whose turn it is
	events   []unix.EpollEvent
	batches  batches
	stopped  bool
	busy     bool        // there were events in the last round
	sleeps   atomic.Bool // it waits in park
	pulse    pulse

	door  int             // an epoll descriptor that the runtime polls: see park
	file  *os.File        // door
	raw   syscall.RawConn // door
	ajar  bool            // epoll is in door
	look  func(uintptr) bool
	found int           // events that look has found
	errno syscall.Errno // of look

	mu     sync.Mutex // guards posted and ended
	posted []func()
	ended  bool
}

// New makes a loop that counts its rounds in progress, if not nil.
func New(progress *uint64) (*Loop, error) {
	if progress == nil {
		progress = new(uint64)
	}
	l := &Loop{
		Wheel:    NewWheel(0),
		progress: progress,
		origin:   time.Now(),
		events:   make([]unix.EpollEvent, batch),
	}
	l.entries.grow() // entry 0 is the eventfd's
	var err error
	if l.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	if l.door, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		Close(l.epoll)
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	_ = unix.SetNonblock(l.door, true) // otherwise NewFile would not let the runtime poll it
	l.file, l.look = os.NewFile(uintptr(l.door), "epoll"), l.peek
	if l.wake, err = unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC); err != nil {
		Close(l.epoll)
		l.file.Close()
		return nil, os.NewSyscallError("eventfd", err)
	}
	if l.raw, err = l.file.SyscallConn(); err != nil {
		l.Discard()
		return nil, err
	}
	if err := l.control(unix.EPOLL_CTL_ADD, l.wake, 0, Level); err != nil {
		l.Discard()
		return nil, err
	}
	if err := l.pulse.register(l); err != nil {
		l.Discard()
		return nil, err
	}
	l.batches.begin()
	return l, nil
}

// Discard closes a loop that will not run.
func (l *Loop) Discard() {
	l.Close(l.pulse.token)
	l.batches.end()
	l.file.Close()
	Close(l.epoll)
	Close(l.wake)
}

// Origin is when the loop was made.
func (l *Loop) Origin() time.Time { return l.origin }

// Now is the time since the loop was made, as of the current round.
func (l *Loop) Now() time.Duration { return l.now }

// Register makes h the handler for the events of fd. The loop owns fd from now on.
func (l *Loop) Register(fd int, h Handler, t Trigger) (Token, error) {
	var i uint32
	if n := len(l.free); n > 0 {
		i, l.free = l.free[n-1], l.free[:n-1]
	} else {
		i = l.entries.grow()
	}
	e := l.entries.at(i)
	e.handler, e.fd = h, int32(fd)
	e.gen++
	token := Token(e.gen)<<32 | Token(i)
	if err := l.control(unix.EPOLL_CTL_ADD, fd, token, t); err != nil {
		e.handler = nil
		l.free = append(l.free, i)
		return 0, err
	}
	l.batches.socket(fd).known = true
	return token, nil
}

// Pause keeps a descriptor registered, but stops its events until Resume.
func (l *Loop) Pause(t Token) {
	_ = l.control(unix.EPOLL_CTL_MOD, int(l.entries.at(uint32(t)).fd), t, 0)
}

// Resume makes a paused descriptor report its events again.
func (l *Loop) Resume(t Token, tr Trigger) {
	_ = l.control(unix.EPOLL_CTL_MOD, int(l.entries.at(uint32(t)).fd), t, tr)
}

// Close closes a registered descriptor; its handler is not called again.
func (l *Loop) Close(t Token) {
	if e := l.lookup(t); e != nil && !l.owes(t, e) {
		*l.batches.socket(int(e.fd)) = socket{}
		Close(int(e.fd))
		e.handler = nil
		l.free = append(l.free, uint32(t))
	}
}

// Remove is Close for a descriptor that has a copy, here or in another process. The copy would keep the socket
// in epoll. Then a waiting connection would wake the loop for ever, and the same socket could not come back
// under the same number.
func (l *Loop) Remove(t Token) {
	if e := l.lookup(t); e != nil {
		_ = l.control(unix.EPOLL_CTL_DEL, int(e.fd), t, 0)
		l.Close(t)
	}
}

// Rounds is the progress word. It may be called from any goroutine.
func (l *Loop) Rounds() uint64 { return atomic.LoadUint64(l.progress) }

// Sleeps says whether the loop waits for something to do. It may be called from any goroutine.
func (l *Loop) Sleeps() bool { return l.sleeps.Load() }

// Again makes the loop call the handler with Again in the next round, after other descriptors have had their
// turn.
func (l *Loop) Again(t Token) { l.again = append(l.again, t) }

// Stop makes Run return after the current round.
func (l *Loop) Stop() { l.stopped = true }

// Post makes the loop call f on its own thread, soon. Any goroutine may call Post. Once Run has ended, it
// returns false and does not call f.
func (l *Loop) Post(f func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return false
	}
	l.posted = append(l.posted, f)
	one := uint64(1)
	_, _ = unix.Write(l.wake, (*[8]byte)(unsafe.Pointer(&one))[:])
	return true
}

// Run handles events until ctx ends or Stop is called, on a thread of its own,
// then closes every registered descriptor.
func (l *Loop) Run(ctx context.Context) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer l.end()
	defer context.AfterFunc(ctx, func() { l.Post(l.Stop) })()
	put := uint32(0) // rounds in which timers were put off
	for !l.stopped {
		atomic.AddUint64(l.progress, 1)
		n, err := l.wait()
		if err != nil {
			return err
		}
		l.busy = n > 0
		l.pulse.events += n
		l.now = time.Since(l.origin)
		l.readAhead(n)
		for i := range l.events[:n] {
			l.dispatch(&l.events[i])
		}
		l.runAgain()
		// A full batch means that more events are waiting. They come before the timers. Otherwise, after a
		// pause of the process, data that came in time would count as late.
		if put++; n < batch || put > l.entries.n/batch+1 {
			l.Wheel.Advance(l.now)
			put = 0
		}
		l.settle()
	}
	return nil
}

func tokenOf(ev *unix.EpollEvent) Token { return Token(uint32(ev.Pad))<<32 | Token(uint32(ev.Fd)) }

func (l *Loop) dispatch(ev *unix.EpollEvent) {
	t := tokenOf(ev)
	if t == 0 {
		l.runPosted()
		return
	}
	if e := l.lookup(t); e != nil {
		if left := l.batches.socket(int(e.fd)).left; left != nil && ev.Events&uint32(Writable) != 0 {
			left.pay(int(e.fd))
		}
		e.handler.Ready(Events(ev.Events))
	}
}

// runAgain calls the handlers that asked for it, in the order in which they asked.
func (l *Loop) runAgain() {
	n := min(len(l.again), batch)
	l.redo = append(l.redo[:0], l.again[:n]...)
	l.again = append(l.again[:0], l.again[n:]...)
	for _, t := range l.redo {
		if e := l.lookup(t); e != nil {
			e.handler.Ready(Again)
		}
	}
}

// lookup returns nil if the descriptor was closed.
func (l *Loop) lookup(t Token) *entry {
	e := l.entries.at(uint32(t))
	if e.gen != uint32(t>>32) || e.handler == nil {
		return nil
	}
	return e
}

func (l *Loop) runPosted() {
	var buf [8]byte
	_, _ = Read(l.wake, buf[:])
	l.mu.Lock()
	todo := l.posted
	l.posted = nil
	l.mu.Unlock()
	for _, f := range todo {
		f()
	}
}

// nap is how many milliseconds a loop that has just been busy sleeps without telling Go's scheduler. Giving the
// processor back and getting it again costs more than most requests. Other goroutines have a processor of their
// own, since GOMAXPROCS is more than the number of loops; the garbage collector interrupts the sleep by a
// signal.
const nap = 2

// wait returns the number of events. It does not sleep while there is work left.
func (l *Loop) wait() (int, error) {
	if len(l.again) > 0 {
		n, _ := l.poll(0, unix.RawSyscall6)
		return n, nil
	}
	sleep := l.Wheel.Next(time.Since(l.origin), MaxSleep)
	ms := int((sleep + time.Millisecond - 1) / time.Millisecond)
	if l.busy || ms == 0 {
		_ = l.open(false) // if it fails, sleeping costs more, and the next sleep tries again
		if ms > nap && l.pulse.beats() {
			n, e := l.poll(-1, unix.RawSyscall6)
			return n, failure(e)
		}
		n, e := l.poll(min(ms, nap), unix.RawSyscall6)
		if n > 0 || ms <= nap || e != 0 {
			return n, failure(e)
		}
		ms -= nap
	}
	l.pulse.rest()
	return l.park(ms)
}

// park sleeps like a goroutine that waits for a socket, since the runtime's poller can poll an epoll
// descriptor. In an idle process, a system call would cost more, because the runtime looks after threads in
// system calls every 20 µs. One of the runtime's timers would cost more, too, because it also wakes the
// runtime's monitor.
func (l *Loop) park(ms int) (int, error) {
	l.found, l.errno = 0, 0
	l.sleeps.Store(true)
	defer l.sleeps.Store(false)
	err := l.open(true)
	if err == nil {
		err = l.pulse.once(time.Duration(ms) * time.Millisecond)
	}
	if err == nil { // the thread that gets an event goes on with it: waking another one costs more than the round
		runtime.UnlockOSThread()
		err = l.raw.Read(l.look)
		runtime.LockOSThread()
	}
	if err != nil { // it cannot be polled here
		l.found, l.errno = l.poll(ms, unix.Syscall6)
	}
	return l.found, failure(l.errno)
}

// open makes the runtime's poller watch the loop's events, or stops that. It must not watch them while the loop
// is busy: each event of a socket would wake another thread as well, which made a small request cost 1.4 times
// as much.
func (l *Loop) open(ajar bool) error {
	if l.ajar == ajar {
		return nil
	}
	op := unix.EPOLL_CTL_DEL
	if ajar {
		op = unix.EPOLL_CTL_ADD
	}
	err := unix.EpollCtl(l.door, op, l.epoll, &unix.EpollEvent{Events: unix.EPOLLIN})
	if err == nil {
		l.ajar = ajar
	}
	return err
}

// peek is called by park each time that there may be events.
func (l *Loop) peek(uintptr) (done bool) {
	l.found, l.errno = l.poll(0, unix.RawSyscall6)
	return l.found > 0 || l.errno != 0
}

// failure returns nil if the call was interrupted by a signal.
func failure(e syscall.Errno) error {
	if e == 0 || e == unix.EINTR {
		return nil
	}
	return os.NewSyscallError("epoll_pwait", e)
}

func (l *Loop) poll(ms int, call func(trap, a1, a2, a3, a4, a5, a6 uintptr) (r1, r2 uintptr, err syscall.Errno)) (int, syscall.Errno) {
	n, _, e := call(unix.SYS_EPOLL_PWAIT, uintptr(l.epoll), uintptr(unsafe.Pointer(&l.events[0])), uintptr(len(l.events)), uintptr(ms), 0, 0)
	if e != 0 {
		return 0, e
	}
	return int(n), 0
}

func (l *Loop) control(op, fd int, t Token, tr Trigger) error {
	ev := unix.EpollEvent{Events: uint32(tr), Fd: int32(uint32(t)), Pad: int32(uint32(t >> 32))}
	_, _, e := unix.RawSyscall6(unix.SYS_EPOLL_CTL, uintptr(l.epoll), uintptr(op), uintptr(fd), uintptr(unsafe.Pointer(&ev)), 0, 0)
	if e != 0 {
		return fmt.Errorf("epoll_ctl of descriptor %d: %w", fd, e)
	}
	return nil
}

// end runs what was posted before it, and closes everything.
func (l *Loop) end() {
	l.mu.Lock()
	l.ended = true
	l.mu.Unlock()
	l.runPosted()
	for i := range l.entries.n {
		if e := l.entries.at(i); e.handler != nil {
			Close(int(e.fd))
			e.handler = nil
		}
	}
	l.Discard()
}

// pulse wakes a busy loop every nap, so that its sleeps need no time limit. The kernel sets and clears a timer for each
// limited sleep, which costs a virtual machine more than all else that a sleep does.
type pulse struct {
	loop    *Loop
	fd      int // a timerfd
	token   Token
	beating bool
	sleeps  int // since the last rest
	events  int // since the last beat, including the beat
}

// fewSleeps is the number of short sleeps that cost less than starting and stopping the pulse.
const fewSleeps = 16

func (p *pulse) register(l *Loop) error {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("timerfd_create", err)
	}
	p.loop, p.fd = l, fd
	if p.token, err = l.Register(fd, p, Edge); err != nil { // each beat is a new edge: it need not be read
		Close(fd)
	}
	return err
}

// beats says whether the pulse will end a sleep, and starts it when the loop has been busy for some time.
func (p *pulse) beats() bool {
	if p.sleeps++; !p.beating && p.sleeps > fewSleeps {
		p.events = 0
		p.beating = p.set(nap*time.Millisecond, nap*time.Millisecond) == nil
	}
	return p.beating
}

// Ready handles a beat. If there was no other event, the loop is idle.
func (p *pulse) Ready(Events) {
	if p.events == 1 {
		p.loop.busy = false
	}
	p.events = 0
}

// rest stops the pulse, since it must not wake an idle loop.
func (p *pulse) rest() {
	p.sleeps = 0
	if p.beating {
		p.beating = p.set(0, 0) != nil
	}
}

// once ends the next sleep after that time. It replaces a beat that was set before.
func (p *pulse) once(after time.Duration) error {
	p.events, p.beating = 0, false
	return p.set(after, 0)
}

func (p *pulse) set(first, every time.Duration) error {
	t := unix.ItimerSpec{Interval: unix.NsecToTimespec(int64(every)), Value: unix.NsecToTimespec(int64(first))}
	if _, _, errno := unix.RawSyscall6(unix.SYS_TIMERFD_SETTIME, uintptr(p.fd), 0, uintptr(unsafe.Pointer(&t)), 0, 0, 0); errno != 0 {
		return os.NewSyscallError("timerfd_settime", errno)
	}
	return nil
}
