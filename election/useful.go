package election

import (
	"fmt"
	"time"
)

// segmentState is what a node knows of the VIP's segment (E5, reception; E6, usefulness; E12, isolation).
type segmentState struct {
	thirdStation bool      // a host that is neither this node nor the active was heard recently
	solicited    time.Time // when this node first asked for a proof that it hears, in this silence
	solicitAt    time.Time // when it may ask again
	proof        time.Time // when it last got one
	unheard      bool      // it hears no other host
	noAddress    bool      // it has no address by which others could reach it
	isolated     bool      // unheard or noAddress, or it lacks a majority (E17, majority)
	hears        bool      // it has been told of a Hearing; otherwise it does not ask on the wire
	hearing      Hearing
	complaints   uint64 // how many this machine has made
}

// E6, usefulness. An active whose adverts arrive may still be out of its clients' reach: its interface on the VIP's
// segment is dead, and the adverts take another way. So a backup asks it on the segment, too. It complains if no
// answer comes back there for long, although others have just answered and it hears more than the active. The active
// checks for itself before it believes a complaint.

// Fractions of UsefulAfter.
const (
	wireBeat     = 4  // how often the active is asked in that time while all is well; a complaint must last for one such part
	wireHurry    = 20 // how often once an answer is missing
	complaintGap = 2  // two complaints further apart than this part are separate
	wireLapsed   = 2  // and so are two questions
)

// wireWatch records how a peer answers on the VIP's segment.
type wireWatch struct {
	answers   bool      // it did, before the questions that since counts
	since     time.Time // the first unanswered question; zero: there is none
	asked     time.Time // the last question
	next      time.Time // when the next one is due
	solicited time.Time // when the stations were last asked for a proof that this node hears
	first     time.Time // when they were first asked in this silence
}

// answer notes an answer. Earlier questions no longer matter.
func (v *wireWatch) answer(interval time.Duration) {
	*v = wireWatch{answers: true, asked: v.asked, next: v.asked.Add(UsefulAfter(interval) / wireBeat)}
}

// silentFor returns how long questions have gone unanswered.
func (v *wireWatch) silentFor(now time.Time) time.Duration {
	if v.since.IsZero() {
		return 0
	}
	return now.Sub(v.since)
}

// beats reports whether a node that hears h is of more use than one that hears other. The gateway outweighs all else.
// Of the other hosts, only none against some counts: their number says how many a node has asked, not how many it reaches.
func (h Hearing) beats(other Hearing) bool {
	if h.Gateway != other.Gateway {
		return h.Gateway
	}
	return h.Stations > 0 && other.Stations == 0
}

// watchAt returns when a backup next asks the active on the segment, or zero for never.
func (m *Machine) watchAt() time.Time {
	p := m.peers.active(m.now)
	if p == nil || !m.segment.hears {
		return time.Time{}
	}
	return later(p.wire.next, m.since)
}

// watchWire asks the active on the segment, and complains when there has been no answer for long enough.
func (m *Machine) watchWire() {
	if !m.due(m.watchAt()) {
		return
	}
	p, after := m.peers.active(m.now), UsefulAfter(m.cfg.AdvertInterval)
	v := &p.wire
	if m.slept || m.now.Sub(v.asked) > after/wireLapsed {
		*v = wireWatch{answers: v.answers} // there was a gap between the questions, so missing answers prove nothing
	}
	q := Query{Via: PathWire}
	if !v.since.IsZero() {
		m.solicitForWire(p)
		if m.complains(p) {
			m.segment.complaints++
			q.Via = AllPaths
			q.Complaint = Complaint{
				Group: m.cfg.Group, Seq: m.segment.complaints, For: min(v.silentFor(m.now), maxFor), Hearing: m.segment.hearing,
			}
		}
	}
	v.since, v.asked = earliest(v.since, m.now), m.now
	v.next = m.now.Add(after / wireHurry)
	if q.Complaint.Group == "" && v.silentFor(m.now) > after {
		v.next = m.now.Add(after / wireBeat) // no answer for long, but no reason to complain
	}
	m.question(p, q)
}

// solicitForWire asks the stations for a proof that this node itself hears.
func (m *Machine) solicitForWire(p *peer) {
	v := &p.wire
	if m.now.Sub(v.solicited) < UsefulAfter(m.cfg.AdvertInterval)/wireBeat {
		return
	}
	if v.first.IsZero() {
		v.first = m.now
	}
	v.solicited = m.now
	m.do(Solicit{Silent: p.Node})
}

// complains reports whether p should be asked to yield. It starts one part of UsefulAfter early, since the active
// believes a complaint only after it has lasted that long.
func (m *Machine) complains(p *peer) bool {
	after := UsefulAfter(m.cfg.AdvertInterval)
	silent := p.wire.silentFor(m.now) >= after-after/wireBeat
	othersAnswer := !p.wire.first.IsZero() && !m.segment.proof.Before(p.wire.first)
	return silent && othersAnswer && m.segment.hearing.beats(p.Group.Hearing)
}

