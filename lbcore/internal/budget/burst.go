package budget

import "time"

// A spool (see Budget.Spool) helps a download, but only delays a live stream. However, what looks like a live stream,
// such as a tunnel, may carry a download, which the app may cut off if the client holds it up. So the proxy tells the
// two apart as far as it can, much as the kernel's buffers do for other proxies:
//
//   - A download that is ready arrives in a burst, whereas a stream arrives as it is made. So the spool grows only with
//     what the backend delivers in the first moment of a backlog.
//   - More may wait in the client's socket. The kernel keeps that small on a slow line, where the lag would be long.
const (
	burstTime = 250 * time.Millisecond
	burstStep = 128 << 10
	// A backend that delivers downloadBurst bytes within burstTime is faster than a usual stream. The transfer counts
	// as a download, even if it then pauses.
	downloadBurst = 5 * burstStep
)

// Burst follows the backlog in the socket of a sender. The zero value has seen none.
type Burst struct {
	until time.Duration // when the current burst ends; 0: there is no backlog
}

// Lasts records whether the socket has a backlog, and reports whether that backlog began less than burstTime ago.
func (b *Burst) Lasts(now time.Duration, backlog bool) bool {
	switch {
	case !backlog:
		b.until = 0
	case b.until == 0:
		b.until = now + burstTime
	}
	return now < b.until
}

// BurstRoom returns the size of the spool for a burst. waiting is how many of its bytes are in the sender's socket.
func BurstRoom(waiting int64) int64 {
	if waiting >= downloadBurst {
		return maxSpool
	}
	return (waiting/burstStep + 2) * burstStep
}

// LagRoom returns how many bytes may wait in the socket of a client that has fallen behind. lagging is the number of
// such clients. Their streams may never end, so they share a separate part of the budget, and leave the room for spools
// to downloads. A response that is not live gets more room, since it would otherwise tie up a worker of the app.
func (b Budget) LagRoom(used, lagging int64, live bool) int {
	if b.Low(used) {
		return 0
	}
	room := int64(b) / 8
	if live {
		room /= 4
	}
	return int(min(room/max(lagging, 1), b.LargestSpool()))
}
