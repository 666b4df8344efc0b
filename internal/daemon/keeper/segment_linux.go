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
	// observeInterval is how often the stations that answer this node are counted.
	observeInterval = 250 * time.Millisecond
	// maxSolicited is how many hosts take turns in being asked for a sign of life (E5, reception).
	maxSolicited = 4
	// maxGateways is how many gateways are asked in addition.
	maxGateways = 4
	// usualAddrs is the capacity of temporary lists of addresses. Up to that length they make no garbage.
	usualAddrs = 128
	// lastingInterval is the shortest pause between two questions in a fault that may last for days.
	lastingInterval = 450 * time.Millisecond
	// minHostsForFastPace is how many hosts must have answered within answeredFor. With fewer hosts, their common silence could
	// be a coincidence.
	minHostsForFastPace = 2
	answeredFor         = time.Minute
	// recheckAfter is the shortest silence after which all backends are checked again.
	recheckAfter = 250 * time.Millisecond
	// excuseInterval is how often a node that is cut off forgets its failed checks.
	excuseInterval = 2 * time.Second
	// listedFor is how long the kernel's list of hosts is used for asking for signs of life, which happens twice a
	// second on a quiet segment.
	listedFor = 10 * time.Second
	// answerTime is longer than an answer takes on a segment.
	answerTime = 5 * time.Millisecond
	// carrierGrace is how long the interface may be without a carrier while peers are heard over another network. They
	// see no reason to take over, so after that time this node must say that it is cut off.
	carrierGrace = 300 * time.Millisecond
	// resolveInterval is how often a peer's hardware address is asked for again.
	resolveInterval = 30 * time.Second
)

// segment is what the loop knows about the hosts on a group's segment.
type segment struct {
	g            *group
	shared       *sharedWire
	notNudged    bool                            // the budget has refused the nudge of this silence
	observedAt   time.Time                       // when this node last checked whether it hears any host
	counted      time.Time                       // when the stations were last counted
	thirdStation bool                            // a host that is not a balancer was heard in the last minute
	silent       string                          // the silent node, whose frames prove nothing now
	solicited    time.Time                       // since when a frame is awaited; zero: none is
	nudged       time.Time                       // since when a frame from the silent node's kernel is awaited; zero: none is
	everAnswered bool                            // a host that is not a balancer has answered this node once
	firstAnswer  vip.Station                     // that host
	answered     int                             // how many of them have answered within answeredFor
	silence      silence                         // of all hosts
	isolated     time.Time                       // since when this node considers itself cut off; zero: it does not
	excused      time.Time                       // when the failed checks of that time were last forgotten
	ignored      time.Time                       // since when hosts that should answer do not, if none ever has; zero: they do
	asked        map[peerHost]time.Time          // when each peer's hardware address was last asked for
	macs         map[netip.Addr]net.HardwareAddr // of peers, by their own IP address
	hosts        vip.Hosts                       // from the kernel's list
	listed       time.Time                       // when the list was read
	senders      []vip.Station                   // reused by listen
	hearing      election.Hearing                // as last reported to the machine
	reported     bool                            // the machine has a first report
}

// peerHost is where one start of a peer runs. After a restart it may be another machine.
type peerHost struct {
	addr netip.Addr
	boot uint64
}

func (h peerHost) runs(p election.Peer) bool { return p.Addr == h.addr && p.Boot == h.boot }

// peerMAC is an event: a peer's hardware address.
type peerMAC struct {
	g    *group
	addr netip.Addr
	mac  net.HardwareAddr
}

