// Package alarm wakes a loop, with as few threads as possible, and notices when that was late.
package alarm

import (
	"context"
	"errors"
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

// Alarm wakes one goroutine: at a set time, when another goroutine rings it, or when a watched descriptor can be read.
// All of these are in one epoll descriptor, which is itself in the runtime's poller. So each of them wakes one thread,
// once. Goroutines that wake each other by a channel or a [time.Timer] wake two or three threads, and the runtime's
// monitor. The alarm is also exact, while the runtime rounds its waits to a millisecond.
type Alarm struct {
	epoll, timer, bell, guard *os.File // the runtime polls only epoll; the others are in blocking mode

	waits, sets, rings, guards syscall.RawConn // of these files

	woken func(fd uintptr) bool // in the form that waits needs
	peek  func(fd uintptr) bool // fetches the events
	found [4]unix.EpollEvent    // result of peek
	errno syscall.Errno         // error of peek
	set   func(fd uintptr)      // in the form that sets and guards need
	after unix.ItimerSpec       // the time for set

	guarded atomic.Bool
	asleep  bool        // peek has found nothing in this Wait
	sticky  atomic.Bool // an event may come that stays until peek fetches it; Reset clears the timer's, and a read a socket's
}

// New returns an alarm without a time.
func New() (a *Alarm, err error) {
	a = &Alarm{}
	defer func() {
		if err != nil {
			a.Close()
			err = fmt.Errorf("alarm: %w", err)
		}
	}()
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	_ = unix.SetNonblock(epoll, true) // otherwise NewFile would not let the runtime poll it
	a.epoll = os.NewFile(uintptr(epoll), "alarm")
	if a.waits, err = a.epoll.SyscallConn(); err != nil {
		return nil, err
	}
	if a.timer, a.sets, err = newTimer(); err != nil {
		return nil, err
	}
	if a.guard, a.guards, err = newTimer(); err != nil {
		return nil, err
	}
	bell, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	a.bell = os.NewFile(uintptr(bell), "bell")
	if a.rings, err = a.bell.SyscallConn(); err != nil {
		return nil, err
	}
	a.woken = func(fd uintptr) bool {
		if a.asleep && !a.sticky.Swap(false) {
			return true // the runtime has seen an event, and it does not matter which
		}
		a.asleep = true
		return a.peek(fd)
	}
	a.peek = func(fd uintptr) bool {
		n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, fd, uintptr(unsafe.Pointer(&a.found[0])), uintptr(len(a.found)), 0, 0, 0)
		a.errno = errno
		return n != 0 // also after an error
	}
	a.set = func(fd uintptr) {
		unix.RawSyscall6(unix.SYS_TIMERFD_SETTIME, fd, 0, uintptr(unsafe.Pointer(&a.after)), 0, 0, 0) // cannot fail for these values
	}
	once := uint32(unix.EPOLLIN | unix.EPOLLET) // with EPOLLET, neither file ever has to be read
	return a, errors.Join(a.Watch(a.sets, once), a.Watch(a.rings, once))
}

func newTimer() (*os.File, syscall.RawConn, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC)
	if err != nil {
		return nil, nil, err
	}
	timer := os.NewFile(uintptr(fd), "timer")
	raw, err := timer.SyscallConn()
	return timer, raw, err
}

// Watch makes Wait return when the descriptor has these events.
func (a *Alarm) Watch(c syscall.RawConn, events uint32) error {
	var gone, failed error
	closed := a.waits.Control(func(epoll uintptr) {
		gone = c.Control(func(fd uintptr) {
			failed = unix.EpollCtl(int(epoll), unix.EPOLL_CTL_ADD, int(fd), &unix.EpollEvent{Events: events, Fd: int32(fd)})
		})
	})
	return errors.Join(closed, gone, failed)
}

// WatchOnce makes Wait return when fd can be read. After that, fd wakes no thread until the next call.
func (a *Alarm) WatchOnce(fd int) (failed error) {
	a.sticky.Store(true)
	closed := a.waits.Control(func(epoll uintptr) {
		ev := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT, Fd: int32(fd)}
		if failed = unix.EpollCtl(int(epoll), unix.EPOLL_CTL_MOD, fd, &ev); failed == unix.ENOENT {
			failed = unix.EpollCtl(int(epoll), unix.EPOLL_CTL_ADD, fd, &ev)
		}
	})
	return errors.Join(closed, failed)
}

// Reset sets the alarm to go off in d, and replaces any earlier time. Only one goroutine at a time may call it.
func (a *Alarm) Reset(d time.Duration) {
	a.after.Value = unix.NsecToTimespec(int64(max(d, 1))) // 0 would stop the timer
	a.sets.Control(a.set)                                 // fails only after Close
	if a.guarded.Load() {
		a.after.Value = unix.NsecToTimespec(int64(max(d, 1) + patience))
		a.guards.Control(a.set)
	}
}

// Ring makes the alarm go off now. It is safe for concurrent use.
func (a *Alarm) Ring() {
	a.sticky.Store(true)
	one := uint64(1)
	a.rings.Control(func(fd uintptr) {
		unix.RawSyscall(unix.SYS_WRITE, fd, uintptr(unsafe.Pointer(&one)), unsafe.Sizeof(one))
	})
}

// Wait returns when the alarm goes off. It may also return early, or with an error after Close. Only one goroutine may
// wait. It should call Reset before each Wait, or a time that has passed may end one more.
func (a *Alarm) Wait() error {
	a.asleep = false
	if err := a.waits.Read(a.woken); errors.Is(err, os.ErrDeadlineExceeded) { // set by a guard
		return a.epoll.SetReadDeadline(time.Time{})
	} else if err != nil {
		return err
	}
	if a.errno != 0 && a.errno != unix.EINTR {
		return a.errno
	}
	return nil
}

