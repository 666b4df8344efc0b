package peers

import (
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

// advertSocket receives adverts, and answers questions.
type advertSocket struct {
	Socket
	node   string
	trust  *trust
	answer func(node string, nonce uint64) []byte // answers a question about this node's state; set before the loop starts

	other       func(b []byte, from netip.AddrPort) bool              // takes the datagrams that are not for the election; may be nil
	onAuthentic func(boot uint64, from netip.AddrPort, now time.Time) // is told of each authentic one before the reply; may be nil

	advert receivedAdvert // the last one that accept has returned

	mu      sync.Mutex // protects what follows
	second  int64      // the present second for counting answers
	answers int
	heard   uint64
	refused map[string]uint64 // by reason; there are as many keys as named reasons

	otherKey map[netip.Addr]time.Time // hosts with another balancer key, and when they were last heard
}

// receivedAdvert is an authentic advert. [Peers] knows the order of adverts, and decides whether it is new.
type receivedAdvert struct {
	from netip.Addr
	a    election.Advert
}

// For returns what the advert says about a group.
func (h *receivedAdvert) For(group string) (election.Event, bool) { return h.a.Heard(group) }

// Boot identifies the sender's run.
func (h *receivedAdvert) Boot() uint64 { return h.a.Boot }

// receivedComplaint is a question with a complaint (E6, usefulness).
type receivedComplaint struct{ q election.Question }

// For returns the complaint about a group.
func (c *receivedComplaint) For(group string) (election.Event, bool) { return c.q.Complained(group) }

// Boot identifies the sender's run.
func (c *receivedComplaint) Boot() uint64 { return c.q.Boot }

// newSession says that there is a new session with a node (E2, trust).
type newSession struct {
	node string
	from netip.AddrPort // source address of its last datagram; invalid if that was a relay
}

func openAdverts(n Network, node string, port uint16, t *trust) (*advertSocket, error) {
	socket, err := n.ListenAdverts(port)
	if err != nil {
		return nil, err
	}
	return &advertSocket{
		Socket: socket, node: node, trust: t, refused: make(map[string]uint64), otherKey: make(map[netip.Addr]time.Time),
	}, nil
}

// receive passes all datagrams that have arrived to deliver, and does not wait. It answers questions and greetings
// itself. Only one goroutine at a time may call it, and deliver must not keep its argument.
func (s *advertSocket) receive(deliver func(news)) {
	for range 1024 { // more than fits into the kernel's default buffer
		b, from, ok := s.Poll()
		if !ok {
			return
		}
		if a := s.accept(b, from); a != nil {
			deliver(a)
		}
	}
}

// accept opens a datagram and returns its content, or nil. Datagrams that are not authentic are counted by reason.
func (s *advertSocket) accept(b []byte, from netip.AddrPort) news {
	if s.other != nil && s.other(b, from) {
		return nil
	}
	now := time.Now()
	r, err := s.trust.open(b, from.Addr(), now)
	if err == nil && s.onAuthentic != nil {
		s.onAuthentic(election.BootOf(b), from, now)
	}
	if r.reply != nil {
		s.Send(r.reply, from)
	}
	switch {
	case err != nil:
		s.refuse(err)
		if errors.Is(err, election.ErrTag) || errors.Is(err, election.ErrSealed) || errors.Is(err, election.ErrUnsealed) {
			s.notKeyed(from.Addr().Unmap(), now)
		}
	case r.agreed != "":
		return &newSession{r.agreed, from}
	case r.question.Node != "":
		s.answerQuestion(r.question, from)
		if r.question.Complaint.Group != "" { // a question may carry a complaint, too (E6, usefulness)
			return &receivedComplaint{r.question}
		}
	case r.advert.Echo != 0:
		s.count()
		return &queryAnswer{r.advert, election.PathDirect}
	case r.advert.Node != "":
		s.count()
		s.advert = receivedAdvert{from: from.Addr().Unmap(), a: r.advert}
		return &s.advert
	}
	return nil
}

// count counts an authentic advert or answer.
func (s *advertSocket) count() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard++
}

// otherKeyFor is how long a host with another balancer key is remembered. Its greetings come every second.
const (
	otherKeyFor = 10 * time.Second
	maxOtherKey = 16
)

// notKeyed records the sender of a datagram with the wrong balancer key: sealed by another one, not sealed, or sealed
// although this node has no key.
func (s *advertSocket) notKeyed(from netip.Addr, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.otherKey, func(_ netip.Addr, at time.Time) bool { return now.Sub(at) > otherKeyFor })
	if _, known := s.otherKey[from]; known || len(s.otherKey) < maxOtherKey {
		s.otherKey[from] = now
	}
}

// refuse counts an ignored datagram.
func (s *advertSocket) refuse(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused[rootCause(err)]++
}

