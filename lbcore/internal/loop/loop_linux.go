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
	// MaxSleep is the longest sleep of an idle loop. So the loop's progress counter (see New) advances at least this
	// often.
	MaxSleep = 200 * time.Millisecond
	// batch limits the work of one round: it handles at most this many events, and at most this many calls requested by
	// Again. Short rounds keep the progress counter advancing on a busy loop, where a single handler may take about
	// half a millisecond to move a megabyte.
	batch = 64
)

// Events says what happened to a descriptor. An event may be spurious, but no event is ever missed.
type Events uint32

// The events. HangUp means that the peer has sent its end of stream. Broken means that the connection is gone in both
// directions. Again does not come from the descriptor: it marks a call that was requested with Loop.Again.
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

// entries is a list that grows in chunks of fixed size. A slice is copied each time it grows, and the discarded copies
// would take more memory than the entries themselves.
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

// Loop is one event loop. The package comment says which goroutine may call which method.
type Loop struct {
	Wheel *Wheel

	epoll    int
	wake     int // eventfd
	rounds   atomic.Uint64
	progress *uint64
	reportAt time.Duration // the earliest time at which progress is incremented again
	clock    *Clock
	now      time.Duration
	entries  entries
	free     []uint32 // indices of unused entries
	again    []Token
	redo     []Token // the tokens taken from again for the current round
	events   []unix.EpollEvent
	batches  batches
	stopped  bool
	ready    int         // number of events in this round
	busy     bool        // there were events in the last round
	sleeps   atomic.Bool // the loop is sleeping in park
	ticker   ticker
	gate     timerGate

	pollFD   int             // an epoll descriptor that the runtime polls: see park
	file     *os.File        // wraps pollFD
	raw      syscall.RawConn // lets park wait until pollFD is readable
	polled   bool            // pollFD is watching Loop.epoll; see setPolled
	peekFunc func(uintptr) bool
	found    int           // number of events that peek has found
	errno    syscall.Errno // the error of the last peek

	mu     sync.Mutex // guards posted and ended
	posted []func()
	ended  bool

	urgent atomic.Bool // see PostUrgent
}

// New makes a loop that takes its time from clock. If progress is not nil, the loop keeps incrementing that counter
// while it runs, so that an observer can tell whether the loop is stuck.
func New(clock *Clock, progress *uint64) (*Loop, error) {
	if progress == nil {
		progress = new(uint64)
	}
	now := clock.Now()
	l := &Loop{
		Wheel:    NewWheel(now),
		progress: progress,
		clock:    clock,
		now:      now,
		gate:     timerGate{last: now, manual: clock.manual},
		events:   make([]unix.EpollEvent, batch),
	}
	l.entries.grow() // entry 0 is reserved for the eventfd
	var err error
	if l.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	if l.pollFD, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		Close(l.epoll)
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	_ = unix.SetNonblock(l.pollFD, true) // otherwise NewFile would not let the runtime poll it
	l.file, l.peekFunc = os.NewFile(uintptr(l.pollFD), "epoll"), l.peek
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
	if err := l.ticker.register(l); err != nil {
		l.Discard()
		return nil, err
	}
	l.batches.begin()
	return l, nil
}

// Discard closes a loop that will not run.
func (l *Loop) Discard() {
	l.Close(l.ticker.token)
	l.batches.end()
	l.file.Close()
	Close(l.epoll)
	Close(l.wake)
}

// Now is the time of the loop's clock, as of the current round.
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
	l.batches.socket(fd).registered = true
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
	if e := l.lookup(t); e != nil && !l.deferClose(t, e) {
		l.CloseUnregistered(int(e.fd))
		e.handler = nil
		l.free = append(l.free, uint32(t))
	}
}

// CloseUnregistered closes a socket of this loop that is not in epoll.
func (l *Loop) CloseUnregistered(fd int) {
	s := l.batches.socket(fd)
	if s.leftover == nil || len(s.leftover.out) == 0 { // with unsent bytes, the guard stays and resets the truncated stream
		s.unguard(fd)
	}
	*s = socket{}
	Close(fd)
}

// Remove is Close for a descriptor that has a duplicate, in this process or another. It removes the descriptor from
// epoll first, because close(2) does not do so while a duplicate is open. A listener left in epoll would wake the loop
// for ever once a connection waits, and could not be registered again under the same descriptor number.
func (l *Loop) Remove(t Token) {
	if e := l.lookup(t); e != nil {
		_ = l.control(unix.EPOLL_CTL_DEL, int(e.fd), t, 0)
		l.Close(t)
	}
}

// EachHandler calls f with the handlers in n entries of the loop's table, beginning at index from. It reports whether
// more entries follow. f must not register or close any descriptor.
func (l *Loop) EachHandler(from, n int, f func(Handler)) (more bool) {
	for i := from; i < min(from+n, int(l.entries.n)); i++ {
		if h := l.entries.at(uint32(i)).handler; h != nil {
			f(h)
		}
	}
	return from+n < int(l.entries.n)
}