// observe tells the machine about the segment: whether this node receives frames (E5, reception), which hosts it
// hears (E6, usefulness), and whether any of them is not a balancer.
func (s *segment) observe(now time.Time) {
	g := s.g
	s.reportHearing(now)
	g.node.blackout.observe(now, g.peers.HeardAt)
	if !s.solicited.IsZero() && g.claimer.HeardOther(s.silentMAC(), s.solicited) && !g.node.blackout.explains(now, s.solicited, g.node.interval) {
		s.solicited = time.Time{}
		g.step(election.Received{At: now})
	}
	s.reportSilentHost(now) // afterwards, so that it sees all frames that came before that proof
	if !s.isolated.IsZero() && g.claimer.HeardOther(nil, s.isolated) {
		s.isolated, s.silence = time.Time{}, silence{}
		g.step(election.Isolated{Yes: false})
		s.reconnected()
	}
	if !s.ignored.IsZero() && g.claimer.HeardOther(nil, s.ignored) {
		s.ignored = time.Time{}
	}
	if s.isolated.IsZero() && !g.downAt.IsZero() && g.peers.HeardAt.Sub(g.downAt) > carrierGrace {
		s.isolate(now, g.downAt)
	}
	if s.silence.asks > 1 && now.Sub(s.silence.last) > answerTime { // a sign of life after this time shows that all answers were read
		g.claimer.Beat()
	}
	s.discoverHosts(now)
	pace := s.pace(now)
	if now.Sub(s.observedAt) < pace.every {
		return
	}
	s.observedAt = now
	s.detectIsolation(pace, now)
	if now.Sub(s.counted) < observeInterval {
		return
	}
	s.counted = now
	if now.Sub(s.listed) >= listedFor || now.Sub(g.node.since) < time.Second { // the first checks fill the list
		s.refreshHosts(now)
	}
	s.senders = g.claimer.SpokeTo(s.senders[:0], now.Add(-answeredFor))
	s.answered = int(s.hearingOf(s.senders).Stations)
	peers := g.machine.Status().Peers
	maps.DeleteFunc(s.asked, func(h peerHost, _ time.Time) bool { return !slices.ContainsFunc(peers, h.runs) })
}

// discoverHosts asks new peers for their hardware addresses, and tells the machine whether it hears any other host. It
// needs both before the silence of a peer's kernel counts (E19, host), so this does not wait for observeInterval.
func (s *segment) discoverHosts(now time.Time) {
	g, peers := s.g, 0
	for p := range g.machine.Peers() {
		peers++
		s.resolve(peerHost{p.Addr, p.Boot}, now)
	}
	if third := g.claimer.Stations().Count > peers; third != s.thirdStation {
		s.thirdStation = third
		g.step(election.Stations{Third: third})
	}
}

// reportSilentHost tells the machine if the kernel of the silent node has answered a nudge (E19, host). One that
// could not be asked gets the benefit of the doubt.
func (s *segment) reportSilentHost(now time.Time) {
	if now.Sub(s.nudged) > answeredFor {
		return
	}
	mac := s.silentMAC()
	s.senders = s.g.claimer.SpokeTo(s.senders[:0], s.nudged)
	answered := slices.ContainsFunc(s.senders, func(st vip.Station) bool { return bytes.Equal(st.MAC[:], mac) })
	if answered || s.notNudged && mac != nil {
		s.nudged = time.Time{}
		s.g.step(election.HostAnswered{Node: s.silent})
	}
}

// waits says whether a frame from another host would change anything.
func (s *segment) waits() bool {
	return !s.solicited.IsZero() || !s.isolated.IsZero() || s.silence.asks > 1
}

// pace determines how soon this node considers itself cut off when it hears no host (E12, isolation). The clients of an
// active that is cut off wait this long.
type pace struct {
	quiet time.Duration // a silence up to this length is normal
	every time.Duration // after that, hosts are asked this often
	asks  int           // at least this many questions must stay without an answer
	lasts time.Duration // and the silence must last at least this long
}

var (
	normalPace = pace{quiet: 500 * time.Millisecond, every: observeInterval, asks: 3, lasts: 700 * time.Millisecond}
	// fastPace is the pace when the adverts of all peers stop at the same moment. Either the peers have gone, and then
	// other hosts answer within a millisecond, or this node is deaf.
	fastPace = pace{every: 50 * time.Millisecond, asks: 3, lasts: 150 * time.Millisecond}
)

