package budget

import (
	"math/bits"
	"time"
)

// Left alone, the kernel buffers megabytes between a fast sender and a slow receiver. So a transfer reads ahead only what
// its receiver takes in aheadTime, and at most its share of the free memory. That much may wait in each of three places:
// the sender's socket, the proxy, and the receiver's socket.
//
// A long transfer begins with a small TCP receive window, for two reasons. A window cannot be taken back once it was
// offered. And a large window makes the sender's own buffer grow, so that the sender may wait for room in that buffer
// for so long that it times out.
const (
	pacePeriod = 100 * time.Millisecond
	aheadTime  = 50 * time.Millisecond

	// paceFrom is how much a transfer moves before it is paced, and firstAhead how much it reads at once until then.
	// A single large read can make the kernel grow a buffer to megabytes.
	paceFrom   = 12 << 10
	firstAhead = 16 << 10
	// MinAhead is the smallest result of Budget.Share. Smaller reads would cost too much CPU for the memory they save.
	MinAhead = 8 << 10
	// slowAhead is how far the proxy reads ahead of a slow receiver.
	slowAhead = 32 << 10
	// MaxAhead is the largest result of Budget.Share. It is enough for the fastest receiver, and lets a backend hand
	// over a typical response without waiting.
	MaxAhead = 2 << 20

	// A spool (see Budget.Spool) holds up to maxSpool. A body larger than longBody gets no spool, since it ties up its
	// sender for a long time anyway.
	maxSpool = 2 * MaxAhead
	longBody = 8 * MaxAhead
	// UnknownRest is the size that is assumed for the rest of a body without a length, so that such a body gets a
	// spool. Without a spool, a slow client would run into the timeouts of the app.
	UnknownRest = maxSpool

	// A sender counts as far if its round-trip time is farRTT or more. A small first window would then add round trips
	// that the client notices. So a long body, or one of unknown length, begins with a window of farAhead.
	farRTT   = 2 * time.Millisecond
	farAhead = 512 << 10

	// windowGain is the size of a window, in multiples of the bytes that pass in one round trip. It leaves room for a
	// sender that doubles its rate, and that learns of the window a round trip late.
	windowGain = 4
)

// Share returns how many bytes one transfer may read ahead. used is the memory in use, and busy is the number of
// transfers that are busy already. Many transfers may start before memory is measured again, so Share divides only a
// small part of the free memory among them.
func (b Budget) Share(used, busy int64) int {
	room := max((b.low()-used)/16, int64(b)/128)
	return powerOfTwo(min(max(room/(busy+1), MinAhead), MaxAhead))
}

// ConnectWindow returns the largest first receive window of a connection to a backend. clients is the number of active
// clients. Share alone is not enough here: downloads that start together all connect before any of them counts as busy,
// and cannot take back the windows that they have offered.
func (b Budget) ConnectWindow(clients int64) int {
	return int(min(max(int64(b)/16/(clients+1), MinAhead), MaxAhead))
}

// endsSoon reports whether a body with rest bytes still to come is worth reading from the sender early. A rest of 0
// means that the length is unknown. The answer is then no: the body may be a live stream, which a buffer only delays.
func endsSoon(rest int64) bool { return 0 < rest && rest <= longBody }

// Spool returns the size of a response's spool: how much of the response is received from the backend however slow the
// client is, so that a worker of the app is free sooner. rest is how much of the response is still to come, and spooled
// is the sum of the spools of the other responses.
func (b Budget) Spool(used, spooled, rest int64) int {
	wanted := min(rest, b.LargestSpool())
	if !endsSoon(rest) || spooled+wanted > b.spoolRoom() || b.Low(used) {
		return 0
	}
	return int(wanted)
}

// LargestSpool is the most that Spool or LagRoom gives to one transfer.
func (b Budget) LargestSpool() int64 { return min(max(int64(b)/256, MaxAhead), maxSpool) }

