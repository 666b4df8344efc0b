package keeper

import (
	"bytes"
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/vip"
)

const (
	// observeInterval is how often the neighbours that answer this node are counted.
	observeInterval = 250 * time.Millisecond
	// maxSolicited is how many hosts, besides the gateways, take turns as targets of ARP or NDP requests. Their replies
	// prove that this node can receive (E5, reception).
	maxSolicited = 4
	// maxGateways is how many gateways are sent ARP or NDP requests, in addition to the maxSolicited other hosts.
	maxGateways = 4
	// usualAddrs is the initial capacity of temporary address lists. Lists up to this length need no heap allocation.
	usualAddrs = 128
	// longFaultInterval is the minimum time between two rounds of ARP or NDP requests during a fault that may last for
	// days, such as isolation. It keeps the node from flooding the segment.
	longFaultInterval = 450 * time.Millisecond
	// minHostsForFastPace is how many neighbours must have answered within answerWindow before fastPace may be used.
	// The silence of a single neighbour is too little evidence, since that host may simply have been switched off.
	minHostsForFastPace = 2
	// answerWindow is how long a host's ARP or NDP reply counts as recent.
	answerWindow = time.Minute
	// recheckAfter is the shortest silence on the segment that counts as an outage. When such a silence ends, all
	// backends are health-checked again.
	recheckAfter = 250 * time.Millisecond
	// isolatedRecheckInterval is how often an isolated node discards its failed health checks and checks its backends
	// again.
	isolatedRecheckInterval = 2 * time.Second
	// hostListMaxAge is how long the kernel's list of gateways and neighbours is cached. The list supplies the targets
	// of ARP and NDP requests, which are sent twice a second on a quiet segment.
	hostListMaxAge = 10 * time.Second
	// answerTime is a generous estimate of the round-trip time of an ARP or NDP request.
	answerTime = 5 * time.Millisecond
	// carrierGrace is how long the VIPs' interface may lack a carrier before this node declares itself isolated. It
	// applies while adverts still pass over another network. The peers then still hear this node, and would not take
	// over unless it told them of the fault.
	carrierGrace = 300 * time.Millisecond
	// resolveInterval is how often each peer's MAC address is resolved again.
	resolveInterval = 30 * time.Second
)

// segment tracks which hosts this node can hear on the layer 2 network of a group's VIPs. The election uses this
// evidence to distinguish a dead peer from a failure of this node's own network connection. Only ARP and NDP frames are
// observed.
type segment struct {
	g      *group
	shared *sharedWire
	// nudgeRefused is true if the rate limit prevented the first nudge to the silent peer.
	nudgeRefused bool
	// observedAt is when detectIsolation last ran.
	observedAt time.Time
	// countedAt is when the number of answering neighbours was last updated.
	countedAt time.Time
	// hearsNeighbour is true if a host that is not a balancer was heard in the last minute.
	hearsNeighbour bool
	// silentPeer is the name of the peer that most recently stopped advertising or answering. Its own frames do not
	// count as proof that this node can receive.
	silentPeer string
	// solicitedAt is when this node began to wait for a frame that proves it can receive (E5, reception). It is zero if
	// no proof is awaited.
	solicitedAt time.Time
	// nudged is when this node began to wait for an ARP or NDP reply from the silent peer's kernel (E19, host). It is
	// zero if no reply is awaited.
	nudged time.Time
	// everAnswered is true if a host that is not a balancer has ever answered this node.
	everAnswered bool
	// firstAnswer is the host whose answer set everAnswered.
	firstAnswer vip.Station
	// answered is the number of hosts, other than balancers, that have answered within answerWindow.
	answered int
	// silence tracks the current period, if any, in which no host at all is heard.
	silence silence
	// isolated is when this node declared itself cut off from the segment. It is zero if the node is not isolated.
	isolated time.Time
	// recheckedAt is when failed health checks were last discarded because this node was isolated.
	recheckedAt time.Time
	// unansweredAt is when this node last found that nobody answers its ARP or NDP requests, although the segment has a
	// gateway or a live peer. The field is set only if no neighbour has ever answered. It is reset to zero when any
	// host is heard.
	unansweredAt time.Time
	// asked records when each peer's MAC address was last requested.
	asked map[peerHost]time.Time
	// macs maps each peer's own IP address to its MAC address.
	macs map[netip.Addr]net.HardwareAddr
	// hosts caches the gateways and neighbours that the kernel knows on this interface.
	hosts vip.Hosts
	// listedAt is when the last refresh of hosts was started.
	listedAt time.Time
	// senders is a scratch buffer for the lists of hosts that the claimer returns.
	senders []vip.Station
	// hearing is the summary of answering hosts that the state machine was last given.
	hearing election.Hearing
	// reported is true once the state machine has been given its first election.Hearing.
	reported bool
}

