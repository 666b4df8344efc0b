package keeper

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/vip"
)

// This file asks hosts on a segment for signs of life, within the interface's budget of ARP and NDP frames. The rule is that a
// question which the budget refuses has not been asked, so no silence is concluded from it.

// maxNudges is how many go out in a second. The answers count at the port of a peer that may be late all the time.
const maxNudges = 4

// sharedWire is what the groups on one interface share. All of them hear each answer, so one question serves them all.
type sharedWire struct {
	budget vip.Budget

	// The loop owns the rest.
	roster   roster
	nudged   netip.Addr
	nudgedAt [maxNudges]time.Time // the latest first
}

// sharedWires has that of each interface, by its name at the start.
type sharedWires map[string]*sharedWire

func (all sharedWires) of(ifi vip.Interface) *sharedWire {
	if all[ifi.Name] == nil {
		all[ifi.Name] = new(sharedWire)
	}
	return all[ifi.Name]
}

// solicit asks for the frame that the machine wants (E5, reception; E6, usefulness).
func (s *segment) solicit(a election.Solicit) {
	now := time.Now()
	if a.Silent != "" && a.Silent != s.silent {
		s.silent, s.solicited = a.Silent, time.Time{}
	}
	again := !s.solicited.IsZero()
	if !again { // the first request of a silence counts, which another group may just have sent
		s.solicited = now
		if s.shared.roster.hasJustAsked(now) {
			s.solicited = s.shared.roster.askedAt
		}
	}
	if lasting := a.Silent != ""; lasting && now.Sub(s.shared.roster.askedAt) < lastingInterval {
		return
	}
	q := solicitation{urgency: vip.Routine, most: 1, gatewayFirst: true}
	if hostIsSilent := again && !s.nudged.IsZero(); hostIsSilent || !s.activeHasTime(now) {
		q.urgency = vip.Urgent
	}
	if s.g.machine.State() == election.Active { // it yields if none answers, and has as few as three rounds
		q.most = 3
	}
	s.ask(now, q)
}

// activeHasTime reports whether an active peer's silence is still far from a takeover. On a busy host most silences end by
// themselves, and must not use up the frames that a takeover needs.
func (s *segment) activeHasTime(now time.Time) bool {
	for p := range s.g.machine.Peers() {
		if p.State == election.Active && p.Heard.Add(p.Patience).Sub(now) > 2*p.Interval {
			return true
		}
	}
	return false
}

// ask sends one round of requests, outside of the loop. It returns false if the budget allows none.
func (s *segment) ask(now time.Time, q solicitation) bool {
	g, r := s.g, &s.shared.roster
	if r.hasJustAsked(now) {
		return true
	}
	s.senders = g.claimer.SpokeTo(s.senders[:0], r.askedAt)
	r.noteAnswers(s.senders)
	if r.unanswered && s.everAnswered {
		s.refreshHosts(now)
	}
	wanted := r.choose(now, s.candidates(now), s.hosts.Gateways, q)
	if starts := now.Sub(g.node.since) < time.Second; starts && len(wanted) > 1 { // the kernel is asking for the backends
		wanted = wanted[:1]
	}
	hosts := s.shared.afford(wanted, q.urgency)
	if len(hosts) == 0 {
		return len(wanted) == 0
	}
	r.noteAsked(now, hosts)
	g.node.goWithTimeout(func(ctx context.Context) { s.send(ctx, hosts) })
	return true
}

// afford takes a frame for as many of the hosts as the budget allows, and returns these.
func (w *sharedWire) afford(hosts []netip.Addr, u vip.Urgency) []netip.Addr {
	n := 0
	for n < len(hosts) && w.budget.Take(u) {
		n++
	}
	return hosts[:n]
}

func (s *segment) send(ctx context.Context, hosts []netip.Addr) {
	if err := s.g.claimer.Solicit(ctx, hosts...); err != nil {
		s.g.log.Debug("asking for signs of life", "err", err)
	}
}

// candidates returns the gateways, the hosts heard last, and those that this node has talked to.
func (s *segment) candidates(now time.Time) []netip.Addr {
	heard := make([]netip.Addr, 0, usualAddrs)
	s.senders = s.g.claimer.Heard(s.senders[:0], now.Add(-answeredFor))
	for _, st := range s.senders {
		if st.Addr.IsValid() {
			heard = append(heard, st.Addr)
		}
	}
	except := slices.Clone(s.g.iface.vips)
	for p := range s.g.machine.Peers() {
		except = append(append(except, p.Addr), s.g.segmentAddrs(p)...)
	}
	thirdHosts := hostsToSolicit(heard, s.hosts, known, except, maxSolicited)
	if s.everAnswered && s.isolated.IsZero() {
		return thirdHosts
	}
	return withPeers(thirdHosts, hostsToSolicit(append(heard, s.peersHere()...), s.hosts, known, s.g.iface.vips, maxSolicited))
}

// withPeers adds the balancers among anyHosts to the third hosts. Only a third host's answer shows that this node is useful,
// so a peer's many addresses must not displace them. But a peer may be all that lives here, so one address comes early.
func withPeers(thirdHosts, anyHosts []netip.Addr) []netip.Addr {
	peers := slices.DeleteFunc(anyHosts, func(a netip.Addr) bool { return slices.Contains(thirdHosts, a) })
	if len(thirdHosts) == 0 || len(peers) == 0 {
		return append(thirdHosts, peers...)
	}
	return slices.Concat(thirdHosts[:1], peers[:1], thirdHosts[1:], peers[1:])
}