// spoolRoom is how many bytes all spools together may hold. A budget is usually half of the host's memory, so this is
// 1/32 of that memory. Once TCP buffers take 1/16 of it, the kernel shrinks the buffers of every TCP socket
// (net.ipv4.tcp_mem).
func (b Budget) spoolRoom() int64 { return int64(b) / 16 }

// powerOfTwo rounds n down to a power of two, so that reads fit the sizes of the proxy's buffers.
func powerOfTwo(n int64) int { return 1 << (bits.Len64(uint64(n)) - 1) }

// Pace follows one direction of a request or a tunnel. The zero value is a transfer that has just begun.
type Pace struct {
	ahead int           // bytes to read ahead; 0 until the transfer is large enough to be paced
	since time.Duration // when this period began
	moved int64         // Progress.Moved when this period began
}

// Progress is what is known about a transfer before a read.
type Progress struct {
	Now    time.Duration
	Moved  int64 // bytes moved so far
	Rest   int64 // bytes still to come; 0: unknown
	Waited bool  // the transfer has been waiting for its receiver until now
	Share  int   // see Budget.Share
}

func (t Progress) bounded(ahead int64) int {
	return powerOfTwo(min(max(ahead, slowAhead), int64(t.Share)))
}

// firstWindow returns the receive window of a transfer whose pace is not known yet. The window is no larger than the
// body needs, since a kept connection keeps its buffer, and may carry a live stream next.
func (t Progress) firstWindow(rtt time.Duration) int {
	far, fitsBuffers := rtt >= farRTT, t.Rest <= 2*int64(t.Share)
	switch {
	case endsSoon(t.Rest) && (far || fitsBuffers):
		return min(max(int(t.Rest), slowAhead), t.Share)
	case far:
		return t.bounded(farAhead)
	}
	return t.bounded(0)
}

// Ahead returns how much to read at once, and how much the receiver's socket may hold unsent.
func (p *Pace) Ahead(share int) int {
	if !p.Large() {
		return min(firstAhead, share)
	}
	return min(p.ahead, share)
}

// Large reports whether the transfer has moved enough to be paced.
func (p *Pace) Large() bool { return p.ahead > 0 }

// Due reports whether Update must be called. A small transfer never needs an Update.
func (p *Pace) Due(t Progress) bool {
	if !p.Large() {
		return t.Moved >= int64(min(paceFrom, t.Share/2))
	}
	return t.Now-p.since >= pacePeriod || min(p.passes(t, aheadTime), int64(t.Share)) >= 2*int64(p.ahead)
}

// passes returns how many bytes the transfer would move in the time d, at its rate in the current period. The rate is
// averaged over at least pacePeriod, so that a short burst does not inflate it.
func (p *Pace) passes(t Progress, d time.Duration) int64 {
	return int64(float64(t.Moved-p.moved) * float64(d) / float64(max(t.Now-p.since, pacePeriod)))
}

// Update adapts Ahead to the transfer's pace, and returns the receive window for a sender whose round trip is rtt. The
// kernel's autotuning would choose too large a window. It goes by the most bytes ever read in one round trip, and for a
// nearby sender a single burst sets that figure.
func (p *Pace) Update(t Progress, rtt time.Duration) (window int) {
	window = t.bounded(p.passes(t, aheadTime))
	switch {
	case !p.Large():
		window = t.firstWindow(rtt)
		// p.ahead is the window, rounded up to a power of two and capped at t.Share.
		p.ahead, p.since, p.moved = t.bounded(2*int64(window)-1), t.Now, t.Moved
	case t.Waited || t.Now-p.since < pacePeriod:
		p.ahead = window
	default: // the receiver keeps up, so allow the whole share: the sender may still be in TCP slow start
		p.ahead, window = t.Share, max(window, t.firstWindow(rtt))
	}
	inFlight := min(windowGain*p.passes(t, rtt), int64(t.Share)*(MaxGrowth/MaxAhead))
	if t.Now-p.since >= pacePeriod {
		p.since, p.moved = t.Now, t.Moved
	}
	return window + int(inFlight)
}