// counts returns the socket's counters for the status.
func (s *advertSocket) counts(now time.Time) status.Adverts {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := status.Adverts{Heard: s.heard, Refused: maps.Clone(s.refused)}
	for from, at := range s.otherKey {
		if now.Sub(at) <= otherKeyFor {
			c.OtherKey = append(c.OtherKey, from)
		}
	}
	slices.SortFunc(c.OtherKey, netip.Addr.Compare)
	return c
}

// rootCause returns the sentinel error of a refusal as text, without details. So there are no more reasons than
// sentinels.
func rootCause(err error) string {
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err.Error()
		}
		err = inner
	}
}

// sender sends this node's adverts whenever kick is called. The loop does that at every interval, and sets their
// content; the loop's guards do it when the loop is late. Before each advert the sender itself checks whether this node
// serves, so that a node with a hanging loop is not advertised as active (E3, serving).
type sender struct {
	sock    *advertSocket
	trust   *trust
	serving func(now time.Time) bool

	advert atomic.Pointer[election.Advert] // set by the loop; the sender fills in Seq and Late
	to     atomic.Pointer[[]target]
	// alsoTo is one more address for the next advert only: the multicast group, once a second.
	alsoTo atomic.Pointer[netip.AddrPort]

	seq  atomic.Uint64 // of the last datagram
	sent atomic.Uint64 // datagrams
	late lateness
	log  *slog.Logger

	failing sync.Map // by node name: the last logged reason why nothing can be sent to it

	mu     sync.Mutex    // held during one round; protects what follows
	last   time.Time     // time of the last round
	pace   time.Duration // advert interval at that time
	greets greetings
	buf    [election.MaxDatagram]byte // for the datagram that is being sent
}

// target is an address for adverts, and the node that was last heard from there; "" for none yet.
type target struct {
	addr netip.AddrPort
	node string
}

func newSender(sock *advertSocket, interval time.Duration, serving func(time.Time) bool, log *slog.Logger) *sender {
	s := &sender{
		sock: sock, trust: sock.trust, pace: interval, serving: serving, log: log,
		greets: greetings{first: interval, due: make(map[netip.AddrPort]greeting)},
	}
	s.to.Store(new([]target))
	return s
}

// sendNow sends now. It never blocks for long: if the kernel has no room, the adverts are lost.
func (s *sender) sendNow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.send(time.Now())
}

// overdue sends if the loop has not done so for an interval, and returns when the next advert is due.
func (s *sender) overdue(now time.Time) (in time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.last) >= s.pace {
		s.send(now)
	}
	return s.last.Add(s.pace).Sub(now)
}

// send sends one advert to each peer, sealed for it. An address without a known node, or without a session, gets a
// greeting instead (E2, trust). It must be called with mu held.
func (s *sender) send(now time.Time) {
	if !s.last.IsZero() {
		s.late.observe(now, now.Sub(s.last)-s.pace)
	}
	s.last = now
	a, ok := s.compose(now, 0)
	if !ok {
		return
	}
	s.pace, a.Interval = a.Interval, max(s.pace, a.Interval) // so that the first advert after a longer interval does not look late
	if group := s.alsoTo.Swap(nil); group != nil {
		datagram := s.trust.handshakes.Load().call
		if datagram == nil {
			datagram = s.seal(s.buf[:0], "", &a)
		}
		s.write(datagram, *group)
	}
	for _, to := range *s.to.Load() {
		datagram := s.seal(s.buf[:0], to.node, &a)
		switch {
		case datagram != nil:
			s.greets.done(to.addr)
		case s.greets.next(to.addr, now):
			datagram = s.trust.handshakes.Load().greet
		default:
			continue
		}
		s.write(datagram, to.addr)
	}
}

func (s *sender) write(datagram []byte, to netip.AddrPort) {
	// An error means that the peer is away. That shows soon enough: its adverts are missing.
	if s.sock.Send(datagram, to) == nil {
		s.sent.Add(1)
	}
}

// usualDatagram is enough bytes for an advert with one or two groups.
const usualDatagram = 128

// answer returns this node's present state for a node that asked with this nonce, or nil if there is nothing to say. It
// is safe for concurrent use.
func (s *sender) answer(node string, nonce uint64) []byte {
	a, ok := s.compose(time.Now(), nonce)
	if !ok {
		return nil
	}
	return s.seal(make([]byte, 0, usualDatagram), node, &a)
}

// seal appends the datagram for one node to dst. It returns nil if there is no session with that node.
func (s *sender) seal(dst []byte, node string, a *election.Advert) []byte {
	datagram, err := s.trust.seal(dst, node, a)
	if err != nil {
		if old, _ := s.failing.Swap(node, err.Error()); old != err.Error() {
			s.log.Error("adverts to a balancer cannot be sent", "to", node, "err", err)
		}
	} else if _, was := s.failing.LoadAndDelete(node); was {
		s.log.Info("adverts to a balancer are sent again", "to", node)
	}
	return datagram
}