// peerHost identifies one run of a peer's keeper. It includes the boot ID because, after a restart, the same IP address
// may belong to a different machine with a different MAC address.
type peerHost struct {
	addr netip.Addr
	boot uint64
}

func (h peerHost) runs(p election.Peer) bool { return p.Addr == h.addr && p.Boot == h.boot }

// peerMAC is an event: a peer's MAC address has been resolved.
type peerMAC struct {
	g    *group
	addr netip.Addr
	mac  net.HardwareAddr
}

// observe evaluates the recently received ARP and NDP frames. It tells the state machine whether this node can receive
// (E5, reception), which hosts answer it (E6, usefulness), and whether it is cut off (E12, isolation).
func (s *segment) observe(now time.Time) {
	g := s.g
	s.reportHearing(now)
	g.node.blackout.observe(now, g.peers.HeardAt)
	frameArrived := !s.solicitedAt.IsZero() && g.claimer.HeardOther(s.silentMAC(), s.solicitedAt)
	if frameArrived && !g.node.blackout.explains(now, s.solicitedAt, g.node.interval) {
		s.solicitedAt = time.Time{}
		g.step(election.Received{At: now})
	}
	// Keep this call after the check of frameArrived. In the opposite order, the silent peer's reply and a neighbour's
	// frame could both arrive between the two checks. Only the neighbour would be noticed, and the live peer would be
	// taken for dead.
	s.reportSilentHost(now)
	if !s.isolated.IsZero() && g.claimer.HeardOther(nil, s.isolated) {
		s.isolated = time.Time{}
		s.silence = silence{}
		g.step(election.Isolated{Yes: false})
		s.reconnected()
	}
	if !s.unansweredAt.IsZero() && g.claimer.HeardOther(nil, s.unansweredAt) {
		s.unansweredAt = time.Time{}
	}
	if s.isolated.IsZero() && !g.downAt.IsZero() && g.peers.HeardAt.Sub(g.downAt) > carrierGrace {
		s.isolate(now, g.downAt)
	}
	// The replies to the last round of requests are due, so ask the claimer's receiving goroutine to confirm that it is
	// running. Once it confirms, any missing reply is known to be lost, and not merely waiting to be read.
	if s.silence.asks > 1 && now.Sub(s.silence.last) > answerTime {
		g.claimer.Beat()
	}
	s.discoverHosts(now)
	pace := s.pace(now)
	if now.Sub(s.observedAt) < pace.every {
		return
	}
	s.observedAt = now
	s.detectIsolation(pace, now)
	if now.Sub(s.countedAt) < observeInterval {
		return
	}
	s.countedAt = now
	// Refresh the host list more often in the first second after startup, while the initial health checks fill the
	// kernel's neighbour table.
	if now.Sub(s.listedAt) >= hostListMaxAge || now.Sub(g.node.since) < time.Second {
		s.refreshHosts(now)
	}
	s.senders = g.claimer.SpokeTo(s.senders[:0], now.Add(-answerWindow))
	s.answered = int(s.hearingOf(s.senders).Stations)
	peers := g.machine.Status().Peers
	maps.DeleteFunc(s.asked, func(h peerHost, _ time.Time) bool { return !slices.ContainsFunc(peers, h.runs) })
}

