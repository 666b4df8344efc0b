package handover

import (
	"errors"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/segment"
)

// DefaultTickleRate is how many connections Fire tickles per second with SYNOnly; with both segments it is a third
// less. Together with the resets, that just fits a line of 10 Mbit/s.
//
// A reset that a full line drops is not repeated, so its client would hang.
const DefaultTickleRate = 10_000

// tickleBurst is how many tickles go out at once. In most cases these are all.
const tickleBurst = 256

// ErrGateShut says that the gate was shut before all tickles were sent.
var ErrGateShut = errors.New("the gate is shut")

// Tickled is the result of Fire, in connections.
type Tickled struct {
	Sent   int
	Failed int // the kernel refused to send these, say for want of a route
}

// dueAfter returns how long after the first tickle the n-th one, counted from 0, may leave. It is pure.
func dueAfter(n, rate int) time.Duration {
	if n < tickleBurst {
		return 0
	}
	return time.Duration(n-tickleBurst+1) * time.Second / time.Duration(rate)
}

// These are the flags of a tickle's two segments, whose sequence numbers are random.
//
// A client answers an ACK outside its window with an ACK of its own (RFC 9293, 3.10.7.4). But Linux's connection tracking
// finds most such ACKs invalid, unless it is set to be liberal, and a router then does not translate them. It passes a
// server's SYN-ACK without checking the window, and the client answers that with a challenge ACK (RFC 5961, 4.2). If both
// are sent, the bare ACK goes first, since a host may limit the challenge ACKs of all its connections. pf drops both.
const (
	bareACK = segment.ACK
	synACK  = segment.SYN | segment.ACK
)

// toClient returns a whole IP packet from the server to the client, without data. It is pure.
func toClient(w Flow, flags byte, seq, ack uint32) []byte {
	return segment.Build(w.Server, w.Client, flags, seq, ack)
}
