package alarm

import (
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Timer is a [time.Timer] for work that recurs in an idle process. The runtime's poller wakes up to a millisecond late for
// a timer, and meanwhile the runtime's monitor wakes every 20 µs. So a timer of the kernel ends the poller's wait in time.
// Nothing reads or depends on that one, so a Timer works in fake time, too. One goroutine owns it.
type Timer struct {
	C <-chan time.Time

	timer  *time.Timer
	kernel *os.File
	sets   syscall.RawConn // of kernel; nil: it could not be opened
}

// NewTimer returns a timer that fires after d. Close must follow.
func NewTimer(d time.Duration) *Timer {
	t := &Timer{timer: time.NewTimer(d)}
	t.C = t.timer.C
	if fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK); err == nil {
		t.kernel = os.NewFile(uintptr(fd), "timer") // the runtime polls a file that does not block
		t.sets, _ = t.kernel.SyscallConn()
	}
	t.Reset(d)
	return t
}

// Reset makes the timer fire after d, in place of any earlier time.
func (t *Timer) Reset(d time.Duration) {
	t.timer.Reset(d)
	if t.sets == nil {
		return
	}
	t.sets.Control(func(fd uintptr) {
		after := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(max(d, 0)))}
		unix.RawSyscall6(unix.SYS_TIMERFD_SETTIME, fd, 0, uintptr(unsafe.Pointer(&after)), 0, 0, 0)
	})
}

// Close stops the timer for good.
func (t *Timer) Close() {
	t.timer.Stop()
	t.kernel.Close()
}
