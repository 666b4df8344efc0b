package loop

import "golang.org/x/sys/unix"

// Once a socket has replied to data, the kernel delays its ACKs by 40 ms or more, hoping to send them with the next
// reply. A peer without TCP_NODELAY holds back a small write until its previous write is acknowledged (Nagle's
// algorithm). So if that peer writes a message in two parts, both sides wait for each other.

// ackState says whether the kernel may be delaying an acknowledgement.
type ackState uint8

const (
	ackSent    ackState = iota // nothing was received since the last write
	ackDelayed                 // bytes were received since the last write, so their acknowledgement may be delayed
	ackPrompt                  // TCP_QUICKACK was set, so no acknowledgement is delayed until the next write
)

// Acknowledge turns delayed ACKs off until the next write to the socket, and makes the kernel send any ACK that is
// pending.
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