// discoverHosts resolves the peers' MAC addresses, and tells the state machine whether any neighbour is heard. It runs
// on every call of observe, because both facts are needed to detect a peer's power loss quickly (E19, host).
func (s *segment) discoverHosts(now time.Time) {
	g := s.g
	peers := 0
	for p := range g.machine.Peers() {
		peers++
		s.resolve(peerHost{p.Addr, p.Boot}, now)
	}
	if third := g.claimer.Stations().Count > peers; third != s.hearsNeighbour {
		s.hearsNeighbour = third
		g.step(election.Stations{Third: third})
	}
}

// reportSilentHost tells the state machine if the silent peer's kernel has answered an ARP or NDP request. The peer is
// then probably overloaded rather than dead, and may be given more time (E19, host). If the rate limit prevented the
// request, the kernel is assumed to have answered.
func (s *segment) reportSilentHost(now time.Time) {
	if now.Sub(s.nudged) > answerWindow {
		return
	}
	mac := s.silentMAC()
	s.senders = s.g.claimer.SpokeTo(s.senders[:0], s.nudged)
	answered := slices.ContainsFunc(s.senders, func(st vip.Station) bool { return bytes.Equal(st.MAC[:], mac) })
	if answered || s.nudgeRefused && mac != nil {
		s.nudged = time.Time{}
		s.g.step(election.HostAnswered{Node: s.silentPeer})
	}
}

// awaitsFrame reports whether this node is waiting for a frame from another host. It waits while it must prove that it
// can receive, while it is isolated, and after repeated ARP or NDP requests have gone unanswered.
func (s *segment) awaitsFrame() bool {
	return !s.solicitedAt.IsZero() || !s.isolated.IsZero() || s.silence.asks > 1
}

// pace sets how quickly a node that hears no host concludes that it is cut off (E12, isolation). If the node is active,
// its clients get no service during that time.
type pace struct {
	quiet time.Duration // how long the segment may be silent before ARP or NDP requests are sent
	every time.Duration // interval between two rounds of requests
	asks  int           // minimum number of unanswered rounds before the node counts as cut off
	lasts time.Duration // minimum time from the first round until the node counts as cut off
}

var (
	normalPace = pace{quiet: 500 * time.Millisecond, every: observeInterval, asks: 3, lasts: 700 * time.Millisecond}
	// fastPace applies just after the adverts of all peers have stopped. Either the peers have died, in which case the
	// neighbours answer within a millisecond, or this node can no longer receive. A short test tells which.
	fastPace = pace{every: 50 * time.Millisecond, asks: 3, lasts: 150 * time.Millisecond}
)

// pace returns normalPace, or fastPace if three conditions hold. The peers' adverts and all other frames have just
// stopped together. Several neighbours have answered recently. And this process is being scheduled on time.
func (s *segment) pace(now time.Time) pace {
	if s.dampedWait() > 0 { // a quick test would only use up the ARP rate limit
		return normalPace
	}
	p := s.g.peers
	interval := s.g.node.interval
	silent := now.Sub(p.HeardAt)
	if justFellSilent := silent > max(3*interval, p.HeardEvery+interval) && silent < time.Second; !justFellSilent {
		return normalPace
	}
	stillHears := s.g.claimer.HeardOther(nil, p.HeardAt.Add(p.HeardEvery+interval/2))
	if stillHears || s.answered < minHostsForFastPace || p.Late(now) >= interval {
		return normalPace
	}
	return fastPace
}

