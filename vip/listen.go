package vip

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// listener is the part of Run that reads frames. It has its own goroutine, so that answers never
// wait for netlink.
type listener struct {
	*Claimer
	limiter     limiter
	claims      chan Frame // frames in which other hosts claim our addresses, for runner.handleClaim
	reannounced time.Time  // when scheduleReannounce last restarted the announcements
}

// listen handles frames until ctx ends: it answers requests, records which hosts have sent frames, and passes other
// hosts' claims of our addresses to the runner.
func (l *listener) listen(ctx context.Context) error {
	close(l.listening)
	heard := l.wire.Heard()
	for {
		select {
		case <-ctx.Done():
			return nil
		case f := <-heard:
			l.handleFrame(ctx, f)
		case <-l.ping:
		}
		l.mu.Lock()
		l.lastPong = time.Now()
		l.mu.Unlock()
	}
}

func (l *listener) handleFrame(ctx context.Context, f Frame) {
	if l.isRequest(f) {
		l.respond(ctx, f) // first, since a host waits for the answer
	}
	l.countMissed(f.Missed)
	claims := slices.Contains(l.cfg.Addrs, f.Owner)
	sender := f
	if claims { // do not record a VIP as the sender's own address
		sender.Owner = netip.Addr{}
	}
	// A unicast answer for a VIP does not prove that its sender is alive: the switches may answer from their ARP cache
	// in the name of a host that is gone (RFC 9161).
	if answer := f.Direct && !f.Target.IsValid(); !claims || !answer {
		l.stations.record(sender)
	}
	l.resolved(f)
	if !claims {
		return
	}
	l.notePeersClaim(f.MAC)
	select {
	case l.claims <- f:
	default:
		l.countMissed(1)
	}
}

// isRequest reports whether the frame asks for an address of the group. It is false for a gratuitous ARP request, whose
// target is its own sender, and for a frame addressed to another host.
func (l *listener) isRequest(f Frame) bool {
	return f.Target.IsValid() && f.Target != f.Owner && !f.Other && slices.Contains(l.cfg.Addrs, f.Target)
}

