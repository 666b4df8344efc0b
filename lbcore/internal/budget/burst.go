package budget

import "time"

// A spool only delays a live stream. But what looks like one, such as a tunnel, may as well carry a download, which its
// app may cut if the client holds it up. So the two are told apart as far as that is possible, and as the kernel does it
// for other proxies:
//
//   - A download that is ready arrives in a burst, whereas a stream arrives as it is made. So the spool grows only with
//     what the backend delivers in the first moment of a backlog.
//   - More may wait in the client's socket. The kernel keeps that small on a slow line, where the lag would be long.
const (
	burstTime = 250 * time.Millisecond
	burstStep = 128 << 10
	// So much in burstTime is more than a usual stream has. It is a download, even if it then pauses.
	downloadBurst = 5 * burstStep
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

// BurstRoom returns the room for a burst, of which so many bytes wait in the socket.
func BurstRoom(waiting int64) int64 {
	if waiting >= downloadBurst {
		return maxSpool
	}
	return (waiting/burstStep + 2) * burstStep
}

// LagRoom returns how much may wait for each of so many clients that are behind. Their streams may never end, so they share
// a room of their own, and leave that of the spools to downloads. What is not live gets more, since it would otherwise hold
// a worker of the app.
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
