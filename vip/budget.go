package vip

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Budget is a rate limit for the ARP and NDP frames of one interface. A switch with ARP inspection shuts a port that
// sends more than 15 ARP frames in a second, and the kernel's own frames count towards those 15.
//
// In any second a Budget allows ten frames, or three for each VIP if that is more. One frame for each VIP is reserved
// for that VIP's announcement. The remaining frames are shared according to [Urgency]. Answers to other hosts' requests
// are not counted. The first announcement after a claim is always allowed.
//
// Its zero value is ready, and a nil Budget allows everything. Its methods may be called from any goroutine.
type Budget struct {
	mu        sync.Mutex
	began     time.Time   // when the first VIPs were added
	shared    []time.Time // send times of the last second's frames, except those sent in a VIP's reserved slot
	vips      map[netip.Addr]announcements
	requested map[netip.Addr]time.Time // when each host was asked; entries expire after repeatWithin
}

// announcements records when a VIP was last announced, and when an announcement last used the VIP's reserved frame.
type announcements struct{ last, reserved time.Time }

// Urgency is the priority of a frame within a [Budget]. Its value is how many of the frames of each second must remain
// available for more urgent frames, so a lower value is more urgent.
type Urgency int

// The urgencies.
const (
	Urgent  Urgency = 0 // the caller cannot decide something until the frame is answered
	Prompt  Urgency = 2 // the frame may help clients to reach a VIP sooner
	Routine Urgency = 4
)

const (
	budgetWindow    = time.Second
	minFrames       = 10
	framesPerVIP    = 3
	repeatWithin    = 20 * time.Millisecond // repeating a frame within this time is useless
	budgetRetryTime = 20 * time.Millisecond

	// Just after the program starts, the kernel sends many frames of its own: it resolves the peers and the backends,
	// and answers their requests. So during startTime, a Routine frame is sent only if fewer than routineAtStart shared
	// frames were sent in the last second.
	startTime, routineAtStart = 4 * time.Second, 2
)

// Take reports whether a frame may be sent now. If so, it counts the frame as sent.
func (b *Budget) Take(u Urgency) bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.takeLocked(time.Now(), u)
}

// Wait blocks until a frame may be sent, and counts the frame as sent. If ctx ends first, it returns the error of ctx.
func (b *Budget) Wait(ctx context.Context, u Urgency) error {
	return retry(ctx, func() bool { return b.Take(u) })
}

func (b *Budget) takeLocked(now time.Time, u Urgency) bool {
	b.shared = slices.DeleteFunc(b.shared, func(at time.Time) bool { return now.Sub(at) >= budgetWindow })
	limit := max(minFrames, framesPerVIP*len(b.vips)) - len(b.vips)
	usedUp := len(b.shared)+int(u) >= limit
	yieldsToKernel := u == Routine && b.starts(now) && len(b.shared) >= routineAtStart
	if usedUp || yieldsToKernel {
		return false
	}
	b.shared = append(b.shared, now)
	return true
}

func (b *Budget) starts(now time.Time) bool { return now.Sub(b.began) < startTime }

// reserve registers VIPs, so that one frame in each second is reserved for the announcement of each.
func (b *Budget) reserve(vips []netip.Addr) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.vips == nil {
		b.began, b.vips = time.Now(), make(map[netip.Addr]announcements)
	}
	for _, a := range vips {
		b.vips[a] = announcements{}
	}
}

// occasion is why a VIP is announced.
type occasion uint8

const (
	claimed   occasion = iota
	corrected          // the neighbours may have cached another MAC address for the VIP
	repeated           // an earlier announcement may have been lost
)

// takeAnnouncement reports whether an announcement of vip may be sent now, and if so counts it as sent. It uses the
// frame that is reserved for vip in each second before it uses a shared one.
func (b *Budget) takeAnnouncement(vip netip.Addr, why occasion) bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now, a, urgency := time.Now(), b.vips[vip], Urgent
	if why == repeated && b.starts(now) {
		urgency = Routine
	} else if why == repeated {
		urgency = Prompt
	}
	switch {
	case now.Sub(a.reserved) >= budgetWindow:
		a.reserved = now
	case why == claimed:
		b.shared = append(b.shared, now)
	case now.Sub(a.last) < repeatWithin || !b.takeLocked(now, urgency):
		return false
	}
	a.last = now
	b.vips[vip] = a
	return true
}

// awaitRequest waits until the budget allows an ARP or NDP request to the host. All Claimers on the interface receive
// the answer, so one request serves them all: send is false if another caller has just asked the same host. at is the
// time of the request, whichever caller sends it.
func (b *Budget) awaitRequest(ctx context.Context, host netip.Addr, u Urgency) (at time.Time, send bool, err error) {
	if b == nil {
		return time.Now(), true, nil
	}
	err = retry(ctx, func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		now := time.Now()
		if b.requested == nil {
			b.requested = make(map[netip.Addr]time.Time)
		}
		maps.DeleteFunc(b.requested, func(_ netip.Addr, at time.Time) bool { return now.Sub(at) >= repeatWithin })
		if send = b.requested[host].IsZero() && b.takeLocked(now, u); send {
			b.requested[host] = now
		}
		at = b.requested[host]
		return !at.IsZero()
	})
	return at, send, err
}

// retry calls try until it succeeds, or ctx ends.
func retry(ctx context.Context, try func() bool) error {
	for !try() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(budgetRetryTime):
		}
	}
	return nil
}
