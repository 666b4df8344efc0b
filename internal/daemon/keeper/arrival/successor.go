package arrival

import (
	"net/netip"
	"time"
)

// Counts is what a [Meter] has seen since its start.
type Counts struct {
	At        time.Time
	Proxied   uint64                  // packets for the proxy's TCP ports that no peer has forwarded
	Unproxied uint64                  // the same for UDP and layer 4, where nothing shows here whether clients are served
	Tried     map[Attempt]uint64      // the SYNs among the proxied packets
	Served    map[netip.AddrPort]bool // ports whose answer has reached a client
	Rescued   netip.AddrPort          // a port that has served a connection which a peer had passed on
}

// Attempt is a client at a port.
type Attempt struct {
	Client netip.Addr
	Port   netip.AddrPort
}

// Sighting is what the successor sees of clients.
type Sighting struct {
	Epoch uint64 // of its claim
	Sees  Sight
}

// Sight is the kind of a Sighting. Its values travel between balancers.
type Sight uint8

// The sights.
const (
	Blind    Sight = iota // it does not look
	Nothing               // no packet has come
	Unheard               // nor has one after its answers to ARP or NDP
	OldOnly               // packets have come, but no new connection
	Unserved              // clients have tried a port that has served nobody
	Serving
)

const (
	// retryGap is how far apart two attempts must be, so that one loss cannot have hit both.
	retryGap = 500 * time.Millisecond
	// answerTime is how long a client has to respond to an answer, across any distance.
	answerTime = 400 * time.Millisecond
)

// Successor judges the counts of the new active balancer. It is pure, and its zero value is ready.
type Successor struct {
	attempts map[Attempt]tries
	answers  tries
}

// tries follows the counter of something that is tried again when it fails.
type tries struct {
	count        uint64
	first, again time.Time
}

func (t tries) observe(now time.Time, count uint64) tries {
	switch {
	case count <= t.count:
	case t.first.IsZero():
		t.first = now
	case t.again.IsZero() && now.Sub(t.first) >= retryGap:
		t.again = now
	}
	t.count = count
	return t
}

func (t tries) failedTwice(now time.Time) bool {
	return !t.again.IsZero() && now.Sub(t.again) >= answerTime
}

// Observe returns what the successor sees, and the clients that should get a detour. answers counts its answers for the
// VIPs since the meter's start.
func (s *Successor) Observe(c Counts, answers uint64) (_ Sight, detours []Attempt) {
	unserved := make(map[Attempt]tries)
	for a, syns := range c.Tried {
		if !c.Served[a.Port] {
			unserved[a] = s.attempts[a].observe(c.At, syns)
		}
		if unserved[a].failedTwice(c.At) {
			detours = append(detours, a)
		}
	}
	s.attempts = unserved
	s.answers = s.answers.observe(c.At, answers)
	switch {
	case len(unserved) > 0:
		return Unserved, detours
	case len(c.Tried) > 0 || c.Unproxied > 0:
		return Serving, nil
	case c.Proxied > 0:
		return OldOnly, nil
	case s.answers.failedTwice(c.At):
		return Unheard, nil
	}
	return Nothing, nil
}
