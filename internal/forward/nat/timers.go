package nat

import (
	"hash/maphash"
	"maps"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

const (
	// IdleMargin is how much longer than its service's timeout the kernel keeps a silent TCP connection. In that time a
	// survey ends it, with a reset to both ends.
	IdleMargin = time.Minute
	// The kernel rounds an entry's timeout down to seconds, and its clock has ticks. So a packet that follows another
	// within idleSlack may go unnoticed.
	timeoutUnit, kernelTick = time.Second, 50 * time.Millisecond
	idleSlack               = 2 * timeoutUnit
)

// Timers hold the connections of the active balancer to the timeouts of their services. The kernel does that only for
// entries that its own rules have made: a packet gives a copy one of the host's timeouts, which may be five days or five
// minutes. Timers notice a packet by the change of an entry's expiry from one survey to the next.
//
// The zero value is ready, and has no clock or socket. To new Timers all connections have just had a packet.
type Timers struct {
	seed  maphash.Seed
	flows map[uint64]timer // by hash, so that the garbage collector has nothing to look for
	epoch time.Time        // the other times count from here

	began, before time.Duration // this survey, and the last one
	afterReset    time.Duration
}

type timer struct {
	earliest, latest time.Duration // the kernel's entry expires between these
	spoke            time.Duration // the last packet came no later
	surveyed         time.Duration // when the last survey began that has found it
}

// Begin begins a survey, and forgets the entries that the last one has not found. afterReset is the timeout that the
// kernel gives an entry which it leaves established after a reset; such an entry is not renewed.
func (t *Timers) Begin(now time.Time, afterReset time.Duration) {
	if t.flows == nil {
		*t = Timers{seed: maphash.MakeSeed(), flows: make(map[uint64]timer), epoch: now}
	}
	t.before, t.began, t.afterReset = t.began, now.Sub(t.epoch), afterReset
	maps.DeleteFunc(t.flows, func(_ uint64, f timer) bool { return f.surveyed != t.before })
}

// Observe takes in an entry of a service, which the kernel has described since Begin. It says whether the connection has
// been silent for too long. Otherwise renew, unless it is 0, is the timeout that the entry must be given now.
func (t *Timers) Observe(at time.Time, e conntrack.Entry, s *Service) (expired bool, renew time.Duration) {
	limit := s.TCP
	if e.UDP {
		limit = s.UDP
	} else if e.State != conntrack.Established || !e.Assured {
		return false, 0
	}
	now, key := at.Sub(t.epoch), maphash.Comparable(t.seed, e.Flow)
	seen := timer{earliest: t.began + e.Timeout - kernelTick, latest: now + e.Timeout + timeoutUnit + kernelTick, spoke: now}
	f, known := t.flows[key]
	silent := known && seen.earliest <= f.latest && f.earliest <= seen.latest
	if !silent {
		f = seen
	}
	gap := now - t.before // the packet may be that much older than it seems
	switch {
	case now-f.spoke >= limit+idleSlack:
		expired = true
	case e.UDP && f.latest+gap+idleSlack >= f.spoke+limit: // the kernel may end it, since no reset is due
	case !e.UDP && f.earliest >= f.spoke+limit+idleSlack+min(2*gap, IdleMargin/4), !e.UDP && e.Timeout <= t.afterReset && t.afterReset > 0:
	case silent || e.Timeout < 3*gap: // a busy connection renews itself
		// This overwrites the sign of a packet that comes meanwhile, so the silence begins again.
		renew = limit + IdleMargin
		f = timer{earliest: now + renew - timeoutUnit - kernelTick, latest: now + renew + timeoutUnit + kernelTick, spoke: now}
	}
	f.surveyed = t.began
	t.flows[key] = f
	return expired, renew
}
