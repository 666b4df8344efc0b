package loop

import "golang.org/x/sys/unix"

// Once a socket has answered what it received, the kernel delays its acknowledgements by 40 ms or more, to send them
// with the next answer. A peer without TCP_NODELAY holds a small write back until its last one is acknowledged (Nagle's
// rule). So if that peer writes a message in two parts, both sides wait for each other.

// ackState says whether the kernel may be delaying an acknowledgement.
type ackState uint8

const (
	ackSent    ackState = iota // nothing was received since the last write
	ackDelayed                 // bytes were received since the last write, so their acknowledgement may be delayed
	ackPrompt                  // TCP_QUICKACK was set, so no acknowledgement is delayed until the next write
)

// Acknowledge makes the kernel acknowledge the bytes that have come, and those that come before the next write.
func Acknowledge(fd int) { SetInt(fd, unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1) }

// Acknowledge is like the function [Acknowledge], for a socket of this loop. Call it when the peer must send more
// before it gets an answer. It makes at most one system call between two writes, and none unless bytes were received.
func (l *Loop) Acknowledge(fd int) {
	if s := l.batches.socket(fd); s.ack == ackDelayed {
		s.ack = ackPrompt
		Acknowledge(fd)
	}
}

// received records that n bytes were read.
func (s *socket) received(n int) {
	if n > 0 && s.ack == ackSent {
		s.ack = ackDelayed
	}
}
