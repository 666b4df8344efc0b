package budget

import "time"

// A spool is extra buffer space for a response (see Budget.Spool). It helps a download, but only delays a live stream.
// What looks like a live stream, such as a tunnel, may still carry a download, and the app may cut that off if the
// client is slow. So the proxy tries to tell the two apart, much as the kernel's buffers do for other proxies:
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

// Lasts reports whether a burst is under way, that is, whether the sender's socket has had unread bytes for less than
// burstTime. backlog says whether it has unread bytes now.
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

// LagRoom returns how many unsent bytes may wait in the socket of a client that has fallen behind. used is the memory
// in use, and lagging is the number of such clients. Their streams may never end, so they share a separate part of the
// budget, and cannot use up the memory for spools, which downloads need. A response that is not live gets more room
// than a live one, since it would otherwise tie up a worker of the app.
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
