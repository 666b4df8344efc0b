package election

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// Why a session does not carry a datagram. Each reason has a name, for the counters.
var (
	ErrSession = errors.New("no session with this node yet, or a datagram of another one: an exchange is due")
	ErrSender  = errors.New("datagram under a session of another node or boot than it says")
	ErrSelf    = errors.New("this node's own datagram")
)

// Sessions keeps one session with each other balancer (E2, trust). A session's key is derived from a balancer key,
// both boot ids and a nonce from each side. The two sides agree on it by an exchange of hellos at first contact and
// after each restart, and seal adverts and questions with it. A datagram recorded under another session, even from
// before a restart, cannot be replayed: it only invites to a new exchange. So no clocks, boot order or stored windows
// are needed. Within a session the Filter keeps the order.
//
// If there are several balancer keys, this node begins exchanges with the first. It answers a hello with the key of
// that hello. So keys rotate without a gap: add the new one everywhere, make it the first, remove the old one.
// Existing sessions outlive all three steps.
//
// Without keys nothing is sealed, there are no greetings, and Open accepts unsealed datagrams.
//
// One goroutine owns it; another one that sends may use Key. At most MaxPeers nodes are known.
type Sessions struct {
	node   string
	boot   uint64
	keys   [][]byte
	secret [32]byte
	nonces uint64 // how many were made
	peers  map[string]*sessionPeer
}

// sessionPeer is one other node.
type sessionPeer struct {
	nonce     uint64 // what the next hello must echo
	cur, prev session
}

// session is what both sides agreed on; the zero value is none.
type session struct {
	id           uint64
	key          []byte
	boot         uint64 // the other's
	mine, theirs uint64 // nonces
}

// NewSessions returns the sessions of one boot of a node. secret is 32 random bytes, made at start, the source of the
// nonces. Empty keys are an error.
func NewSessions(node string, boot uint64, secret [32]byte, keys [][]byte) (*Sessions, error) {
	if !nameOK(node) || boot == 0 {
		return nil, fmt.Errorf("sessions of node %q, boot %d: want a name of 1 to %d bytes and a boot id", node, boot, MaxNameLen)
	}
	s := &Sessions{node: node, boot: boot, secret: secret, peers: make(map[string]*sessionPeer)}
	return s, s.SetKeys(keys)
}

// SetKeys changes the accepted balancer keys. New exchanges begin with the first.
func (s *Sessions) SetKeys(keys [][]byte) error {
	for i, k := range keys {
		if len(k) == 0 {
			return fmt.Errorf("balancer key %d is empty", i)
		}
	}
	s.keys = keys
	return nil
}

// Greet returns the datagram that invites its receiver to an exchange. It goes, about once a second, to addresses
// from which nothing could be opened yet. It is nil without keys.
func (s *Sessions) Greet() []byte {
	if len(s.keys) == 0 {
		return nil
	}
	return s.hello(0, 0, s.keys[0])
}

// Call returns the datagram for a multicast group whose members are unknown, sent about once a second. A balancer
// without a session with this boot answers with a greeting. The others stay silent, since a greeting would make a new
// session. It is nil without keys.
func (s *Sessions) Call() []byte {
	if len(s.keys) == 0 {
		return nil
	}
	return s.hello(0, echoCall, s.keys[0])
}

// Session is this node's session with another one: see Key. Its Key is nil during the exchange.
type Session struct {
	Node string
	Key  []byte // not to be changed
	ID   uint64
}

// All returns one Session for each known node, in no order.
func (s *Sessions) All() []Session {
	all := make([]Session, 0, len(s.peers))
	for node, p := range s.peers {
		all = append(all, Session{node, p.cur.key, p.cur.id})
	}
	return all
}

// Key returns the key for a node, and the number for Advert.Session or Question.Session; false while there is no
// session. Without keys it returns nil and true.
func (s *Sessions) Key(node string) (key []byte, id uint64, ok bool) {
	if len(s.keys) == 0 {
		return nil, 0, true
	}
	p := s.peers[node]
	if p == nil || p.cur.key == nil {
		return nil, 0, false
	}
	return p.cur.key, p.cur.id, true
}

// Seal appends the datagram of a for one node to dst. ErrSession means that this node must be greeted first.
func (s *Sessions) Seal(dst []byte, node string, a *Advert) ([]byte, error) {
	key, id, ok := s.Key(node)
	if !ok {
		return dst, ErrSession
	}
	sealed := *a
	sealed.Session = id
	return Seal(dst, &sealed, key)
}

// SealQuestion does the same for a question.
func (s *Sessions) SealQuestion(dst []byte, node string, q *Question) ([]byte, error) {
	key, id, ok := s.Key(node)
	if !ok {
		return dst, ErrSession
	}
	sealed := *q
	sealed.Session = id
	return SealQuestion(dst, &sealed, key)
}

