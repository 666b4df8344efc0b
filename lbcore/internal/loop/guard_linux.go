package loop

import "golang.org/x/sys/unix"

// Guard makes a socket end with a TCP reset if the process dies. The kernel would otherwise close it normally, and a
// peer that does not know the stream's length would take the truncated stream for complete. The loop's CloseWrite and
// Close remove the guard once all bytes have been written to the kernel, so those bytes are still delivered.
func (l *Loop) Guard(fd int) {
	l.batches.socket(fd).guarded = true
	Reset(fd)
}

// ResetLater makes a socket end with a reset, however it is closed. Unlike [Loop.Reset], it keeps the bytes that the
// loop has still to write.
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

// closeWrite removes the guard and then sends the end of the stream. If the process dies between the two calls, the
// kernel closes the socket normally, which is correct because the stream is complete.
func (s *socket) closeWrite(fd int) {
	s.unguard(fd)
	CloseWrite(fd)
}
