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

// Errors with which [Sessions] rejects a datagram. They are distinct values, so that the caller can count each cause.
var (
	ErrSession = errors.New("no session with this node yet, or a datagram of another one: an exchange is due")
	ErrSender  = errors.New("datagram under a session of another node or boot than it says")
	ErrSelf    = errors.New("this node's own datagram")
)

// Rule E2 (trust) keeps forged or replayed datagrams from moving the VIP. Adverts and queries are sealed (authenticated
// with an HMAC) under a session key that is specific to the two processes that exchange them.

// Sessions maintains an authenticated session with each peer. Two nodes set up a session by a handshake of hello
// datagrams, at first contact and after each restart. The session key is derived from a balancer key (a secret that all
// balancers share), both boot IDs, and a nonce from each side. A datagram replayed from an old session is rejected, and
// only triggers a new handshake. Replay protection therefore needs no clocks or persistent state. Within a session, a
// [Filter] rejects replays.
//
// If there are several balancer keys, this node starts handshakes with the first, and answers a hello with the key that
// the hello used. To rotate keys without an outage, add the new key on all nodes, then make it the first, and then
// remove the old one. Existing sessions survive all three steps.
//
// Without keys there is no handshake, nothing is sealed, and Open accepts unsealed datagrams.
//
// Sessions is not safe for concurrent use, but another goroutine may send with a key that Key has returned. It tracks
// at most MaxPeers nodes.
type Sessions struct {
	node   string
	boot   uint64
	keys   [][]byte
	secret [32]byte
	nonces uint64 // the number of nonces generated so far
	peers  map[string]*sessionPeer
}

// sessionPeer holds the handshake state for one peer, and the current and previous session with it.
type sessionPeer struct {
	nonce     uint64 // the challenge that the peer's hello must echo to establish a new session
	cur, prev session
}

// session is the result of a handshake. The zero value means that there is no session.
type session struct {
	id           uint64
	key          []byte
	boot         uint64 // the peer's boot ID
	mine, theirs uint64 // the nonces that this node and the peer used in the handshake
}

// NewSessions returns the Sessions for one run of a node's process. The secret must be random and new at each start,
// because nonces are derived from it. The list of keys may be empty, but a key of length zero is an error.
func NewSessions(node string, boot uint64, secret [32]byte, keys [][]byte) (*Sessions, error) {
	if !nameOK(node) || boot == 0 {
		return nil, fmt.Errorf("sessions of node %q, boot %d: want a name of 1 to %d bytes and a boot id",
			node, boot, MaxNameLen)
	}
	s := &Sessions{node: node, boot: boot, secret: secret, peers: make(map[string]*sessionPeer)}
	return s, s.SetKeys(keys)
}

// SetKeys replaces the accepted balancer keys. This node starts new handshakes with the first key.
func (s *Sessions) SetKeys(keys [][]byte) error {
	for i, k := range keys {
		if len(k) == 0 {
			return fmt.Errorf("balancer key %d is empty", i)
		}
	}
	s.keys = keys
	return nil
}

// Greet returns a datagram that invites its receiver to a handshake, or nil if there are no keys. The caller sends it
// about once a second to each peer address from which it has not yet received a valid datagram.
func (s *Sessions) Greet() []byte {
	if len(s.keys) == 0 {
		return nil
	}
	return s.hello(0, 0, s.keys[0])
}

// Call is like [Sessions.Greet], but for a multicast group whose members are unknown. The caller sends the datagram
// about once a second. Only balancers that have no session with this process respond, so existing sessions are not
// replaced. The result is nil if there are no keys.
func (s *Sessions) Call() []byte {
	if len(s.keys) == 0 {
		return nil
	}
	return s.hello(0, echoCall, s.keys[0])
}

