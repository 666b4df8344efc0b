package keeper

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// This file makes the cables of a [site] stall, and gives it clients with long sessions.

// stalls are the periods in which one direction of a cable holds its frames back, in order. No frame is lost.
type stalls []struct{ from, to time.Time }

// drawStalls returns stalls of up to length, about gap apart, from now on for a total time.
func drawStalls(rng *rand.Rand, length, gap, total time.Duration) (all stalls) {
	upTo := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
	for at := time.Now().Add(upTo(gap)); time.Until(at) < total; at = at.Add(gap/5 + upTo(gap*8/5)) {
		end := at.Add(length/2 + upTo(length/2))
		all = append(all, stalls{{at, end}}...)
		at = end
	}
	return all
}

// pass returns when a frame leaves the cable, if it enters at the given time.
func (all stalls) pass(at time.Time) time.Time {
	for _, s := range all {
		if !at.Before(s.from) && at.Before(s.to) {
			return s.to
		}
	}
	return at
}

// flap takes a balancer's carrier away for each of the periods. No frame passes meanwhile.
func (b *balancer) flap(periods stalls) {
	for _, p := range periods {
		b.site.after(time.Until(p.from), func() { b.front = dead; b.setCarrier(false) })
		b.site.after(time.Until(p.to), func() { b.front = port{}; b.setCarrier(true) })
	}
}

// cable connects a balancer to the VIP's segment.
type cable struct{ in, out stalls }

// delayOf returns how long these cables hold back a frame that is sent now.
func delayOf(way ...stalls) time.Duration {
	at := time.Now()
	for _, c := range way {
		at = c.pass(at)
	}
	return time.Until(at)
}

// travel calls arrive when a frame has passed these cables, which is at once if none stalls.
func (s *site) travel(arrive func(), way ...stalls) {
	if wait := delayOf(way...); wait > 0 {
		s.after(wait, arrive)
		return
	}
	arrive()
}

// way returns the cables that a packet passes from one balancer to another, which may be nil.
func (s *site) way(n subnet, from, to *balancer) []stalls {
	if to == nil || s.twoNetworks && n != frontNet {
		return nil
	}
	return []stalls{from.cable.out, to.cable.in}
}

// session is a client's connection through a proxy.
type session struct {
	at    *balancer
	ended bool
}

// startSessions lets a client connect several times a second, for a total time. Each sends steadily for up to longest.
func (s *site) startSessions(rng *rand.Rand, total, longest time.Duration) {
	for at := time.Duration(0); at < total; at += 310 * ms {
		lasts := time.Duration(rng.Int64N(int64(longest)))
		s.after(at, func() {
			b := s.owner
			s.travel(func() { b.openSession(lasts) }, b.cable.in)
		})
	}
}

func (b *balancer) acceptsPackets() bool { return b.hasVIP() || b.forwarding.out.Carries }

func (b *balancer) openSession(lasts time.Duration) {
	if !b.acceptsPackets() || b.front.deaf {
		return
	}
	s, c := b.site, &session{at: b}
	s.sessions++
	b.proxy.holds(b.proxy.clients.Total + 1)
	s.after(lasts, c.end)
	s.travel(c.send, b.cable.out) // the client begins when it has the SYN-ACK
}

func (c *session) send() {
	s := c.at.site
	if !c.at.acceptsPackets() {
		c.cut(c.at, "has released the VIP")
	}
	if to := s.owner; !c.ended {
		s.travel(func() { c.arrive(to, nil) }, to.cable.in)
		s.after(170*ms, c.send)
	}
}

// arrive does with a packet what b's kernel would. If a peer has forwarded the packet, from is that peer.
func (c *session) arrive(b, from *balancer) {
	s, table := b.site, b.table.Load()
	switch {
	case b == c.at || c.ended || b.front.deaf || b.unpowered:
	case table != nil && (from == nil || !slices.Contains(table.Peers, from.addrOn(frontNet))):
		to := s.balancerAt(table.Peers[0])
		s.after(ms, func() { s.travel(func() { c.arrive(to, b) }, s.way(frontNet, b, to)...) })
	case c.at.front == dead && b.machine.Status().Epoch < c.at.machine.Status().Epoch:
		c.end() // a known limit: the session's balancer has lost its link before b could hear of its claim
	case b.acceptsPackets():
		c.cut(b, "has sent a reset")
	}
}

func (c *session) cut(by *balancer, how string) {
	if s := by.site; !c.ended {
		s.cuts = append(s.cuts, fmt.Sprintf("%s: a session at %s is cut, since %s %s: %v",
			time.Now().Format("04:05.000"), c.at.hostname, by.hostname, how, s))
		c.end()
	}
}

func (c *session) end() {
	if !c.ended {
		c.ended = true
		c.at.proxy.holds(c.at.proxy.clients.Total - 1)
	}
}