// respond answers an ARP or NDP request for a VIP that this node holds, unless the kernel answers it. The rate limit
// and Config.Gate can suppress the answer.
func (l *listener) respond(ctx context.Context, question Frame) {
	l.sending <- struct{}{}
	defer func() { <-l.sending }()
	now := time.Now()
	if !l.answersFor(question.Target, now) {
		return
	}
	if !l.limiter.allow(question.MAC, now) {
		l.mu.Lock()
		l.st.Flooded++
		l.mu.Unlock()
		return
	}
	if !l.checkGate(question.At) {
		l.scheduleReannounce(now)
		return
	}
	err := l.wire.Answer(ctx, question)
	if err != nil {
		l.recordError(ctx, fmt.Errorf("answering for %s: %w", question.Target, err))
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.st.Answered++
}

// scheduleReannounce schedules an announcement after the gate has blocked the answer to a request, since the host would
// ask again only after a second. It does so at most once a second. The announcement also needs an open gate.
func (l *listener) scheduleReannounce(now time.Time) {
	if now.Sub(l.reannounced) >= reannounceInterval {
		l.reannounced = now
		l.postponeAnnouncements(now.Add(reannounceDelay))
	}
}

// answersFor reports whether this process must answer for the address at now.
func (c *Claimer) answersFor(addr netip.Addr, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.modeLocked(addr) == ModeKeeper && c.announcesLocked(now) && c.takenLocked()[addr] == nil
}

// Beat is a liveness check of the goroutine that answers ARP and NDP requests. It wakes that goroutine without waiting
// for it, and returns when the goroutine was last active, or zero if it never was. So a caller that polls Beat notices
// a hang one poll later.
func (c *Claimer) Beat() time.Time {
	chans.Wake(c.ping)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastPong
}

// BeatAfter is like Beat, but wakes the answering goroutine only if its last sign of life is at least d old.
func (c *Claimer) BeatAfter(d time.Duration) time.Time {
	c.mu.Lock()
	last := c.lastPong
	c.mu.Unlock()
	if time.Since(last) < d {
		return last
	}
	return c.Beat()
}

// Stations counts the other hosts from which an ARP or NDP frame has arrived within the last minute.
func (c *Claimer) Stations() Stations { return c.stations.count(time.Now()) }

// SpokeTo appends to list the hosts that have sent a unicast frame to this node, such as an answer to Solicit, since
// the given time. So these hosts and this node hear each other. A frame's time is when the kernel received it.
func (c *Claimer) SpokeTo(list []Station, since time.Time) []Station {
	return c.stations.direct(list, since)
}

// Heard appends to list the hosts that have sent any ARP or NDP frame since the given time, the latest first. A frame's
// time is when the kernel received it. A host appears up to twice: with its latest IPv4 address, and with its latest
// IPv6 address. If neither is known, it appears once without an address.
func (c *Claimer) Heard(list []Station, since time.Time) []Station {
	return c.stations.heard(list, since)
}

// HeardOther reports whether an ARP or NDP frame from another host has arrived since the given time. If except is not
// nil, frames from that hardware address do not count. A true result proves that this node can receive.
func (c *Claimer) HeardOther(except net.HardwareAddr, since time.Time) bool {
	return c.stations.heardOther(except, since)
}

// Limits of the answers in one second. A host asks for each address once a second, so the limits
// matter only in a flood: one broken host cannot use up all answers, and all answers together cost
// this node a few percent of a core.
const (
	maxReplies        = 5000
	maxRepliesPerHost = 1000
	requesterSlots    = 256
)

// limiter limits the answers, in total and for each sender. Senders are hashed into a fixed number of counters, so a
// flood of invented senders needs no more memory. Its zero value is ready. It reads no clock.
type limiter struct {
	start time.Time // when the current one-second window began
	total int
	of    [requesterSlots]int
}

// allow reports whether the asker may be answered, and counts it.
func (l *limiter) allow(asker net.HardwareAddr, now time.Time) bool {
	if d := now.Sub(l.start); d >= time.Second || d < 0 {
		*l = limiter{start: now}
	}
	var slot byte
	for _, b := range asker {
		slot = slot*31 + b
	}
	if l.total >= maxReplies || l.of[slot] >= maxRepliesPerHost {
		return false
	}
	l.total++
	l.of[slot]++
	return true
}

// stationTTL is how long after its last frame a station still counts.
const stationTTL = time.Minute

// maxStations is how many stations are remembered. The one that was heard longest ago is dropped
// first.
const maxStations = 256

// Stations summarizes which other hosts on the segment have recently sent ARP or NDP frames.
type Stations struct {
	Count  int       // distinct hardware addresses heard within the last 60 s, at most 256
	Newest time.Time // when the kernel received the newest frame of any of them; zero: none
}

// stations remembers which hosts have sent ARP or NDP frames, and when.
type stations struct {
	mu   sync.Mutex
	seen map[[6]byte]stationRecord
}

// stationRecord is what was last heard of one station.
type stationRecord struct {
	at     time.Time
	direct time.Time  // when the last unicast frame to this node arrived; zero if none has
	addr   netip.Addr // the Frame.Owner of that unicast frame

	four, six netip.Addr // the last IPv4 and IPv6 addresses that the station named as its own, in any frame
}

// Station is another host on the segment.
type Station struct {
	MAC  [6]byte
	Addr netip.Addr // the IP address that the host last named as its own; invalid if it named none
}

func (s *stations) record(f Frame) {
	if !isStation(f.Source) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen == nil {
		s.seen = make(map[[6]byte]stationRecord)
	}
	key := [6]byte(f.Source)
	last, known := s.seen[key]
	if !known && len(s.seen) >= maxStations {
		s.forgetOldest()
	}
	if f.At.After(last.at) {
		last.at = f.At
	}
	if f.Direct && f.At.After(last.direct) {
		last.direct, last.addr = f.At, f.Owner
	}
	switch {
	case !f.Owner.IsValid() || !bytes.Equal(f.MAC, f.Source): // the frame names no address, or speaks for another station
	case f.Owner.Is4():
		last.four = f.Owner
	default:
		last.six = f.Owner
	}
	s.seen[key] = last
}

func (s *stations) heard(list []Station, since time.Time) []Station {
	s.mu.Lock()
	defer s.mu.Unlock()
	macs := slices.AppendSeq(make([][6]byte, 0, maxStations), maps.Keys(s.seen))
	slices.SortFunc(macs, func(a, b [6]byte) int { return cmp.Or(s.seen[b].at.Compare(s.seen[a].at), bytes.Compare(a[:], b[:])) })
	for _, mac := range macs {
		last := s.seen[mac]
		if last.at.Before(since) {
			break // the list is sorted, so all further stations are older too
		}
		if last.four.IsValid() {
			list = append(list, Station{mac, last.four})
		}
		if last.six.IsValid() || !last.four.IsValid() {
			list = append(list, Station{mac, last.six})
		}
	}
	return list
}

func (s *stations) forgetOldest() {
	var oldest [6]byte
	var when time.Time
	for mac, last := range s.seen {
		if when.IsZero() || last.at.Before(when) {
			oldest, when = mac, last.at
		}
	}
	delete(s.seen, oldest)
}

func (s *stations) direct(list []Station, since time.Time) []Station {
	s.mu.Lock()
	defer s.mu.Unlock()
	for mac, last := range s.seen {
		if !last.direct.Before(since) && !last.direct.IsZero() {
			list = append(list, Station{mac, last.addr})
		}
	}
	return list
}

func (s *stations) count(now time.Time) (st Stations) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, last := range s.seen {
		if now.Sub(last.at) > stationTTL {
			// The record does not count, but it is kept for introduce: the station may still have the MAC address of a
			// former owner in its neighbour cache.
			continue
		}
		st.Count++
		if last.at.After(st.Newest) {
			st.Newest = last.at
		}
	}
	return st
}

func (s *stations) heardOther(than net.HardwareAddr, since time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for mac, last := range s.seen {
		if !last.at.Before(since) && !bytes.Equal(mac[:], than) {
			return true
		}
	}
	return false
}
