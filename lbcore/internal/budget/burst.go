package budget

import "time"

// A spool only delays a live stream. But what looks like one, such as a tunnel, may as well carry a download. That is
// ready, and so arrives in a burst, whereas a stream arrives as it is made. So such a spool grows only with what the
// backend delivers in the first moment of a backlog.
const (
	burstTime = 250 * time.Millisecond
	burstStep = 128 << 10
)

// Burst follows the backlog in the socket of a sender. The zero value has seen none.
type Burst struct {
	until time.Duration // 0: there is no backlog
}

// Lasts records whether bytes wait in the socket, and reports whether they have only just begun to.
func (b *Burst) Lasts(now time.Duration, backlog bool) bool {
	switch {
	case !backlog:
		b.until = 0
	case b.until == 0:
		b.until = now + burstTime
	}
	return now < b.until
}

// BurstRest stands for the rest of a burst, of which so many bytes wait in the socket.
func BurstRest(waiting int64) int64 { return (waiting/burstStep + 2) * burstStep }