// Open reads an advert. If there is a reply, it must be sent back to the datagram's source, whatever the error. A
// valid hello gives the zero Advert and no error.
func (s *Sessions) Open(b []byte) (a Advert, reply []byte, err error) {
	keys, peer, reply, err := s.receive(b)
	if err != nil || keys == nil && len(s.keys) > 0 {
		return Advert{}, reply, err
	}
	if a, err = Open(b, keys); err == nil {
		err = s.checkSender(a.Node, a.Boot, a.Session, peer)
	}
	if err != nil {
		return Advert{}, nil, err
	}
	return a, nil, nil
}

// OpenQuestion reads a question, a datagram for which IsQuestion is true.
func (s *Sessions) OpenQuestion(b []byte) (q Question, reply []byte, err error) {
	keys, peer, reply, err := s.receive(b)
	if err != nil || keys == nil && len(s.keys) > 0 {
		return Question{}, reply, err
	}
	if q, err = OpenQuestion(b, keys); err == nil {
		err = s.checkSender(q.Node, q.Boot, q.Session, peer)
	}
	if err != nil {
		return Question{}, nil, err
	}
	return q, nil, nil
}

// Forget makes room for another node, when this one has left for good.
func (s *Sessions) Forget(node string) { delete(s.peers, node) }

// receive finds the session of a datagram and returns its key, or handles a hello.
func (s *Sessions) receive(b []byte) (keys [][]byte, peer string, reply []byte, err error) {
	flags, err := parseHead(b)
	switch {
	case err != nil:
		return nil, "", nil, err
	case flags&flagHello != 0:
		reply, err = s.handleHello(b)
		return nil, "", reply, err
	case len(s.keys) == 0:
		return nil, "", nil, nil
	case flags&flagSealed == 0:
		return nil, "", nil, ErrUnsealed
	case len(b) < headLen+16+tagLen:
		return nil, "", nil, ErrShort
	}
	id := binary.BigEndian.Uint64(b[headLen+8:])
	for name, p := range s.peers {
		for _, v := range []*session{&p.cur, &p.prev} {
			if v.key != nil && v.id == id {
				return [][]byte{v.key}, name, nil, nil
			}
		}
	}
	return nil, "", s.Greet(), ErrSession
}

// checkSender returns nil if a datagram comes from the node and boot that agreed on its session.
func (s *Sessions) checkSender(node string, boot, id uint64, peer string) error {
	switch {
	case node == s.node && boot == s.boot:
		return ErrSelf
	case len(s.keys) == 0:
		return nil
	}
	p := s.peers[peer] // datagrams of the previous session may still be under way, but only of the same boot
	if node != peer || boot != p.cur.boot || id != p.cur.id && id != p.prev.id {
		return ErrSender
	}
	return nil
}

// handleHello is the exchange. A hello that echoes our outstanding nonce is fresh, and makes a session. Any other one,
// replayed or not, is an invitation: it changes nothing, and the answer carries that nonce.
func (s *Sessions) handleHello(b []byte) (reply []byte, err error) {
	h, key, err := s.openHello(b)
	switch {
	case err != nil:
		return nil, err
	case h.node == s.node && h.boot == s.boot:
		return nil, ErrSelf
	}
	p := s.peers[h.node]
	if p == nil {
		if len(s.peers) >= MaxPeers {
			return nil, ErrPeers
		}
		p = &sessionPeer{nonce: s.newNonce()}
		s.peers[h.node] = p
	}
	switch {
	case h.nonce == 0 && h.echo == echoCall && p.cur.key != nil && h.boot == p.cur.boot:
		return nil, nil // it calls nodes without a session
	case h.nonce != 0 && h.echo == p.nonce:
		v := session{boot: h.boot, mine: p.nonce, theirs: h.nonce}
		s.derive(&v, h.node, key)
		p.prev, p.cur, p.nonce = p.cur, v, s.newNonce()
		return s.hello(v.mine, v.theirs, key), nil
	case p.cur.key != nil && h.boot == p.cur.boot && h.nonce == p.cur.theirs && h.echo == p.cur.mine:
		return nil, nil // the other half of what is already agreed
	}
	return s.hello(p.nonce, h.nonce, key), nil
}

// openHello reads a hello and says which balancer key it came under.
func (s *Sessions) openHello(b []byte) (h hello, key []byte, err error) {
	if len(s.keys) == 0 {
		return hello{}, nil, ErrSealed
	}
	for _, key = range s.keys {
		var body []byte
		var flags byte
		if body, flags, err = unseal(b, [][]byte{key}); err == nil {
			h, err = parseHello(body, flags)
			return h, key, err
		}
	}
	return hello{}, nil, err
}