// dampedWait returns how long a silence must last on a network that keeps stalling (E20, damping), or 0. A lost carrier
// leaves no doubt that the fault is here. So the node enters Fault as usual, and a peer takes over when it hears that.
func (s *segment) dampedWait() time.Duration {
	if !s.g.downAt.IsZero() {
		return 0
	}
	return s.g.machine.Damping().Wait
}

// silence tracks a period in which no host is heard on a segment. It does no I/O and reads no clock.
type silence struct {
	asked  time.Time // when the first round of ARP or NDP requests was sent; zero if none was
	last   time.Time // when the latest round of requests was sent
	asks   int
	paused time.Duration // how long this process was paused since the first round; not counted as silence
}

// addPause records that this process was paused, so that the time does not count as silence of the segment.
func (s *silence) addPause(pause time.Duration) {
	if !s.asked.IsZero() {
		s.paused += pause
	}
}

// silenceVerdict is the result of [silence.judge]. It tells the caller what to do next.
type silenceVerdict int

const (
	keepWaiting silenceVerdict = iota
	solicitNow
	cutOff     // no host has answered repeated requests
	heardAgain // a host is heard again, after a silence long enough to have made health checks fail
)

// judge decides whether to keep waiting, to send another round of requests, or to conclude that this node is cut off.
//
// Of the parameters, newest is when the last frame arrived, read is when the claimer last read its socket, and late is
// this process's recent scheduling delay. Without read and late, a process that is starved of CPU would mistake unread
// replies for lost ones.
func (s *silence) judge(now, newest, read time.Time, late time.Duration, p pace) silenceVerdict {
	askedEnough := s.asks >= p.asks
	repliesRead := read.Sub(s.last) > answerTime
	switch {
	case !s.asked.IsZero() && newest.After(s.asked):
		lasted := newest.Sub(s.asked)
		asks := s.asks
		*s = silence{}
		// One or two unanswered rounds are no outage: a frame may have been lost, or the target may have left.
		if lasted >= recheckAfter && asks > 2 {
			return heardAgain
		}
		return keepWaiting
	case s.asked.IsZero() && now.Sub(newest) < p.quiet:
		return keepWaiting
	case s.asked.IsZero():
		s.asked = now
	case askedEnough && repliesRead && now.Sub(s.asked)-s.paused >= p.lasts+3*late:
		return cutOff
	case now.Sub(s.last) < p.every:
		return keepWaiting
	case askedEnough && !repliesRead && now.Sub(s.last) < 2*p.every:
		return keepWaiting // the replies to the last round may not have been read yet
	}
	s.last = now
	s.asks++
	return solicitNow
}

// detectIsolation sends ARP or NDP requests when the segment is quiet, and acts if none is answered. If a neighbour has
// answered in the past, this node declares itself cut off (E12, isolation).
//
// If no neighbour has ever answered, the segment may simply be empty, so the node stays in the election. But if a
// gateway or a live peer should have answered, the node lowers its fitness to that of a last resort.
func (s *segment) detectIsolation(p pace, now time.Time) {
	g := s.g
	if !s.isolated.IsZero() {
		s.solicitWhileIsolated(now)
		return
	}
	// A hook usually moves the VIPs in a cloud network, where it may be normal that no host answers ARP or NDP.
	if !s.everAnswered && g.movedByHook {
		return
	}
	newest := g.claimer.Stations().Newest
	var read time.Time
	if now.Sub(newest) >= p.quiet {
		read = g.claimer.Beat()
	}
	before := s.silence
	damped := p
	damped.lasts = max(p.lasts, s.dampedWait()-p.quiet)
	switch verdict := s.silence.judge(now, newest, read, g.peers.Late(now), damped); {
	case verdict == solicitNow:
		if !s.ask(now, s.silenceRound(p)) {
			s.silence = before
		}
	case verdict == heardAgain:
		g.step(election.Stalled{For: newest.Sub(before.asked)})
		s.reconnected()
	case verdict == cutOff && s.everAnswered:
		// The silence began with the last ARP or NDP frame or with the last advert, whichever came later. Adverts count
		// because they may travel over this segment too.
		if g.peers.HeardAt.After(newest) {
			newest = g.peers.HeardAt
		}
		s.isolate(now, newest)
	case verdict == cutOff:
		s.silence = silence{}
		s.unansweredAt = time.Time{}
		if len(s.hosts.Gateways) > 0 || len(s.livePeerAddrs()) > 0 {
			s.unansweredAt = now
		}
	}
}