// compose returns this node's present advert. echo is the nonce of the question that it answers, or 0. ok is false if
// the loop has not set any content yet, or if there is no VIP.
func (s *sender) compose(now time.Time, echo uint64) (a election.Advert, ok bool) {
	says := s.advert.Load()
	if says == nil || len(says.Groups) == 0 {
		return a, false
	}
	a = *says
	a.Echo = echo
	a.Seq = s.seq.Add(1)
	a.Late = s.late.worst(now) // the sender's delay; it sends in time even if the loop is late
	if !s.serving(now) {
		a.Groups = slices.Clone(a.Groups)
		for i := range a.Groups {
			a.Groups[i].Priority = 0 // yield
		}
	}
	return a, true
}

// greetEvery is how often a silent address is greeted.
const greetEvery = time.Second

// greetings determines when each address is greeted: at once, then after one interval, two, four, and so on, up to once
// a second. So an exchange recovers soon from a lost datagram.
type greetings struct {
	first time.Duration
	due   map[netip.AddrPort]greeting // addresses that have been greeted, at most Max
}

type greeting struct {
	at   time.Time
	wait time.Duration
}

// next says whether to greet an address now. The caller then does it.
func (g *greetings) next(to netip.AddrPort, now time.Time) bool {
	d, known := g.due[to]
	if known && now.Before(d.at) {
		return false
	}
	if !known && len(g.due) >= Max {
		clear(g.due) // removes addresses that no longer belong to a peer
	}
	d.wait = min(max(g.first, 2*d.wait), greetEvery)
	d.at = now.Add(d.wait)
	g.due[to] = d
	return true
}

// done ends the greetings of an address. If the address must be greeted again later, that happens at once.
func (g *greetings) done(to netip.AddrPort) { delete(g.due, to) }

// latenessSpan is how long a delay is remembered at least; twice that at most. That is long enough to recognise a busy
// machine, and short enough that a calm one soon detects failures as fast as before.
const latenessSpan = 5 * time.Second

// lateness keeps the worst recent delay, in two buckets (E13, patience).
type lateness struct {
	mu       sync.Mutex // protects what follows
	now, old time.Duration
	turned   time.Time
}

// observe records one delay. It ignores delays of a second or more: they are pauses of this process, not jitter. Peers
// take over from a node that pauses that long, and must not wait for it.
func (l *lateness) observe(at time.Time, d time.Duration) {
	if d >= time.Second {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.turn(at)
	l.now = max(l.now, d)
}

func (l *lateness) worst(at time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.turn(at)
	return max(l.now, l.old)
}

func (l *lateness) turn(at time.Time) {
	if at.Sub(l.turned) >= latenessSpan {
		l.now, l.old, l.turned = 0, l.now, at
	}
}

// Two clusters without keys may share a segment, and both may call their VIP group "default". If they took each other
// for peers, only one of them would hold its VIP. So an advert without a seal also names some VIPs of its sender, in a
// group that takes part in no election. Without a session, it arrives before the sender's introduction.

const (
	vipsMark = "=vips " // no group can have such a name
	maxNamed = (election.MaxNameLen - len(vipsMark)) / 16
)

var errForeign = errors.New("balancer of another cluster")

// vipsGroup returns the group that names these VIPs, or the first of them.
func vipsGroup(vips []netip.Addr) election.GroupAdvert {
	name := []byte(vipsMark)
	for _, v := range slices.SortedFunc(slices.Values(vips), netip.Addr.Compare)[:min(len(vips), maxNamed)] {
		b := v.As16()
		name = append(name, b[:]...)
	}
	return election.GroupAdvert{Name: string(name)}
}

// foreign says whether an advert comes from another cluster: it names VIPs, and none of them belongs to this node.
// Balancers from the configuration or from gossip are always peers, since one may already have a newer configuration.
func (p *Peers) foreign(h *receivedAdvert) bool {
	i := slices.IndexFunc(h.a.Groups, func(g election.GroupAdvert) bool { return strings.HasPrefix(g.Name, vipsMark) })
	if p.Secured() || i < 0 {
		return false
	}
	theirs := []byte(h.a.Groups[i].Name[len(vipsMark):])
	for at := range slices.Chunk(theirs, 16) {
		if len(at) == 16 && slices.Contains(p.vips, netip.AddrFrom16([16]byte(at)).Unmap()) {
			return false
		}
	}
	from := netip.AddrPortFrom(h.from, p.port)
	for _, b := range p.gossiped {
		if b.Addr == from {
			return false
		}
	}
	return !slices.Contains(p.seeds, from)
}
