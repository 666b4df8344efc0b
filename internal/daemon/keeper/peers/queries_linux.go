package peers

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// A backup that misses an advert asks the active for a sign of life. It uses three paths that share as little as
// possible (E4, silence): to the active's own address from the adverts' socket; to the VIP from a socket bound to the
// VIP's interface, so that the host that answers ARP for the VIP gets the question; and through members of the cluster.
// The socket that receives the answer shows the path.

// answersPerSecond limits the answers to questions. A round of queries has only a few.
const answersPerSecond = 1000

// queryAnswer is an authentic answer to a question of this node.
type queryAnswer struct {
	a    election.Advert
	path election.Path
}

// For returns what the answer says about a group.
func (qa *queryAnswer) For(group string) (election.Event, bool) { return qa.a.Answered(group, qa.path) }

// Boot identifies the sender's run.
func (qa *queryAnswer) Boot() uint64 { return qa.a.Boot }

// ServeWire passes on the answers from a VIP's segment until ctx ends.
func (p *Peers) ServeWire(ctx context.Context, wire Wire) error {
	return wire.Serve(ctx, func(b []byte, from netip.AddrPort) {
		r, err := p.trust.open(b, from.Addr(), time.Now())
		if r.reply != nil {
			wire.Send(r.reply, from)
		}
		switch {
		case err != nil:
			p.socket.refuse(err)
		case r.agreed != "":
			p.loop.Emit(Arrival{&newSession{r.agreed, from}})
		case r.advert.Node != "":
			p.loop.Emit(Arrival{&queryAnswer{r.advert, election.PathWire}})
		}
	})
}

// Query sends one question by each requested path. A failed send is like a missing answer: the machine does not depend
// on a single path. wire is the socket on the VIP's segment, and onSegment the address to ask there, if it is valid.
func (p *Peers) Query(q election.Query, wire Wire, onSegment netip.Addr) error {
	p.asked.add(q.Nonce, time.Now())
	question := election.Question{Node: p.node, Boot: p.boot, Nonce: q.Nonce, Target: q.Node, Complaint: q.Complaint}
	asked := []target{{netip.AddrPortFrom(q.Addr, p.port), q.Node}}
	if !q.Addr.IsValid() {
		asked = *p.sender.to.Load()
	}
	var last []byte
	for _, to := range asked {
		datagram, err := p.trust.sealQuestion(to.node, &question)
		if err != nil {
			return err
		}
		if datagram == nil { // no session yet: start an exchange by every path, so that the node can answer the next question
			datagram = p.trust.handshakes.Load().greet
		}
		if q.Via&election.PathDirect != 0 {
			p.socket.Send(datagram, to.addr)
		}
		if q.Via&election.PathRelay != 0 {
			p.loop.Relay(to.addr, datagram)
		}
		// On the segment there is one receiver, whatever the target.
		if q.Via&election.PathWire != 0 && onSegment.IsValid() && !bytes.Equal(datagram, last) {
			wire.Send(datagram, netip.AddrPortFrom(onSegment, p.port))
		}
		last = datagram
	}
	return nil
}

// Relayed handles an answer that came back through a member. Members may forge it, which trust detects.
func (p *Peers) Relayed(datagram []byte, from netip.AddrPort) {
	r, err := p.trust.open(datagram, from.Addr(), time.Now())
	if r.reply != nil { // an exchange needs one relay for each of its datagrams
		p.loop.Relay(from, r.reply)
	}
	switch {
	case err != nil:
		p.socket.refuse(err)
	case r.agreed != "":
		p.take(&newSession{node: r.agreed})
	case r.advert.Node != "":
		p.take(&queryAnswer{r.advert, election.PathRelay})
	}
}

// expected says whether an answer counts. Only the first one from each path does. A repetition would only make the path
// look slower than it is.
func (p *Peers) expected(qa *queryAnswer) bool {
	err := p.asked.expects(qa, time.Now())
	if err != nil && !(errors.Is(err, election.ErrReplay) && qa.path == election.PathRelay) { // several members forward each question
		p.socket.refuse(err)
	}
	return err == nil
}

// answerQuestion answers at once by the path of the question, in the goroutine that reads the socket. The sender checks
// at this moment whether this node serves (E3, serving).
func (s *advertSocket) answerQuestion(q election.Question, from netip.AddrPort) {
	switch {
	case q.Target != "" && q.Target != s.node:
		return
	case !s.mayAnswer(time.Now()):
		s.refuse(errTooMany)
		return
	}
	if datagram := s.answer(q.Node, q.Nonce); datagram != nil {
		s.Reply(datagram, from)
	}
}

// questions remembers the recent queries, oldest first.
type questions []question

// question is a query, with the answers that it has had.
type question struct {
	nonce   uint64
	at      time.Time
	answers []answer
}

func (q *question) expired(now time.Time) bool { return now.Sub(q.at) > election.MaxAnswerAge }

// answer identifies one answer: a node and a path.
type answer struct {
	node string
	path election.Path
}

var errUnasked = errors.New("answer to no question that waits for one")

func (q *questions) add(nonce uint64, now time.Time) {
	for len(*q) > 0 && (*q)[0].expired(now) {
		*q = (*q)[1:]
	}
	*q = append(*q, question{nonce: nonce, at: now})
}

// expects returns nil for a node's first answer by a path to a recent question. Otherwise it returns errUnasked or
// election.ErrReplay.
func (q *questions) expects(qa *queryAnswer, now time.Time) error {
	for i := range slices.Backward(*q) {
		e := &(*q)[i]
		if e.nonce != qa.a.Echo || e.expired(now) {
			continue
		}
		a := answer{qa.a.Node, qa.path}
		if slices.Contains(e.answers, a) || len(e.answers) >= 3*election.MaxPeers {
			return election.ErrReplay
		}
		e.answers = append(e.answers, a)
		return nil
	}
	return errUnasked
}

var errTooMany = errors.New("too many questions in one second")

// mayAnswer limits the answers in each second.
func (s *advertSocket) mayAnswer(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if second := now.Unix(); second != s.second {
		s.second, s.answers = second, 0
	}
	s.answers++
	return s.answers <= answersPerSecond
}