// silenceRound returns the urgency and the number of targets for the next round of requests on a silent segment.
func (s *segment) silenceRound(p pace) solicitation {
	switch {
	case !s.everAnswered: // the segment may be permanently empty, so use little of the ARP rate limit
		return solicitation{urgency: vip.Routine, most: 1}
	case p == normalPace && s.silence.asks == 1: // first round: the segment is probably just idle
		return solicitation{urgency: vip.Prompt, most: 1}
	}
	return solicitation{urgency: vip.Urgent, most: 2, gatewayFirst: true}
}

// solicitWhileIsolated keeps sending ARP or NDP requests while this node is cut off. On an idle segment, only a reply
// can show that contact is restored. The function also discards failed health checks regularly, because the failures
// are caused by the isolation and not by the backends.
func (s *segment) solicitWhileIsolated(now time.Time) {
	due := now.Sub(s.silence.last) >= longFaultInterval
	if due && s.ask(now, solicitation{urgency: vip.Urgent, most: 1, gatewayFirst: true}) {
		s.silence.last = now
	}
	if now.Sub(s.recheckedAt) >= isolatedRecheckInterval {
		s.recheckedAt = now
		s.g.proxies.Recheck()
	}
}

// isolate tells the state machine that this node is cut off from the segment. since is when the silence began.
func (s *segment) isolate(now, since time.Time) {
	g := s.g
	s.isolated = now
	g.trace.unheard = now.Sub(since)
	g.log.Warn("no other host is heard on the VIP's segment any more", "for", g.trace.unheard)
	g.step(election.Isolated{Yes: true})
}

// unanswered reports whether this node gets no replies on the segment although some host there should answer.
func (s *segment) unanswered() bool { return !s.isolated.IsZero() || !s.unansweredAt.IsZero() }

// livePeerAddrs returns the addresses that the live peers have on this segment. A peer is live if its adverts arrive
// over any network.
func (s *segment) livePeerAddrs() (addrs []netip.Addr) {
	for _, p := range s.g.machine.Status().Peers {
		if !p.Silent {
			addrs = append(addrs, s.g.segmentAddrs(p)...)
		}
	}
	return addrs
}

// reconnected is called when this node regains contact with the segment. It triggers an immediate health check of all
// backends, since the outage may have caused healthy ones to be marked down.
func (s *segment) reconnected() {
	g := s.g
	g.log.Info("back on the segment; all backends are checked again")
	g.proxies.Recheck()
	s.askUnanswered()
}

// resolve looks up a peer's MAC address in the background, at most once per resolveInterval.
func (s *segment) resolve(h peerHost, now time.Time) {
	g := s.g
	addr := h.addr
	if now.Sub(s.asked[h]) < resolveInterval {
		return
	}
	s.asked[h] = now
	g.node.goWithTimeout(func(ctx context.Context) {
		if mac, err := g.claimer.Resolve(ctx, addr); err == nil && mac != nil {
			g.node.emit(peerMAC{g, addr, mac})
		}
	})
}