// Rounds returns how many rounds the loop has begun. It may be called from any goroutine.
func (l *Loop) Rounds() uint64 { return l.rounds.Load() }

// progressInterval is the shortest time between two increments of the progress counter. The counters of eight loops
// share a cache line, which would otherwise bounce between their cores in each round.
const progressInterval = time.Millisecond

func (l *Loop) countRound() {
	l.rounds.Add(1)
	if l.now >= l.reportAt {
		l.reportAt = l.now + progressInterval
		atomic.AddUint64(l.progress, 1)
	}
}

// Sleeps reports whether the loop waits for something to do. It may be called from any goroutine.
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
	if l.posted = append(l.posted, f); len(l.posted) == 1 { // otherwise the loop was woken already
		one := uint64(1)
		_, _, _ = unix.RawSyscall(unix.SYS_WRITE, uintptr(l.wake), uintptr(unsafe.Pointer(&one)), unsafe.Sizeof(one))
	}
	return true
}

// PostUrgent is Post for a function that must run in the current or the next round. A function passed to Post waits
// behind all descriptors that are ready, which takes seconds if there are thousands of them and CPU time is scarce.
func (l *Loop) PostUrgent(f func()) bool {
	defer l.urgent.Store(true)
	return l.Post(f)
}

// Settle returns when the loop has run the timers that are due and has nothing left to do, or has ended. It is for tests
// with a manual clock, and must be called from another goroutine than the loop's.
func (l *Loop) Settle() {
	idle := make(chan bool)
	// Wait for three idle rounds in a row. The first may have begun before the clock moved. The second runs the timers
	// at its end, and the third shows that the timers have caused no further work.
	for inARow := 0; inARow < 3 && l.Post(func() { idle <- l.ready == 1 && len(l.again) == 0 }); {
		if inARow++; !<-idle {
			inARow = 0
		}
	}
}

// Run handles events until ctx ends or Stop is called, on a thread of its own,
// then closes every registered descriptor.
func (l *Loop) Run(ctx context.Context) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer l.end()
	defer context.AfterFunc(ctx, func() { l.Post(l.Stop) })()
	for !l.stopped {
		l.countRound()
		n, err := l.wait()
		if err != nil {
			return err
		}
		l.ready, l.busy = n, n > 0
		l.ticker.events += n
		l.now = l.clock.Now()
		l.readAhead(n)
		for i := range l.events[:n] {
			l.dispatch(&l.events[i])
		}
		if l.urgent.Load() {
			l.urgent.Store(false)
			l.runPosted()
		}
		l.runAgain()
		if l.gate.open(l.now, n == batch, l.entries.n/batch+1) {
			l.Wheel.Advance(l.now)
		}
		l.finishRound()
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
		if s := l.batches.socket(int(e.fd)); s.leftover != nil && ev.Events&uint32(Writable) != 0 {
			s.flush(int(e.fd))
		}
		e.handler.Ready(Events(ev.Events))
	}
}

// runAgain calls up to batch of the handlers that have called Loop.Again, in the order of those calls.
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

// shortSleep is how many milliseconds a loop that has just been busy sleeps without telling Go's scheduler. Releasing
// the scheduler's processor (P) and acquiring it again costs more than most requests. Other goroutines still have a P
// to run on, since GOMAXPROCS exceeds the number of loops. The garbage collector interrupts the sleep with a signal.
const shortSleep = 2

// wait waits for events, and returns their number. It only polls if calls requested by Again are pending.
func (l *Loop) wait() (int, error) {
	if len(l.again) > 0 {
		l.leavePoller()
		n, _ := l.poll(0, unix.RawSyscall6)
		return n, nil
	}
	now := l.clock.Now()
	sleep := max(l.Wheel.Next(now, MaxSleep), l.gate.heldUntil-now)
	ms := int((sleep + time.Millisecond - 1) / time.Millisecond)
	if l.busy || ms == 0 {
		l.leavePoller()
		if ms > shortSleep && l.ticker.active() {
			n, e := l.poll(-1, unix.RawSyscall6)
			return n, failure(e)
		}
		n, e := l.poll(min(ms, shortSleep), unix.RawSyscall6)
		if n > 0 || ms <= shortSleep || e != 0 {
			return n, failure(e)
		}
		ms -= shortSleep
	}
	l.ticker.stop()
	return l.park(ms)
}