// Session describes the session with one peer. Key is nil until the first handshake has completed.
type Session struct {
	Node string
	Key  []byte // shared with Sessions, so the caller must not modify it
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

// sessionKey returns the session key for a peer, and the session ID for Advert.Session or Question.Session. ok is false if
// there is no session yet. Without balancer keys, it returns a nil key and true.
func (s *Sessions) sessionKey(node string) (key []byte, id uint64, ok bool) {
	if len(s.keys) == 0 {
		return nil, 0, true
	}
	p := s.peers[node]
	if p == nil || p.cur.key == nil {
		return nil, 0, false
	}
	return p.cur.key, p.cur.id, true
}

// Seal encodes an advert, authenticates it for the named peer, and appends it to dst. It returns ErrSession if there is
// no session with that peer yet; see [Sessions.Greet].
func (s *Sessions) Seal(dst []byte, node string, a *Advert) ([]byte, error) {
	key, id, ok := s.sessionKey(node)
	if !ok {
		return dst, ErrSession
	}
	sealed := *a
	sealed.Session = id
	return Seal(dst, &sealed, key)
}

// SealQuestion is like [Sessions.Seal], but for a Question.
func (s *Sessions) SealQuestion(dst []byte, node string, q *Question) ([]byte, error) {
	key, id, ok := s.sessionKey(node)
	if !ok {
		return dst, ErrSession
	}
	sealed := *q
	sealed.Session = id
	return SealQuestion(dst, &sealed, key)
}

// Open authenticates and decodes an advert, or processes a hello of the handshake. For a valid hello, it returns the
// zero Advert and no error. If reply is not nil, the caller must send it to the datagram's source, even if err is set.
func (s *Sessions) Open(b []byte) (a Advert, reply []byte, err error) {
	keys, peer, reply, err := s.receive(b)
	handshakeOnly := keys == nil && len(s.keys) > 0
	if err != nil || handshakeOnly {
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

// OpenQuestion is like [Sessions.Open], but for a datagram for which [IsQuestion] is true.
func (s *Sessions) OpenQuestion(b []byte) (q Question, reply []byte, err error) {
	keys, peer, reply, err := s.receive(b)
	handshakeOnly := keys == nil && len(s.keys) > 0
	if err != nil || handshakeOnly {
		return Question{}, reply, err
	}
	if q, err = openQuestion(b, keys); err == nil {
		err = s.checkSender(q.Node, q.Boot, q.Session, peer)
	}
	if err != nil {
		return Question{}, nil, err
	}
	return q, nil, nil
}

// Forget drops the sessions with a peer that has left permanently, which frees one of the MaxPeers slots.
func (s *Sessions) Forget(node string) { delete(s.peers, node) }

// receive looks up the session of a datagram, and returns its key and the peer's name. For a hello or an unknown
// session, it returns no key, but possibly a handshake reply.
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

// checkSender verifies that a datagram names its true sender. Its node name and boot ID must belong to the peer whose
// session key has authenticated it. This node's own datagrams are rejected too.
func (s *Sessions) checkSender(node string, boot, id uint64, peer string) error {
	switch {
	case node == s.node && boot == s.boot:
		return ErrSelf
	case len(s.keys) == 0:
		return nil
	}
	// Datagrams of the previous session may still be in flight. They are accepted unless the peer has restarted.
	p := s.peers[peer]
	unknownSession := id != p.cur.id && id != p.prev.id
	if node != peer || boot != p.cur.boot || unknownSession {
		return ErrSender
	}
	return nil
}

// handleHello performs one step of the handshake. A hello that echoes this node's outstanding nonce cannot be a replay,
// and establishes a session. Any other hello leaves the sessions unchanged, and at most gets a reply that carries the
// nonce as a challenge.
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
	isCall := h.nonce == 0 && h.echo == echoCall
	hasSession := p.cur.key != nil && h.boot == p.cur.boot
	switch {
	case isCall && hasSession:
		return nil, nil // a multicast Call from a peer that already has a session with this node
	case h.nonce != 0 && h.echo == p.nonce:
		v := session{boot: h.boot, mine: p.nonce, theirs: h.nonce}
		s.derive(&v, h.node, key)
		p.prev = p.cur
		p.cur = v
		p.nonce = s.newNonce()
		return s.hello(v.mine, v.theirs, key), nil
	case hasSession && h.nonce == p.cur.theirs && h.echo == p.cur.mine:
		return nil, nil // the peer confirms the current session, which completes the handshake
	}
	return s.hello(p.nonce, h.nonce, key), nil
}

// openHello authenticates and decodes a hello, and returns the balancer key that it was sealed with.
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

// derive computes the key and ID of a session with the named peer, and stores them in v. It sorts the inputs, so that
// both sides get the same result.
func (s *Sessions) derive(v *session, node string, key []byte) {
	type side struct {
		node        string
		boot, nonce uint64
	}
	a := side{s.node, s.boot, v.mine}
	b := side{node, v.boot, v.theirs}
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

// newNonce returns a fresh, unpredictable, non-zero number.
func (s *Sessions) newNonce() uint64 {
	s.nonces++
	h := hmac.New(sha256.New, s.secret[:])
	h.Write(binary.BigEndian.AppendUint64(nil, s.nonces))
	return max(1, binary.BigEndian.Uint64(h.Sum(nil)))
}

// hello is a message of the session handshake. It is always sealed with a balancer key.
type hello struct {
	node  string
	boot  uint64
	nonce uint64 // the sender's challenge; 0 in an invitation from Greet or Call
	echo  uint64 // the receiver's challenge that this hello answers, or 0; echoCall in a Call
}

// echoCall in hello.echo marks an invitation from Sessions.Call, which only nodes without a session answer. The value
// has this meaning only if hello.nonce is 0, so it cannot be confused with an echoed nonce.
const echoCall = 1

// hello returns a hello datagram from this node, sealed with key.
func (s *Sessions) hello(nonce, echo uint64, key []byte) []byte {
	b := append([]byte(nil), wireMagic[0], wireMagic[1], wireVersion, flagSealed|flagHello)
	b = binary.BigEndian.AppendUint64(b, s.boot)
	b = binary.BigEndian.AppendUint64(b, nonce)
	b = binary.BigEndian.AppendUint64(b, echo)
	b = appendName(b, s.node)
	return append(b, tag(b, key)...)
}

// parseHello decodes the body of a hello: the bytes between the header and the authentication tag.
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

// Errors with which a [Filter] rejects an authentic advert. They are distinct values, so that the caller can count each
// cause.
var (
	ErrReplay = errors.New("advert repeated or overtaken by a later one")
	ErrPeers  = errors.New("advert from one node too many")
)

// maxBoots is how many boot IDs a Filter remembers per node. A network delays datagrams by seconds at most, and a node
// does not restart this often in that time.
const maxBoots = 4

// Filter drops duplicated, reordered and replayed adverts: for each node and boot ID, the sequence number must
// increase. The caller uses one Filter per socket, before it passes adverts to the machines. Boot IDs are not ordered,
// so the first advert with an unknown boot ID passes even if it comes from an earlier boot. The node's next advert then
// replaces the stale information.
//
// The zero value is ready to use. A Filter tracks at most MaxPeers nodes, and is not safe for concurrent use.
type Filter struct {
	senders map[string][]bootSeq // by node name; the most recently heard boot ID is last
}

// bootSeq is the highest sequence number accepted for one boot ID.
type bootSeq struct{ boot, seq uint64 }

// Accept returns nil and records the advert if it is new. It returns ErrReplay if it is not, and ErrPeers if the sender
// is unknown and the filter is full.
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

// Forget drops the record of a peer that has left permanently, which frees one of the MaxPeers slots.
func (f *Filter) Forget(node string) { delete(f.senders, node) }
