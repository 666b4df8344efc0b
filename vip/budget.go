package vip

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Budget limits the ARP and NDP frames of one interface. A switch with ARP inspection shuts a port that sends more than 15
// in a second, and the kernel needs some of those.
//
// In any second it allows ten frames, or three for each VIP if that is more. One is reserved for the announcement of each
// VIP. The others are shared by [Urgency]. Answers do not count, and the announcement of a claim is never held back.
//
// Its zero value is ready, and a nil Budget allows everything. Its methods may be called from any goroutine.
type Budget struct {
	mu        sync.Mutex
	began     time.Time   // when the first VIPs were added
	shared    []time.Time // the shared frames of the last second
	vips      map[netip.Addr]announcements
	requested map[netip.Addr]time.Time // the requests of the last repeatWithin, by target
}

type announcements struct{ last, reserved time.Time }

// Urgency says which frames give way. Its value is how many a frame leaves for more urgent ones.
type Urgency int

// The urgencies.
const (
	Urgent  Urgency = 0 // a decision waits for the answer
	Prompt  Urgency = 2 // clients may gain by it
	Routine Urgency = 4
)

const (
	budgetWindow    = time.Second
	minFrames       = 10
	framesPerVIP    = 3
	repeatWithin    = 20 * time.Millisecond // the same frame again adds nothing
	budgetRetryTime = 20 * time.Millisecond

	// At a start the kernel asks for the peers and the backends, and answers them. Routine frames then leave it more room.
	startTime, routineAtStart = 4 * time.Second, 2
)

// Take reports whether a frame may be sent now, and then counts it.
func (b *Budget) Take(u Urgency) bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.takeLocked(time.Now(), u)
}

// Wait is Take for a frame that can wait until ctx ends.
func (b *Budget) Wait(ctx context.Context, u Urgency) error {
	return retry(ctx, func() bool { return b.Take(u) })
}

func (b *Budget) takeLocked(now time.Time, u Urgency) bool {
	b.shared = slices.DeleteFunc(b.shared, func(at time.Time) bool { return now.Sub(at) >= budgetWindow })
	limit := max(minFrames, framesPerVIP*len(b.vips)) - len(b.vips)
	if len(b.shared)+int(u) >= limit || u == Routine && b.starts(now) && len(b.shared) >= routineAtStart {
		return false
	}
	b.shared = append(b.shared, now)
	return true
}

func (b *Budget) starts(now time.Time) bool { return now.Sub(b.began) < startTime }

// reserve makes room for the announcements of some VIPs.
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
	corrected          // the neighbours may have learned something else
	repeated           // in case a frame was lost
)

// takeAnnouncement is Take for the announcement of a VIP.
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

// awaitRequest is Wait for a request, whose answer all groups of the interface hear. It returns when the host is asked, and
// whether the caller has to do that.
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
