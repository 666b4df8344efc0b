package election

import "time"

// HostAnswered says that the kernel of a node's host has answered this node, as it does even while the node's process waits
// for a processor (E19, host). A shell that sends it asks that kernel with each Query that has a Round and an Addr. It must
// read those answers in order with the frames that it reports as Received.
type HostAnswered struct{ Node string }

func (HostAnswered) event() {}

// hostWatch is what a backup knows of the kernel of a peer's host (E19, host).
type hostWatch struct {
	answers bool      // it has answered once
	late    recent    // how long it took from a question to any sign of life
	askedAt time.Time // the first question of this silence; zero: no answer is awaited
	until   time.Time // the peer's until, which holds again when the kernel answers
}

// canAskHost reports whether the silence of p's kernel would mean anything. Only the frame of a third station proves that
// an answer would have been read. If another path replaces p's adverts, the direct one is known to be broken.
func (m *Machine) canAskHost(p *peer) bool {
	return p.host.answers && m.segment.thirdStation && p.active() && p.path == 0
}

// askHost shortens the wait for p to what its kernel needs for an answer. The time counts from the first question, so a
// backup that is late still asks for as long as any other.
func (m *Machine) askHost(p *peer) {
	if !m.canAskHost(p) || !p.host.askedAt.IsZero() {
		return
	}
	wait := m.patienceWith(p, p.host.late.longest(m.now)) - questionsAfter(activeDown(p.Interval))
	p.host.askedAt, p.host.until = m.now, p.until
	p.until = earliest(p.until, m.now.Add(wait))
}

func (m *Machine) hostAnswered(node string) {
	if p := m.peers.find(node); p != nil {
		p.host.answers = true
		m.hostIsUp(p)
	}
}

// hostIsUp handles any sign of life from p's host: p has its whole patience again.
func (m *Machine) hostIsUp(p *peer) {
	if p.host.askedAt.IsZero() {
		return
	}
	if took := m.now.Sub(p.host.askedAt); took < longestJitter(p.Interval) && !m.slept {
		p.host.late.add(m.now, took)
	}
	p.until, p.host.askedAt = p.host.until, time.Time{}
}
