package site

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"
)

// Stopped reports whether a process is stopped, or has ended.
func Stopped(pid int) bool {
	s := Status(fmt.Sprintf("/proc/%d", pid), "State:")
	return s == "" || strings.ContainsAny(s[:1], "TtZX")
}

// SignalAll sends a signal to processes; those that have ended do not matter.
func SignalAll(list []Process, sig syscall.Signal) error {
	var errs []error
	for _, p := range list {
		found, err := os.FindProcess(p.PID) // by pidfd, which cannot refer to another process later
		if err == nil {
			err = found.Signal(sig)
		}
		if err != nil && !errors.Is(err, os.ErrProcessDone) {
			errs = append(errs, fmt.Errorf("signal %v to %v: %w", sig, p, err))
		}
	}
	return errors.Join(errs...)
}

// freezeMax is how long it may take until all processes have stopped.
const freezeMax = time.Second

// ErrStillRunning says that Freeze has sent its signals, and a process has yet to stop.
var ErrStillRunning = fmt.Errorf("not everything stands still within %v of SIGSTOP", freezeMax)

// Freeze stops the processes that list returns. It repeats this until all have stopped, since a process may
// have been about to start another.
func Freeze(list func() ([]Process, error)) error {
	for end := time.Now().Add(freezeMax); time.Now().Before(end); {
		all, err := list()
		if err != nil {
			return err
		}
		moving := false
		for _, p := range all {
			moving = moving || !Stopped(p.PID)
		}
		if !moving {
			return nil
		}
		if err := SignalAll(all, syscall.SIGSTOP); err != nil {
			return err
		}
	}
	return ErrStillRunning
}

// Thaw undoes Freeze.
func Thaw(list func() ([]Process, error)) error {
	all, err := list()
	if err != nil {
		return err
	}
	return SignalAll(all, syscall.SIGCONT)
}