// refreshHosts reads the kernel's list, outside of the loop.
func (s *segment) refreshHosts(now time.Time) {
	s.listed = now
	s.g.node.goWithTimeout(func(context.Context) { s.readHosts() })
}

func (s *segment) readHosts() vip.Hosts {
	g := s.g
	hosts, err := g.host.listHosts(g.iface.current())
	if err != nil {
		g.log.Debug("listing the hosts of the segment", "err", err)
		return hosts
	}
	g.claimer.SetGateways(hosts.Gateways)
	g.node.emit(hostsListed{g, hosts})
	return hosts
}

// setHosts takes in the kernel's list. Until a host has answered, a takeover is slower, so the first ones are asked at once.
func (s *segment) setHosts(h vip.Hosts) {
	more := len(h.Gateways)+len(h.Answered) > len(s.hosts.Gateways)+len(s.hosts.Answered)
	s.hosts = h
	if more && !s.everAnswered && !s.g.movedByHook {
		s.ask(time.Now(), solicitation{urgency: vip.Prompt, most: 1, gatewayFirst: true})
	}
}

// askUnanswered asks the hosts that have not answered the kernel. The kernel would wait up to a second before it asks again,
// but it also learns from these answers.
func (s *segment) askUnanswered() {
	s.g.node.goWithTimeout(func(ctx context.Context) {
		hosts := vip.Hosts{Unanswered: s.readHosts().Unanswered}
		s.send(ctx, s.shared.afford(hostsToSolicit(nil, hosts, unanswered, s.g.iface.vips, maxSolicited), vip.Prompt))
	})
}

// The rounds of a silence in which the peer is nudged.
const (
	firstNudge = 1
	lostNudge  = 3 // if its kernel has not answered
	lateNudge  = 5 // if it has, and its loop still waits for a processor
)

// nudgeUrgency puts the first nudge of a silence before the announcements that follow an earlier takeover, since a dead
// host that is not asked gets the extra time of a slow one. It leaves a frame for the proof of reception.
func nudgeUrgency(q election.Query) vip.Urgency {
	if q.Round == firstNudge {
		return vip.Urgent + 1
	}
	return vip.Prompt
}

// takeNudge reports whether a query goes with a nudge, and takes that from the budget. A nudge wakes the loop of a silent peer,
// and asks its kernel for a sign of life (E19, host).
func (s *segment) takeNudge(q election.Query) bool {
	now, answered := time.Now(), s.nudged.IsZero()
	due := q.Round == firstNudge || q.Round == lostNudge && !answered || q.Round == lateNudge && answered
	switch w := s.shared; {
	case !due || !q.Addr.IsValid():
	case w.nudged == q.Addr && now.Sub(w.nudgedAt[0]) < answerTime: // by another group
		if q.Round == firstNudge {
			s.nudged = w.nudgedAt[0]
		}
	case now.Sub(w.nudgedAt[maxNudges-1]) >= time.Second && w.budget.Take(nudgeUrgency(q)):
		copy(w.nudgedAt[1:], w.nudgedAt[:])
		w.nudged, w.nudgedAt[0] = q.Addr, now
		return true
	case q.Round == firstNudge:
		s.notNudged = true
	}
	return false
}

// hostKind selects hosts that the kernel knows.
type hostKind bool

const (
	known      hostKind = false // they have answered
	unanswered hostKind = true  // the kernel asked, and they did not answer
)

// hostsToSolicit returns the gateways and up to most other hosts of that kind, without duplicates and exceptions. It alternates
// between the address families, since one family may only have hosts that left long ago. Those heard come
// before those that only the kernel knows.
func hostsToSolicit(heard []netip.Addr, h vip.Hosts, which hostKind, except []netip.Addr, most int) []netip.Addr {
	others := [2][]netip.Addr{heard, h.Answered}
	if which == unanswered {
		others = [2][]netip.Addr{h.Unanswered}
	}
	asked := make([]netip.Addr, 0, len(h.Gateways)+most)
	ask := func(addr netip.Addr, bound int) {
		if len(asked) < bound && !slices.Contains(except, addr) && !slices.Contains(asked, addr) {
			asked = append(asked, addr)
		}
	}
	for _, addr := range h.Gateways {
		ask(addr, maxGateways)
	}
	bound := len(asked) + most
	four, six := make([]netip.Addr, 0, usualAddrs), make([]netip.Addr, 0, usualAddrs)
	for _, addrs := range others {
		four, six = appendByFamily(four, six, addrs)
	}
	for i := range max(len(four), len(six)) {
		if i < len(four) {
			ask(four[i], bound)
		}
		if i < len(six) {
			ask(six[i], bound)
		}
	}
	return asked
}

func appendByFamily(four, six, addrs []netip.Addr) (_, _ []netip.Addr) {
	for _, a := range addrs {
		if a.Is4() {
			four = append(four, a)
		} else {
			six = append(six, a)
		}
	}
	return four, six
}