// pace returns the pace for this moment.
func (s *segment) pace(now time.Time) pace {
	p, interval := s.g.peers, s.g.node.interval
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

// silence is a time in which no host is heard on a segment. It is pure.
type silence struct {
	asked  time.Time // when hosts were first asked for a frame
	last   time.Time // when they were last asked
	asks   int
	paused time.Duration // of this process since then, which does not count
}

// excuse notes a pause of this process.
func (s *silence) excuse(pause time.Duration) {
	if !s.asked.IsZero() {
		s.paused += pause
	}
}

// silenceVerdict says what to do about a silence.
type silenceVerdict int

const (
	allWell silenceVerdict = iota
	solicitNow
	cutOff     // no host answers, so this node hears nothing
	heardAgain // after a silence that may have broken connections
)

// judge judges by the newest frame heard. read is when the received frames were last read, and late is how late this
// process was woken up. A process that does not get a processor misses answers, so it concludes nothing.
func (s *silence) judge(now, newest, read time.Time, late time.Duration, p pace) silenceVerdict {
	switch {
	case !s.asked.IsZero() && newest.After(s.asked):
		lasted, asks := newest.Sub(s.asked), s.asks
		*s = silence{}
		if lasted >= recheckAfter && asks > 2 { // one frame may be lost, or one host have left
			return heardAgain
		}
		return allWell
	case s.asked.IsZero() && now.Sub(newest) < p.quiet:
		return allWell
	case s.asked.IsZero():
		s.asked = now
	case s.asks >= p.asks && now.Sub(s.asked)-s.paused >= p.lasts+3*late && read.Sub(s.last) > answerTime:
		return cutOff
	case now.Sub(s.last) < p.every:
		return allWell
	case s.asks >= p.asks && read.Sub(s.last) <= answerTime && now.Sub(s.last) < 2*p.every:
		return allWell // the answers to the last question may not have been read yet
	}
	s.last = now
	s.asks++
	return solicitNow
}

// detectIsolation finds out whether any host on the segment answers. If one that is not a balancer has done so before,
// their silence means that this node is cut off (E12, isolation). Otherwise the segment may be empty, and the silence
// only makes this node a last resort, if a gateway or a peer should be there.
func (s *segment) detectIsolation(p pace, now time.Time) {
	g := s.g
	if !s.isolated.IsZero() {
		s.awaitSegment(now)
		return
	}
	if !s.everAnswered && g.movedByHook { // where a program moves the VIPs, no host need answer
		return
	}
	newest := g.claimer.Stations().Newest
	var read time.Time
	if now.Sub(newest) >= p.quiet {
		read = g.claimer.Beat()
	}
	before := s.silence
	switch verdict := s.silence.judge(now, newest, read, g.peers.Late(now), p); {
	case verdict == solicitNow:
		if !s.ask(now, s.silenceRound(p)) {
			s.silence = before
		}
	case verdict == heardAgain:
		s.reconnected()
	case verdict == cutOff && s.everAnswered:
		if g.peers.HeardAt.After(newest) { // adverts may come over this segment, too
			newest = g.peers.HeardAt
		}
		s.isolate(now, newest)
	case verdict == cutOff:
		s.silence, s.ignored = silence{}, time.Time{}
		if len(s.hosts.Gateways) > 0 || len(s.peersHere()) > 0 {
			s.ignored = now
		}
	}
}

// silenceRound describes the round that is due in a silence.
func (s *segment) silenceRound(p pace) solicitation {
	switch {
	case !s.everAnswered: // the segment may be empty for ever
		return solicitation{urgency: vip.Routine, most: 1}
	case p == normalPace && s.silence.asks == 1: // it is probably just quiet
		return solicitation{urgency: vip.Prompt, most: 1}
	}
	return solicitation{urgency: vip.Urgent, most: 2, gatewayFirst: true}
}

// awaitSegment goes on asking while this node is cut off, since a quiet segment gives no sign by itself. The backends are
// silent for the same reason, so their checks must not add up meanwhile.
func (s *segment) awaitSegment(now time.Time) {
	if now.Sub(s.silence.last) >= lastingInterval && s.ask(now, solicitation{urgency: vip.Urgent, most: 1, gatewayFirst: true}) {
		s.silence.last = now
	}
	if now.Sub(s.excused) >= excuseInterval {
		s.excused = now
		s.g.proxies.Recheck()
	}
}

// isolate tells the machine that no host has been heard since then.
func (s *segment) isolate(now, since time.Time) {
	g := s.g
	s.isolated, g.trace.unheard = now, now.Sub(since)
	g.log.Warn("no other host is heard on the VIP's segment any more", "for", g.trace.unheard)
	g.step(election.Isolated{Yes: true})
}

// unanswered says whether hosts that should answer on the segment do not.
func (s *segment) unanswered() bool { return !s.isolated.IsZero() || !s.ignored.IsZero() }

// peersHere returns the addresses on this segment of the peers that are heard, by whatever network.
func (s *segment) peersHere() (addrs []netip.Addr) {
	for _, p := range s.g.machine.Status().Peers {
		if !p.Silent {
			addrs = append(addrs, s.g.segmentAddrs(p)...)
		}
	}
	return addrs
}

// reconnected handles the end of such a silence. Backends may seem down only because of it, so all are checked again at
// once.
func (s *segment) reconnected() {
	g := s.g
	g.log.Info("back on the segment; all backends are checked again")
	g.proxies.Recheck()
	s.askUnanswered()
}

// resolve asks for a peer's hardware address, outside of the loop, unless it did so recently.
func (s *segment) resolve(h peerHost, now time.Time) {
	g, addr := s.g, h.addr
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

// learnMAC tells the claimer which hosts are balancers, since the election judges their claims. It tells the machine that
// this peer's kernel answers.
func (s *segment) learnMAC(ev peerMAC) {
	macs := s.macs
	if len(macs) > peers.Max { // most of them have left, and the others are asked again
		clear(macs)
		clear(s.asked)
	}
	macs[ev.addr] = ev.mac
	s.noteAnswers(s.g.claimer.SpokeTo(nil, time.Now().Add(-answeredFor)))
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

// silentMAC returns the hardware address of the silent peer, or nil if it is unknown. The peer's own frames prove
// nothing.
func (s *segment) silentMAC() net.HardwareAddr {
	g := s.g
	for p := range g.machine.Peers() {
		if p.Node == s.silent {
			return s.macs[p.Addr]
		}
	}
	return nil
}

// newSilence gets the machine's actions before they are carried out. The first round of questions begins a new silence,
// and frames from the last one prove nothing about it.
func (s *segment) newSilence(actions []election.Action) {
	for _, a := range actions {
		if q, ok := a.(election.Query); ok && q.Round == 1 {
			s.silent, s.solicited, s.nudged = q.Node, time.Time{}, time.Now()
			s.notNudged = false
		}
	}
}

// An active may be alive but useless: no host on the VIP's segment hears it, or it hears no host (E6, usefulness). So
// both balancers report which hosts have sent frames to them directly.

// hostsListed is an event: the hosts on a group's segment that the kernel knows.
type hostsListed struct {
	g     *group
	hosts vip.Hosts
}

// reportHearing tells the machine which hosts this node hears, at the start and after each change.
func (s *segment) reportHearing(now time.Time) {
	g := s.g
	s.senders = g.claimer.SpokeTo(s.senders[:0], now.Add(-election.UsefulAfter(g.node.interval)))
	s.noteAnswers(s.senders)
	if h := s.hearingOf(s.senders); h != s.hearing || !s.reported {
		s.hearing, s.reported = h, true
		g.step(h)
	}
}

// noteAnswers sets everAnswered. A peer counts as any other host until its hardware address is known, so that is taken back
// then. Otherwise a pair that is alone on its segment would miss a host that was never there.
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

// hearingOf translates the stations that sent frames to this node for the election.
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