// derive makes key and id, the same on both sides.
func (s *Sessions) derive(v *session, node string, key []byte) {
	type side struct {
		node        string
		boot, nonce uint64
	}
	a, b := side{s.node, s.boot, v.mine}, side{node, v.boot, v.theirs}
	if cmp.Or(cmp.Compare(a.node, b.node), cmp.Compare(a.boot, b.boot)) > 0 {
		a, b = b, a
	}
	h := hmac.New(sha256.New, key)
	h.Write([]byte("tandem session 1"))
	for _, side := range []side{a, b} {
		buf := appendName(nil, side.node)
		buf = binary.BigEndian.AppendUint64(buf, side.boot)
		h.Write(binary.BigEndian.AppendUint64(buf, side.nonce))
	}
	v.key = h.Sum(nil)
	id := sha256.Sum256(append([]byte("tandem session id"), v.key...))
	v.id = max(1, binary.BigEndian.Uint64(id[:]))
}

// newNonce returns a number that cannot be predicted and never comes again.
func (s *Sessions) newNonce() uint64 {
	s.nonces++
	h := hmac.New(sha256.New, s.secret[:])
	h.Write(binary.BigEndian.AppendUint64(nil, s.nonces))
	return max(1, binary.BigEndian.Uint64(h.Sum(nil)))
}

// hello is one message of the exchange that makes a session. It is always sealed, with a balancer key.
type hello struct {
	node  string
	boot  uint64
	nonce uint64 // of the sender, for this exchange; 0 for an invitation
	echo  uint64 // the nonce that it answers; 0 for none; without a nonce also echoCall
}

// echoCall marks an invitation only for nodes that have no session with the sender. In a hello with a nonce this
// field holds the other side's nonce, which cannot be predicted.
const echoCall = 1

// hello makes a hello of this node.
func (s *Sessions) hello(nonce, echo uint64, key []byte) []byte {
	b := append([]byte(nil), wireMagic[0], wireMagic[1], wireVersion, flagSealed|flagHello)
	b = binary.BigEndian.AppendUint64(b, s.boot)
	b = binary.BigEndian.AppendUint64(b, nonce)
	b = binary.BigEndian.AppendUint64(b, echo)
	b = appendName(b, s.node)
	return append(b, tag(b, key)...)
}

// parseHello reads all between head and tag.
func parseHello(b []byte, flags byte) (hello, error) {
	if flags&(flagHello|flagSealed) != flagHello|flagSealed {
		return hello{}, ErrKind
	}
	r := newReader(b)
	h := hello{boot: r.Uint64(), nonce: r.Uint64(), echo: r.Uint64(), node: r.name()}
	switch {
	case r.Err() != nil:
		return hello{}, r.Err()
	case r.Len() > 0:
		return hello{}, ErrLong
	case h.boot == 0:
		return hello{}, ErrBoot
	case !nameOK(h.node):
		return hello{}, ErrName
	}
	return h, nil
}

// Why an authentic advert is no news. Each reason has a name, for the counters.
var (
	ErrReplay = errors.New("advert repeated or overtaken by a later one")
	ErrPeers  = errors.New("advert from one node too many")
)

// maxBoots is how many boots of a node a Filter remembers. A network delays datagrams by seconds at most, and a node
// does not restart so often in that time.
const maxBoots = 4

// Filter lets each advert through once and in order: within one boot of a node the sequence must grow. It guards one
// socket, before the machines, against duplicates and reordering by the network, and against replays of what it has
// seen. Boot ids have no order, so the first advert of an unknown boot passes even if it is old; its effect lasts
// until the node's next advert. The zero value is ready. It knows at most MaxPeers nodes. One goroutine owns it.
type Filter struct {
	senders map[string][]bootSeq // each sorted by use, the latest last
}

// bootSeq is the highest sequence heard of one boot.
type bootSeq struct{ boot, seq uint64 }

// Accept returns nil for news, else ErrReplay or ErrPeers.
func (f *Filter) Accept(a *Advert) error {
	boots, known := f.senders[a.Node]
	switch {
	case !known && len(f.senders) >= MaxPeers:
		return ErrPeers
	case f.senders == nil:
		f.senders = make(map[string][]bootSeq)
	}
	i := slices.IndexFunc(boots, func(b bootSeq) bool { return b.boot == a.Boot })
	switch {
	case i >= 0 && a.Seq <= boots[i].seq:
		return ErrReplay
	case i >= 0:
		boots = slices.Delete(boots, i, i+1)
	case len(boots) >= maxBoots:
		boots = slices.Delete(boots, 0, 1)
	}
	f.senders[a.Node] = append(boots, bootSeq{a.Boot, a.Seq})
	return nil
}

// Forget makes room for another node, when this one has left for good.
func (f *Filter) Forget(node string) { delete(f.senders, node) }
