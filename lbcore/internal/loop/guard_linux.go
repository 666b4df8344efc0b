package loop

import "golang.org/x/sys/unix"

// Guard makes a socket end with a reset if the process dies. The kernel would otherwise end it in order, and a peer that
// knows no length would take a part of the stream for the whole. The loop's CloseWrite and Close lift the guard once the
// kernel has all bytes, so they still deliver them.
func (l *Loop) Guard(fd int) {
	l.batches.socket(fd).guarded = true
	Reset(fd)
}

// ResetLater makes a socket end with a reset, whatever closes it. Unlike [Loop.Reset], it keeps the bytes that wait.
func (l *Loop) ResetLater(fd int) {
	l.batches.socket(fd).guarded = false
	Reset(fd)
}

func (s *socket) unguard(fd int) {
	if s.guarded {
		s.guarded = false
		setLinger(fd, unix.Linger{})
	}
}

// closeWrite lifts the guard first. A death between the two calls then ends a stream in order that is whole.
func (s *socket) closeWrite(fd int) {
	s.unguard(fd)
	CloseWrite(fd)
}
