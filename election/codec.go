package election

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"math"
	"math/bits"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/cursor"
)

// The datagram, big-endian. What stands in brackets occurs once per group.
//
//	magic "TA" · version 1 · flags 1 · boot 8 · session 8 · sequence 8 · echo 8, if flagAnswer · address 16
//	interval 4 (µs) · lateness 4 (µs) · node (length 1, name) · number of groups 1
//	[ state 1 · flags 1 · priority 1 · fitness 1 · hearing 1 · stations 1 · epoch 8 · name (length 1, name) ]
//	tag 16, if flagSealed
//
// A question, which has flagQuestion:
//
//	magic "TA" · version 1 · flags 1 · boot 8 · session 8 · nonce 8 · node (length 1, name)
//	target (length 1, name, may be empty) · complaint, if flagComplaint · tag 16, if flagSealed
//
// A complaint:
//
//	sequence 8 · for 4 (µs) · hearing 1 · stations 1 · group (length 1, name)
//
// A hello, which has flagHello and is always sealed:
//
//	magic "TA" · version 1 · flags 1 · boot 8 · nonce 8 · echo 8 · node (length 1, name) · tag 16
//
// Nodes refuse unknown flags. So a bit may get a meaning without a new version only if old nodes may refuse the
// datagrams that use it.
const (
	wireVersion = 1

	flagSealed    = 1 << 0 // datagram flags: a tag ends it
	flagAnswer    = 1 << 1 // an advert that answers a question
	flagQuestion  = 1 << 2 // no advert, but a question
	flagHello     = 1 << 3 // no advert, but a part of the exchange that makes a session
	flagComplaint = 1 << 4 // a question that carries a complaint
	flagKinds     = flagAnswer | flagQuestion | flagHello

	hearGateway = 1 << 0 // hearing
	hearPeer    = 1 << 1

	groupClaiming = 1 << 0 // group flags
	groupWire     = 3 << 1 // two bits: Wire
	wireShift     = 1
	groupStandby  = 1 << 3

	headLen = 2 + 1 + 1 // magic, version, flags
)

var wireMagic = [2]byte{'T', 'A'}

// Why a datagram is refused, or an advert cannot be sent. Each reason has a name, for the counters.
var (
	ErrShort    = errors.New("advert cut short")
	ErrLong     = errors.New("advert too long")
	ErrMagic    = errors.New("not an advert")
	ErrVersion  = errors.New("advert of another version")
	ErrFlags    = errors.New("advert with unknown flags")
	ErrName     = errors.New("advert with a node's or group's name that is empty or too long")
	ErrBoot     = errors.New("advert without a boot id")
	ErrAddr     = errors.New("advert without its sender's address")
	ErrInterval = errors.New("advert with an interval out of bounds")
	ErrLate     = errors.New("advert with a lateness out of bounds")
	ErrState    = errors.New("advert with an unknown state")
	ErrFor      = errors.New("complaint with a duration out of bounds")
	ErrEpoch    = errors.New("advert with an epoch out of bounds")
	ErrGroups   = errors.New("advert with too many groups, or one of them twice")
	ErrSealed   = errors.New("sealed advert, but this node has no key")
	ErrUnsealed = errors.New("advert without authentication, but this node has a key")
	ErrNonce    = errors.New("question or answer without a nonce")
	ErrKind     = errors.New("question where an advert is expected, or the other way round")
	ErrTag      = errors.New("advert sealed with another key, or altered")
)

// AppendAdvert appends the unsealed datagram of a to dst. Intervals are cut to microseconds. The error is
// one of the Err… above, and dst is then returned as it was.
func AppendAdvert(dst []byte, a *Advert) ([]byte, error) { return appendAdvert(dst, a, 0, 0) }

// ParseAdvert reads an unsealed datagram and trusts it. A sealed one is refused with ErrSealed: Open is for
// what comes from a network.
func ParseAdvert(b []byte) (Advert, error) {
	flags, err := parseHead(b)
	if err != nil {
		return Advert{}, err
	}
	if flags&flagSealed != 0 {
		return Advert{}, ErrSealed
	}
	return parseBody(b[headLen:], flags)
}

// check returns why a cannot be sent, or must not be believed.
func (a *Advert) check() error {
	switch {
	case !nameOK(a.Node):
		return ErrName
	case a.Boot == 0:
		return ErrBoot
	case !a.Addr.IsValid() || a.Addr.IsUnspecified() || a.Addr.Zone() != "":
		return ErrAddr
	case a.Interval < MinAdvertInterval || a.Interval > MaxAdvertInterval:
		return ErrInterval
	case a.Late < 0 || a.Late/time.Microsecond > math.MaxUint32:
		return ErrLate
	case len(a.Groups) > MaxGroups:
		return ErrGroups
	}
	for i, g := range a.Groups {
		switch {
		case !nameOK(g.Name):
			return ErrName
		case g.State >= numStates:
			return ErrState
		case g.Wire >= numWires:
			return ErrFlags
		case g.Epoch > maxEpoch:
			return ErrEpoch
		}
		for _, other := range a.Groups[:i] {
			if other.Name == g.Name {
				return ErrGroups
			}
		}
	}
	return nil
}