// learnMAC records a peer's MAC address, and tells the state machine that the peer's kernel answers ARP or NDP requests
// (E19, host). It also gives the claimer the MACs of all peers. The claimer then leaves an address conflict with a peer
// to the election, and does not defend the VIP with gratuitous ARP.
func (s *segment) learnMAC(ev peerMAC) {
	macs := s.macs
	// Keep the map bounded. A map this large holds mostly former peers, and the current peers will be resolved again.
	if len(macs) > peers.Max {
		clear(macs)
		clear(s.asked)
	}
	macs[ev.addr] = ev.mac
	s.noteAnswers(s.g.claimer.SpokeTo(nil, time.Now().Add(-answerWindow)))
	all := make([]net.HardwareAddr, 0, len(macs))
	for _, mac := range macs {
		all = append(all, mac)
	}
	s.g.claimer.SetPeers(all)
	for _, p := range s.g.machine.Status().Peers {
		if p.Addr == ev.addr {
			s.g.step(election.HostAnswered{Node: p.Node})
		}
	}
}

// silentMAC returns the MAC address of s.silentPeer, or nil if it is unknown.
func (s *segment) silentMAC() net.HardwareAddr {
	g := s.g
	for p := range g.machine.Peers() {
		if p.Node == s.silentPeer {
			return s.macs[p.Addr]
		}
	}
	return nil
}

// resetOnFirstQuery discards old evidence when the state machine starts to query a silent peer (a Query of round 1).
// Frames from an earlier time when a peer was silent must not justify a takeover now. Call this function before
// carrying out the actions.
func (s *segment) resetOnFirstQuery(actions []election.Action) {
	for _, a := range actions {
		if q, ok := a.(election.Query); ok && q.Round == 1 {
			s.silentPeer = q.Node
			s.solicitedAt = time.Time{}
			s.nudged = time.Now()
			s.nudgeRefused = false
		}
	}
}

// An active node can keep advertising over another network although it cannot exchange frames with the hosts on the
// VIPs' segment (E6, usefulness). To detect that, each balancer reports which hosts have sent it unicast frames, and
// the election compares the reports.

// hostsListed is an event: the kernel's list of gateways and neighbours on a group's segment has been read.
type hostsListed struct {
	g     *group
	hosts vip.Hosts
}

// reportHearing tells the state machine which hosts have recently sent this node a unicast frame. It does so on the
// first call, and whenever the summary changes.
func (s *segment) reportHearing(now time.Time) {
	g := s.g
	s.senders = g.claimer.SpokeTo(s.senders[:0], now.Add(-election.UsefulAfter(g.node.interval)))
	s.noteAnswers(s.senders)
	if h := s.hearingOf(s.senders); h != s.hearing || !s.reported {
		s.hearing = h
		s.reported = true
		g.step(h)
	}
}

// noteAnswers sets everAnswered if a neighbour has answered. The parameter spoke lists the hosts that have sent this
// node a unicast frame.
//
// A peer looks like a neighbour until its MAC address is resolved. So everAnswered is worked out again if firstAnswer
// turns out to be a peer. This matters when two balancers are alone on a segment: if one failed, the other would
// wrongly consider itself isolated.
func (s *segment) noteAnswers(spoke []vip.Station) {
	if s.everAnswered && !s.isPeer(s.firstAnswer.MAC[:]) {
		return
	}
	i := slices.IndexFunc(spoke, func(st vip.Station) bool { return !s.isPeer(st.MAC[:]) })
	s.everAnswered = i >= 0
	if s.everAnswered {
		s.firstAnswer = spoke[i]
	}
}

// hearingOf summarises a list of hosts for the election. The summary says whether the list includes a peer, whether it
// includes a gateway, and how many of the hosts are not peers.
func (s *segment) hearingOf(spoke []vip.Station) (h election.Hearing) {
	for _, st := range spoke {
		switch {
		case s.isPeer(st.MAC[:]):
			h.Peer = true
			continue
		case h.Stations < 255:
			h.Stations++
		}
		h.Gateway = h.Gateway || slices.Contains(s.hosts.Gateways, st.Addr)
	}
	return h
}

func (s *segment) isPeer(mac net.HardwareAddr) bool {
	for _, m := range s.macs {
		if bytes.Equal(m, mac) {
			return true
		}
	}
	return false
}