// park puts an idle loop to sleep for up to ms milliseconds, and returns the number of events. It waits in the Go
// runtime's network poller, like a goroutine that reads a socket; that poller can watch an epoll descriptor. A blocking
// system call would cost an idle process more, because the runtime's monitor (sysmon) checks on threads in system calls
// every 20 µs. A Go timer would also wake that monitor, so the ticker ends the sleep instead.
func (l *Loop) park(ms int) (int, error) {
	l.found, l.errno = 0, 0
	l.sleeps.Store(true)
	defer l.sleeps.Store(false)
	err := l.setPolled(true)
	if err == nil {
		err = l.ticker.once(time.Duration(ms) * time.Millisecond)
	}
	// The thread is unlocked so that whichever thread receives the event can run the loop. Waking the locked thread
	// would cost more than the round itself.
	if err == nil {
		runtime.UnlockOSThread()
		err = l.raw.Read(l.peekFunc)
		runtime.LockOSThread()
	}
	if err != nil { // the runtime's poller cannot be used, so sleep in an ordinary system call
		l.found, l.errno = l.poll(ms, unix.Syscall6)
	}
	return l.found, failure(l.errno)
}

// leavePoller is called when a loop that has parked is busy again. It takes the loop out of the Go runtime's poller,
// and calls Gosched to wake another thread, which takes over the polling.
//
// That is needed because the loop has resumed on the very thread that was polling. The runtime does not replace a
// thread that makes only raw system calls, so parked loops and all other goroutines would miss their events until a
// timer is due.
func (l *Loop) leavePoller() {
	if !l.polled {
		return
	}
	_ = l.setPolled(false) // if it fails, sleeping costs more, and the next sleep tries again
	runtime.UnlockOSThread()
	runtime.Gosched()
	runtime.LockOSThread()
}

// setPolled makes the runtime's poller start or stop watching the loop's events. The poller must not watch them while
// the loop is busy: each socket event would wake a second thread, which makes a small request cost 1.4 times as much.
func (l *Loop) setPolled(polled bool) error {
	if l.polled == polled {
		return nil
	}
	op := unix.EPOLL_CTL_DEL
	if polled {
		op = unix.EPOLL_CTL_ADD
	}
	err := unix.EpollCtl(l.pollFD, op, l.epoll, &unix.EpollEvent{Events: unix.EPOLLIN})
	if err == nil {
		l.polled = polled
	}
	return err
}

// peek polls for events without blocking. While the loop is parked, the Go runtime calls it whenever pollFD may be
// readable.
func (l *Loop) peek(uintptr) (done bool) {
	l.found, l.errno = l.poll(0, unix.RawSyscall6)
	return l.found > 0 || l.errno != 0
}

// failure turns the errno of epoll_pwait into an error. An interruption by a signal is not an error.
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

// end refuses further posts, runs the functions that were already posted, and closes all descriptors.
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

// ticker wakes a busy loop every shortSleep milliseconds (a "beat"), so that epoll_pwait needs no timeout. For each
// sleep with a timeout, the kernel sets and clears a timer, and in a virtual machine that costs more than all the rest
// of the sleep.
type ticker struct {
	loop    *Loop
	fd      int // a timerfd
	token   Token
	running bool
	sleeps  int // number of short sleeps since the loop last parked
	events  int // number of events since the last beat, including the ticker's own event
}

// fewSleeps is how many short sleeps a busy loop makes before it starts the ticker. Up to this number, sleeping with a
// timeout costs less than starting and stopping the ticker.
const fewSleeps = 16

func (p *ticker) register(l *Loop) error {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("timerfd_create", err)
	}
	p.loop, p.fd = l, fd
	if p.token, err = l.Register(fd, p, Edge); err != nil { // each expiry raises an event, so fd is never read
		Close(fd)
	}
	return err
}

// active is called before each short sleep, and reports whether the ticker is running and so will end that sleep. It
// starts the ticker after more than fewSleeps calls.
func (p *ticker) active() bool {
	if p.sleeps++; !p.running && p.sleeps > fewSleeps {
		p.events = 0
		p.running = p.set(shortSleep*time.Millisecond, shortSleep*time.Millisecond) == nil
	}
	return p.running
}

// Ready handles an expiry of the timerfd. If that was the only event since the previous expiry, the loop counts as
// idle.
func (p *ticker) Ready(Events) {
	if p.events == 1 {
		p.loop.busy = false
	}
	p.events = 0
}

// stop stops the ticker, since it must not wake an idle loop.
func (p *ticker) stop() {
	p.sleeps = 0
	if p.running {
		p.running = p.set(0, 0) != nil
	}
}

// once makes the ticker fire a single time, after the given duration, to end the next sleep. It cancels periodic beats.
func (p *ticker) once(after time.Duration) error {
	p.events, p.running = 0, false
	return p.set(after, 0)
}

func (p *ticker) set(first, every time.Duration) error {
	t := unix.ItimerSpec{Interval: unix.NsecToTimespec(int64(every)), Value: unix.NsecToTimespec(int64(first))}
	if _, _, errno := unix.RawSyscall6(unix.SYS_TIMERFD_SETTIME, uintptr(p.fd), 0, uintptr(unsafe.Pointer(&t)), 0, 0, 0); errno != 0 {
		return os.NewSyscallError("timerfd_settime", errno)
	}
	return nil
}
