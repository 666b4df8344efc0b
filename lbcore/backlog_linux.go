package lbcore

import "github.com/tandem-lb/tandem/lbcore/internal/loop"

// backlogs returns how many connections wait in the kernel to be accepted, by the name of their frontend.
func (e *engine) backlogs() map[string]int {
	all := e.listening.Load()
	if all == nil {
		return nil
	}
	waiting := map[string]int{}
	for _, one := range *all {
		if n := one.l.backlog(); n > 0 {
			waiting[one.f.name] += n
		}
	}
	return waiting
}

// backlog may be called from any goroutine. Like dup, it never waits for the loop.
func (l *listener) backlog() int {
	if !l.mu.TryLock() {
		return 0
	}
	defer l.mu.Unlock()
	if l.closed {
		return 0
	}
	return loop.Backlog(l.fd)
}