// Close ends a Wait. It may be called more than once.
func (a *Alarm) Close() {
	for _, f := range []*os.File{a.epoll, a.timer, a.bell, a.guard} {
		f.Close() // a nil File only returns an error
	}
}

// Pauses detects that a goroutine woke up much later than planned.
type Pauses struct {
	Limit time.Duration // shorter delays do not matter
	meant time.Time     // when the goroutine planned to be back
	slept time.Duration // how long the machine had slept by then, since its start
}

// Waiting records that the goroutine must be back within d.
func (p *Pauses) Waiting(d time.Duration) {
	if p.meant.IsZero() {
		p.slept = slept()
	}
	p.meant = time.Now().Add(d)
}

// Overslept returns how late the goroutine is; 0 if the delay does not matter.
func (p *Pauses) Overslept() time.Duration {
	now := time.Now()
	late := now.Sub(p.meant)
	// The monotonic clock stands still while the machine sleeps, and the wall clock jumps forward afterwards. Such a
	// jump shows without a system call whether it is worth asking the kernel.
	if step := now.Round(0).Sub(p.meant.Round(0)) - late; step.Abs() > time.Millisecond {
		before := p.slept
		p.slept = slept()
		late += p.slept - before
	}
	if late > p.Limit {
		return late
	}
	return 0
}

// slept returns how long the machine has slept since its start.
func slept() time.Duration {
	var all, awake unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &awake) // these calls cannot fail
	unix.ClockGettime(unix.CLOCK_BOOTTIME, &all)
	return time.Duration(all.Nano() - awake.Nano())
}

// patience is how late the goroutine may be before a guard acts.
const patience = 2 * time.Millisecond

// Guard watches over the waiting goroutine until ctx ends. When the goroutine is late, a guard calls late, which does
// the urgent work and returns when to call it again. Then the guard wakes the goroutine. It does the same when nudges
// can be read. nudges may be nil; its contents do not matter.
//
// The kernel wakes a thread on the processor where it slept. If the kernel itself is busy there, the thread has to
// wait, whatever its priority. On many servers this takes as long as the kernel's work: 0.1 s for the removal of a
// thousand interfaces, as when containers are stopped. Another processor is usually free then. So two guards sleep on
// two processors. They never wake while the goroutine is in time, since each [Alarm.Reset] postpones their timer.
func (a *Alarm) Guard(ctx context.Context, nudges *os.File, late func() (again time.Duration)) {
	var all unix.CPUSet
	unix.SchedGetaffinity(0, &all)
	a.guarded.Store(true)
	defer a.guarded.Store(false)
	defer context.AfterFunc(ctx, func() { a.setGuard(0) })()
	var guards sync.WaitGroup
	for _, processor := range ends(&all) {
		guards.Go(func() {
			// Check ctx again after each setGuard. Otherwise a guard could put off the alarm that is to end it.
			for ctx.Err() == nil {
				a.sleepOn(processor, &all, nudges)
				if ctx.Err() != nil {
					break
				}
				a.setGuard(late() + patience) // as in Reset, which may have come first
				a.epoll.SetReadDeadline(past) // ends a wait
				runtime.Gosched()             // let the goroutine run here, so that no other thread has to be woken
			}
			a.setGuard(0) // ends the other guard
		})
	}
	guards.Wait()
}

var past = time.Unix(1, 0)

// ends returns the first and the last processor of a set. On most machines they do not share a core. The set may have
// only one processor.
func ends(set *unix.CPUSet) (found []int) {
	for i := range 8 * int(unsafe.Sizeof(*set)) {
		if set.IsSet(i) {
			found = append(found, i)
		}
	}
	if len(found) > 2 {
		found = []int{found[0], found[len(found)-1]}
	}
	return found
}

// sleepOn waits on one of the processors for the guards' timer or a nudge.
func (a *Alarm) sleepOn(processor int, all *unix.CPUSet, nudges *os.File) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var one unix.CPUSet
	one.Set(processor)
	moveTo(&one)
	defer moveTo(all)
	awaited := []unix.PollFd{{Fd: int32(a.guard.Fd()), Events: unix.POLLIN}} // the timer stays readable until it is set again
	if nudges != nil {
		awaited = append(awaited, unix.PollFd{Fd: int32(nudges.Fd()), Events: unix.POLLIN})
		defer empty(nudges)
	}
	for {
		if _, err := unix.Poll(awaited, -1); err != unix.EINTR {
			return
		}
	}
}

// empty discards all datagrams that have arrived.
func empty(socket *os.File) {
	var some [64]byte
	for range 100 { // limited, so that a host that sends without end cannot hold the guard here
		if _, _, err := unix.Recvfrom(int(socket.Fd()), some[:], unix.MSG_DONTWAIT); err != nil {
			return
		}
	}
}

// moveTo asks the kernel to run this thread on these processors. If that fails, the thread stays where it is. The call
// may have to wait for a busy processor. A raw call, as in package unix, would meanwhile keep the runtime from
// collecting garbage.
func moveTo(set *unix.CPUSet) {
	unix.Syscall(unix.SYS_SCHED_SETAFFINITY, 0, unsafe.Sizeof(*set), uintptr(unsafe.Pointer(set)))
}

// setGuard sets the guards' timer to d.
func (a *Alarm) setGuard(d time.Duration) {
	after := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(max(d, 1)))}
	a.guards.Control(func(fd uintptr) { unix.TimerfdSettime(int(fd), 0, &after, nil) })
}