func nameOK(s string) bool { return s != "" && len(s) <= MaxNameLen }

// appendAdvert leaves room bytes below MaxDatagram free for a tag.
func appendAdvert(dst []byte, a *Advert, flags byte, room int) ([]byte, error) {
	if err := a.check(); err != nil {
		return dst, err
	}
	addr := a.Addr.As16()
	flags |= bit(a.Echo != 0, flagAnswer)
	b := append(dst, wireMagic[0], wireMagic[1], wireVersion, flags)
	b = binary.BigEndian.AppendUint64(b, a.Boot)
	b = binary.BigEndian.AppendUint64(b, a.Session)
	b = binary.BigEndian.AppendUint64(b, a.Seq)
	if a.Echo != 0 {
		b = binary.BigEndian.AppendUint64(b, a.Echo)
	}
	b = append(b, addr[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(a.Interval/time.Microsecond))
	b = binary.BigEndian.AppendUint32(b, uint32(a.Late/time.Microsecond))
	b = appendName(b, a.Node)
	b = append(b, byte(len(a.Groups)))
	for _, g := range a.Groups {
		b = append(b, byte(g.State), bit(g.Claiming, groupClaiming)|bit(g.Standby, groupStandby)|byte(g.Wire)<<wireShift, g.Priority, g.Fitness)
		b = appendHearing(b, g.Hearing)
		b = binary.BigEndian.AppendUint64(b, g.Epoch)
		b = appendName(b, g.Name)
	}
	if len(b)-len(dst)+room > MaxDatagram {
		return dst, ErrLong
	}
	return b, nil
}

func bit(set bool, mask byte) byte {
	if set {
		return mask
	}
	return 0
}

func appendHearing(b []byte, h Hearing) []byte {
	return append(b, bit(h.Gateway, hearGateway)|bit(h.Peer, hearPeer), h.Stations)
}

func appendName(b []byte, s string) []byte { return append(append(b, byte(len(s))), s...) }

// parseHead returns the flags if the datagram may be one of ours.
func parseHead(b []byte) (flags byte, err error) {
	switch {
	case len(b) > MaxDatagram:
		return 0, ErrLong
	case len(b) < headLen:
		return 0, ErrShort
	case [2]byte(b) != wireMagic:
		return 0, ErrMagic
	case b[2] != wireVersion:
		return 0, ErrVersion
	case b[3]&^(flagSealed|flagKinds|flagComplaint) != 0, bits.OnesCount8(b[3]&flagKinds) > 1,
		b[3]&flagComplaint != 0 && b[3]&flagQuestion == 0:
		return 0, ErrFlags
	}
	return b[3], nil
}

// parseBody reads all between head and tag.
func parseBody(b []byte, flags byte) (Advert, error) {
	if flags&(flagQuestion|flagHello) != 0 {
		return Advert{}, ErrKind
	}
	r := newReader(b)
	a := Advert{Boot: r.Uint64(), Session: r.Uint64(), Seq: r.Uint64()}
	if flags&flagAnswer != 0 {
		a.Echo = r.nonce()
	}
	a.Addr = netip.AddrFrom16(r.Array16()).Unmap()
	a.Interval = time.Duration(r.Uint32()) * time.Microsecond
	a.Late = time.Duration(r.Uint32()) * time.Microsecond
	a.Node = r.name()
	n := int(r.Byte())
	if r.Err() == nil && n > MaxGroups {
		return Advert{}, ErrGroups
	}
	a.Groups = slices.Grow(a.Groups, n)
	for range n {
		g := GroupAdvert{State: State(r.Byte())}
		flags := r.flags(groupClaiming | groupWire | groupStandby)
		g.Claiming, g.Standby, g.Wire = flags&groupClaiming != 0, flags&groupStandby != 0, Wire(flags&groupWire>>wireShift)
		g.Priority, g.Fitness, g.Hearing, g.Epoch, g.Name = r.Byte(), r.Byte(), r.hearing(), r.Uint64(), r.name()
		if r.Err() != nil {
			break
		}
		a.Groups = append(a.Groups, g)
	}
	if err := r.end(a.check); err != nil {
		return Advert{}, err
	}
	return a, nil
}

// reader reads the fields of the election's datagrams.
type reader struct{ cursor.Cursor }

func newReader(b []byte) reader { return reader{cursor.New(b, ErrShort)} }

// end returns the first error of a datagram that should have been read to its end. check judges its values.
func (r *reader) end(check func() error) error {
	if !r.Require(r.Len() == 0, ErrLong) {
		return r.Err()
	}
	return check()
}

// flags refuses all bits but the known ones.
func (r *reader) flags(known byte) byte {
	v := r.Byte()
	r.Require(v&^known == 0, ErrFlags)
	return v
}

func (r *reader) hearing() Hearing {
	v := r.flags(hearGateway | hearPeer)
	return Hearing{Gateway: v&hearGateway != 0, Peer: v&hearPeer != 0, Stations: r.Byte()}
}

func (r *reader) name() string {
	n := int(r.Byte())
	r.Require(n <= MaxNameLen, ErrName)
	return string(r.Bytes(n))
}

func (r *reader) nonce() uint64 {
	v := r.Uint64()
	r.Require(v != 0, ErrNonce)
	return v
}

// MaxDatagram bounds a sealed advert in bytes, so that it crosses any path in one piece.
const MaxDatagram = 1200

// MaxGroups bounds the groups of one advert.
const MaxGroups = 16

// Advert is one datagram: what a node says about itself and about each of its VIP groups.
type Advert struct {
	Node     string        // 1 to MaxNameLen bytes
	Boot     uint64        // the sender's boot id, never 0
	Session  uint64        // the session this datagram belongs to; 0 until sessions are agreed
	Seq      uint64        // grows with each datagram of a boot
	Echo     uint64        // the nonce of the Question that this advert answers; 0: it answers none
	Addr     netip.Addr    // the sender's own address (tie-breaker)
	Interval time.Duration // MinAdvertInterval to MaxAdvertInterval, in microseconds on the wire
	Late     time.Duration // how late beyond Interval the sender was recently, without pauses; in microseconds on the wire
	Groups   []GroupAdvert // at most MaxGroups, names different
}

// GroupAdvert is what a node says about one VIP group. Machine.Advert makes it.
type GroupAdvert struct {
	Name     string
	State    State
	Claiming bool   // Backup, or Draining and Standby: a claim is under way, with Epoch
	Standby  bool   // Draining only: another node is active, only old connections are here, and this node may claim again
	Priority uint8  // 0: yield; this node does not hold the VIP, or only drains it, and does not want it
	Fitness  uint8  // 0: cannot serve
	Epoch    uint64 // of its claim if it holds or claims the VIP, else the highest seen
	Hearing  Hearing
	Wire     Wire
}

// Heard returns the event for the machine of the named group; false if the advert does not contain that group.
func (a *Advert) Heard(group string) (Heard, bool) {
	for _, g := range a.Groups {
		if g.Name == group {
			return Heard{Node: a.Node, Boot: a.Boot, Addr: a.Addr, Interval: a.Interval, Late: a.Late, Seq: a.Seq, Group: g}, true
		}
	}
	return Heard{}, false
}

// Answered returns the event for the machine of the named group, of an advert that came by path; false if it has no
// Echo or does not contain that group.
func (a *Advert) Answered(group string, path Path) (Answered, bool) {
	h, ok := a.Heard(group)
	return Answered{Heard: h, Nonce: a.Echo, Path: path}, ok && a.Echo != 0
}

// Question is a query as a datagram. Only the two ends can read or make it; relays carry it unchanged. The shell
// answers every question that it gets.
type Question struct {
	Node    string // the node that asks, 1 to MaxNameLen bytes
	Boot    uint64 // its boot id, never 0
	Session uint64 // as in Advert
	Nonce   uint64 // of the Query, never 0
	Target  string // the node asked; "" for any that gets it

	Complaint Complaint // of the Query; the zero value is none
}

// Complained returns the event for the machine of the named group; false if the question carries no complaint about
// that group.
func (q *Question) Complained(group string) (Complained, bool) {
	return Complained{Node: q.Node, Boot: q.Boot, Complaint: q.Complaint}, q.Complaint.Group == group && group != ""
}

// maxFor is the longest silence that a complaint can report.
const maxFor = time.Hour

// check returns why q cannot be sent, or must not be answered.
func (q *Question) check() error {
	switch {
	case !nameOK(q.Node) || len(q.Target) > MaxNameLen:
		return ErrName
	case q.Boot == 0:
		return ErrBoot
	case q.Nonce == 0:
		return ErrNonce
	case q.Complaint != Complaint{}:
		return q.Complaint.check()
	}
	return nil
}

func (c *Complaint) check() error {
	switch {
	case !nameOK(c.Group):
		return ErrName
	case c.For < 0 || c.For > maxFor:
		return ErrFor
	}
	return nil
}

// appendQuestion never exceeds MaxDatagram, since only three names vary in length.
func appendQuestion(dst []byte, q *Question, flags byte) []byte {
	complains := q.Complaint != Complaint{}
	b := append(dst, wireMagic[0], wireMagic[1], wireVersion, flags|flagQuestion|bit(complains, flagComplaint))
	b = binary.BigEndian.AppendUint64(b, q.Boot)
	b = binary.BigEndian.AppendUint64(b, q.Session)
	b = binary.BigEndian.AppendUint64(b, q.Nonce)
	b = appendName(appendName(b, q.Node), q.Target)
	if c := q.Complaint; complains {
		b = binary.BigEndian.AppendUint64(b, c.Seq)
		b = binary.BigEndian.AppendUint32(b, uint32(c.For/time.Microsecond))
		b = appendName(appendHearing(b, c.Hearing), c.Group)
	}
	return b
}

// parseQuestion reads all between head and tag.
func parseQuestion(b []byte, flags byte) (Question, error) {
	if flags&flagQuestion == 0 {
		return Question{}, ErrKind
	}
	r := newReader(b)
	q := Question{Boot: r.Uint64(), Session: r.Uint64(), Nonce: r.nonce(), Node: r.name(), Target: r.name()}
	if flags&flagComplaint != 0 {
		c := Complaint{Seq: r.Uint64(), For: time.Duration(r.Uint32()) * time.Microsecond, Hearing: r.hearing(), Group: r.name()}
		q.Complaint = c
		err := c.check()
		r.Require(err == nil, err)
	}
	if err := r.end(q.check); err != nil {
		return Question{}, err
	}
	return q, nil
}

// tagLen is the length of HMAC-SHA-256 cut to its first half (RFC 2104, 5; the usual HMAC-SHA-256-128).
const tagLen = 16

// Seal appends the datagram of a to dst, authenticated with key; without a key it is AppendAdvert.
// The tag covers the whole datagram, flags included, so it can be neither altered nor stripped.
func Seal(dst []byte, a *Advert, key []byte) ([]byte, error) {
	if len(key) == 0 {
		return AppendAdvert(dst, a)
	}
	b, err := appendAdvert(dst, a, flagSealed, tagLen)
	if err != nil {
		return dst, err
	}
	return append(b, tag(b[len(dst):], key)...), nil
}

// Open reads an advert, whether it is an answer or not. With keys it accepts only adverts sealed with one of them
// (several are for rotation), without keys only unsealed ones. Before the tag is verified it looks at nothing but the
// four bytes of the head. The error is one of the Err… of this package.
func Open(b []byte, keys [][]byte) (Advert, error) {
	body, flags, err := unseal(b, keys)
	if err != nil {
		return Advert{}, err
	}
	return parseBody(body, flags)
}

// SealQuestion appends the datagram of q to dst, as Seal does an advert's.
func SealQuestion(dst []byte, q *Question, key []byte) ([]byte, error) {
	if err := q.check(); err != nil {
		return dst, err
	}
	b := appendQuestion(dst, q, bit(len(key) > 0, flagSealed))
	if len(key) > 0 {
		b = append(b, tag(b[len(dst):], key)...)
	}
	return b, nil
}

// OpenQuestion reads a question that arrived, as Open does an advert.
func OpenQuestion(b []byte, keys [][]byte) (Question, error) {
	body, flags, err := unseal(b, keys)
	if err != nil {
		return Question{}, err
	}
	return parseQuestion(body, flags)
}

// IsQuestion says whether a datagram is for OpenQuestion or for Open. It verifies nothing; they do.
func IsQuestion(b []byte) bool {
	flags, err := parseHead(b)
	return err == nil && flags&flagQuestion != 0
}

// BootOf returns the boot id that an advert, a question or a hello gives as its sender's, and 0 for any other datagram. It
// verifies nothing.
func BootOf(b []byte) uint64 {
	if _, err := parseHead(b); err != nil {
		return 0
	}
	r := newReader(b[headLen:])
	return r.Uint64()
}

// unseal returns what stands between head and tag, if the tag is right.
func unseal(b []byte, keys [][]byte) (body []byte, flags byte, err error) {
	flags, err = parseHead(b)
	switch {
	case err != nil:
		return nil, 0, err
	case flags&flagSealed == 0 && len(keys) == 0:
		return b[headLen:], flags, nil
	case flags&flagSealed == 0:
		return nil, 0, ErrUnsealed
	case len(keys) == 0:
		return nil, 0, ErrSealed
	case len(b) < headLen+tagLen:
		return nil, 0, ErrShort
	}
	signed, got := b[:len(b)-tagLen], b[len(b)-tagLen:]
	for _, key := range keys {
		if len(key) > 0 && hmac.Equal(got, tag(signed, key)) {
			return signed[headLen:], flags, nil
		}
	}
	return nil, 0, ErrTag
}

func tag(b, key []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(b)
	return h.Sum(nil)[:tagLen]
}