// wire is what this backup says about the active.
func (m *Machine) wire() Wire {
	p := m.peers.active(m.now)
	switch {
	case p == nil, !m.segment.hears:
		return WireUnknown
	case p.wire.silentFor(m.now) >= UsefulAfter(m.cfg.AdvertInterval)/wireBeat:
		return WireSilent
	case p.wire.answers:
		return WireAnswers
	}
	return WireUnknown
}

// Hearing is what a node hears on the VIP's segment. It is also an event: the shell sends it whenever it changes, at
// most one advert interval late. It counts the stations that have sent a frame to this node alone (to its own MAC,
// for example the answer to a Solicit) within UsefulAfter. Broadcasts do not count, since a node that can send
// nothing hears those, too. A machine that never gets this event makes no complaints (E6, usefulness).
type Hearing struct {
	Gateway  bool  // the default gateway
	Peer     bool  // another balancer
	Stations uint8 // hosts that are neither balancers nor, for a backup, the active; 255 for more
}

func (Hearing) event() {}

// Wire says how the active answers a node's questions on the VIP's segment. It is sent as a number.
type Wire uint8

// The values never change their meaning.
const (
	WireUnknown Wire = iota // it is not asked there, or not for long enough
	WireAnswers             // it answers
	WireSilent              // it does not
	numWires
)

var wireNames = [numWires]string{"unknown", "answers", "silent"}

// String returns the word as it stands in status.
func (w Wire) String() string {
	if w < numWires {
		return wireNames[w]
	}
	return fmt.Sprintf("wire(%d)", uint8(w))
}

// Complaint is what a backup says against the active of a group: the active does not answer on the VIP's segment (E6,
// usefulness). It travels in a Question, by every path that may work.
type Complaint struct {
	Group   string        // "": there is no complaint
	Seq     uint64        // grows with each complaint of a boot, so that each counts once
	For     time.Duration // how long questions on the segment have gone unanswered, at most an hour; in microseconds on the wire
	Hearing Hearing       // what the complaining node hears there
}

// Complained is a complaint that has arrived. Question.Complained makes it.
type Complained struct {
	Node string
	Boot uint64
	Complaint
}

func (Complained) event() {}

// UsefulAfter returns how long an active with this advert interval may fail to answer on the VIP's segment before it
// counts as useless (E6, usefulness). A frame counts in Hearing for the same time.
func UsefulAfter(interval time.Duration) time.Duration { return longestJitter(interval) }

// complaintRecord is what a backup has complained about this node.
type complaintRecord struct {
	seq         uint64    // of the last one
	since, last time.Time // the first and last of a series that this node's own hearing did not refute; zero for none
}

// handleComplaint handles a backup's complaint that this active does not answer on the segment. Before the active believes
// the complaint, it asks the stations itself, so that both nodes have had the same chance to hear (E6, usefulness).
func (m *Machine) handleComplaint(ev Complained) {
	if m.state != Active || m.verifies() || ev.Group != m.cfg.Group {
		return
	}
	after := UsefulAfter(m.cfg.AdvertInterval)
	p := m.peers.find(ev.Node)
	if p == nil || p.Boot != ev.Boot || m.now.Sub(p.detector.heardAt) > after/complaintGap {
		m.askWhoComplains()
		return
	}
	v := &p.complained
	switch again := m.now.Sub(v.last) <= after/complaintGap; {
	case ev.Seq <= v.seq:
		return // repeated, or overtaken
	case !p.candidate() || !ev.Hearing.beats(m.segment.hearing):
		*v = complaintRecord{seq: ev.Seq}
		return
	case v.since.IsZero() || !again:
		v.since = m.now
	}
	v.seq, v.last = ev.Seq, m.now
	switch held := m.heldUntil(); {
	case m.now.Sub(v.since) < after/wireBeat:
		m.solicitStations()
	case !held.After(m.now):
		m.becomeDraining(Reason{Why: WhyNotUseful, Node: p.Node, Detail: "silent on the wire for " + ev.For.String()}, Backup)
	}
}

// askWhoComplains asks all balancers for their state, since the adverts of the complaining node do not arrive.
func (m *Machine) askWhoComplains() {
	if m.now.Sub(m.queries.askedAt) >= m.cfg.AdvertInterval {
		m.queries.askedAt = m.now
		m.question(nil, Query{Via: AllPaths})
	}
}

// solicitStations asks the stations, as the complaining node did.
func (m *Machine) solicitStations() {
	if m.segment.solicitAt.IsZero() || m.due(m.segment.solicitAt) {
		m.segment.solicitAt = m.now.Add(m.cfg.AdvertInterval)
		m.do(Solicit{})
	}
}

// heldUntil returns until when this active makes no voluntary move: a hold-down after the last one (E9, rank).
func (m *Machine) heldUntil() time.Time {
	if !m.voluntary || m.state != Active {
		return time.Time{}
	}
	return m.since.Add(m.cfg.HoldDown)
}
