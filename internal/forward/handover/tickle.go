package handover

import (
	"errors"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/segment"
)

// DefaultTickleRate is how many ACKs Fire sends per second.
const DefaultTickleRate = 10_000

// tickleBurst is how many ACKs go out at once. In most cases these are all.
const tickleBurst = 256

// ErrGateShut says that the gate was shut before all ACKs were sent.
var ErrGateShut = errors.New("the gate is shut")

// Tickled is the result of Fire.
type Tickled struct {
	Sent   int
	Failed int // the kernel refused to send these, say for want of a route
}

// dueAfter returns how long after the first packet the n-th one, counted from 0, may leave. It is pure.
func dueAfter(n, rate int) time.Duration {
	if n < tickleBurst {
		return 0
	}
	return time.Duration(n-tickleBurst+1) * time.Second / time.Duration(rate)
}

// bareACK is a whole IP packet from server to client that holds only an ACK. Its numbers fit no connection that
// the client knows, except by an accident of one in thousands (a receive window in 2^32). It is pure.
func bareACK(w Flow, seq, ack uint32) []byte {
	return segment.Build(w.Server, w.Client, segment.ACK, seq, ack)
}
