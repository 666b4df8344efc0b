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

// The datagram formats. Numbers give sizes in bytes, and integers are big-endian. The tag is an HMAC. In an advert, the
// part in brackets occurs once per group:
//
//	magic "TA" · version 1 · flags 1 · boot 8 · session 8 · sequence 8 · echo 8, if flagAnswer · address 16
//	interval 4 (µs) · lateness 4 (µs) · node (length 1, name) · number of groups 1
//	[ state 1 · flags 1 · priority 1 · fitness 1 · hearing 1 · stations 1 · epoch 8 · name (length 1, name) ]
//	tag 16, if flagSealed
//
// A Question, which has flagQuestion:
//
//	magic "TA" · version 1 · flags 1 · boot 8 · session 8 · nonce 8 · node (length 1, name)
//	target (length 1, name, may be empty) · complaint, if flagComplaint · tag 16, if flagSealed
//
// The complaint within a Question:
//
//	sequence 8 · for 4 (µs) · hearing 1 · stations 1 · group (length 1, name)
//
// A hello, which has flagHello and is always sealed:
//
//	magic "TA" · version 1 · flags 1 · boot 8 · nonce 8 · echo 8 · node (length 1, name) · tag 16
//
// Nodes reject datagrams with unknown flags. A new flag therefore needs a new version, unless it is acceptable that
// older nodes drop the datagrams that use it.
const (
	wireVersion = 1

	flagSealed    = 1 << 0 // the datagram ends with an authentication tag
	flagAnswer    = 1 << 1 // the datagram is an advert that answers a Question
	flagQuestion  = 1 << 2 // the datagram is a Question
	flagHello     = 1 << 3 // the datagram is a hello of the session handshake
	flagComplaint = 1 << 4 // the Question carries a Complaint
	flagKinds     = flagAnswer | flagQuestion | flagHello

	// Bits of the hearing byte, for Hearing.Gateway and Hearing.Peer.
	hearGateway = 1 << 0
	hearPeer    = 1 << 1

	// Bits of each group's flags byte.
	groupClaiming = 1 << 0
	groupWire     = 3 << 1 // two bits that hold GroupAdvert.Wire
	wireShift     = 1
	groupStandby  = 1 << 3

	headLen = 2 + 1 + 1 // length of the header: magic, version and flags
)

var wireMagic = [2]byte{'T', 'A'}

// Errors from encoding or decoding a datagram. They are distinct values, so that the caller can count each cause.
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

// AppendAdvert encodes an advert without authentication, and appends it to dst. Durations are truncated to
// microseconds. On failure it returns dst unchanged, and one of this package's Err values.
func AppendAdvert(dst []byte, a *Advert) ([]byte, error) { return appendAdvert(dst, a, 0, 0) }

// ParseAdvert decodes an advert without authenticating it, and rejects a sealed one with ErrSealed. Use [Open] for
// datagrams from the network.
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

// check validates the fields of an advert, before encoding and after decoding.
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

// appendAdvert encodes an advert, and appends it to dst. The argument room is the number of bytes to reserve for the
// authentication tag. It is an error if the advert and the tag together exceed MaxDatagram.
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
		groupFlags := bit(g.Claiming, groupClaiming) | bit(g.Standby, groupStandby) | byte(g.Wire)<<wireShift
		b = append(b, byte(g.State), groupFlags, g.Priority, g.Fitness)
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

// parseHead validates the length and header of a datagram, and returns its flags.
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
	}
	flags = b[3]
	unknownFlag := flags&^(flagSealed|flagKinds|flagComplaint) != 0
	severalKinds := bits.OnesCount8(flags&flagKinds) > 1
	strayComplaint := flags&flagComplaint != 0 && flags&flagQuestion == 0
	if unknownFlag || severalKinds || strayComplaint {
		return 0, ErrFlags
	}
	return flags, nil
}

// parseBody decodes the body of an advert: the bytes between the header and the authentication tag.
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
		g.Claiming = flags&groupClaiming != 0
		g.Standby = flags&groupStandby != 0
		g.Wire = Wire(flags & groupWire >> wireShift)
		g.Priority = r.Byte()
		g.Fitness = r.Byte()
		g.Hearing = r.hearing()
		g.Epoch = r.Uint64()
		g.Name = r.name()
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

// end finishes decoding. It returns the first read error, if any, and ErrLong if bytes are left over. Otherwise it
// calls the check function to validate the decoded values.
func (r *reader) end(check func() error) error {
	if !r.Require(r.Len() == 0, ErrLong) {
		return r.Err()
	}
	return check()
}

// flags reads a byte of flags, and records ErrFlags if it has any bit other than the known ones.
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

// MaxDatagram is the maximum size of a sealed advert in bytes. It is small enough to avoid IP fragmentation.
const MaxDatagram = 1200

// MaxGroups is the maximum number of groups in one advert.
const MaxGroups = 16

// Advert is one datagram: what a node says about itself and about each of its VIP groups.
type Advert struct {
	Node     string        // the sender's name, 1 to MaxNameLen bytes
	Boot     uint64        // the sender's boot ID, never 0
	Session  uint64        // ID of the session whose key seals this datagram; 0 if there is none
	Seq      uint64        // sequence number, which increases with each advert until the sender restarts
	Echo     uint64        // the nonce of the Question that this advert answers; 0 in a periodic advert
	Addr     netip.Addr    // the sender's own address (tie-breaker)
	Interval time.Duration // the sender's advert interval, MinAdvertInterval to MaxAdvertInterval; sent in µs
	Late     time.Duration // how late the sender's adverts have recently been, excluding pauses; sent in µs
	Groups   []GroupAdvert // at most MaxGroups entries, with distinct names
}

// GroupAdvert is the part of an advert that describes one VIP group. [Machine.Advert] builds it.
type GroupAdvert struct {
	Name     string
	State    State
	Claiming bool   // the sender is claiming the VIP; set only in Backup, or together with Standby
	Standby  bool   // in Draining: the sender only finishes old connections, and may claim again
	Priority uint8  // 0 means that the sender yields the VIP, or is not available to take it
	Fitness  uint8  // 0 means that the sender cannot serve, or has not measured its fitness yet
	Epoch    uint64 // the epoch of the sender's claim if it holds or claims the VIP, else the highest seen
	Hearing  Hearing
	Wire     Wire
}

// Heard returns the event for the machine of the named group; false if the advert does not contain that group.
func (a *Advert) Heard(group string) (Heard, bool) {
	for _, g := range a.Groups {
		if g.Name == group {
			return Heard{
				Node: a.Node, Boot: a.Boot, Addr: a.Addr, Interval: a.Interval, Late: a.Late, Seq: a.Seq, Group: g,
			}, true
		}
	}
	return Heard{}, false
}

// Answered converts an answer that arrived over the given path into an event for the named group's machine. It returns
// false if the advert has no Echo, or does not contain that group.
func (a *Advert) Answered(group string, path Path) (Answered, bool) {
	h, ok := a.Heard(group)
	return Answered{Heard: h, Nonce: a.Echo, Path: path}, ok && a.Echo != 0
}

// Question is the datagram that carries a [Query]. When sealed, it is authenticated end to end, and relays pass it on
// unchanged. The caller itself answers each Question that it receives, with an advert whose Echo is the Nonce.
type Question struct {
	Node    string // the node that asks, 1 to MaxNameLen bytes
	Boot    uint64 // the sender's boot ID, never 0
	Session uint64 // the session ID, as in Advert.Session
	Nonce   uint64 // copied from Query.Nonce; never 0
	Target  string // the node that should answer; "" for any receiver

	Complaint Complaint // copied from Query.Complaint; the zero value means no complaint
}

// Complained returns the event for the machine of the named group; false if the question carries no complaint about
// that group.
func (q *Question) Complained(group string) (Complained, bool) {
	return Complained{Node: q.Node, Boot: q.Boot, Complaint: q.Complaint}, q.Complaint.Group == group && group != ""
}

// maxComplaintSilence is the upper limit of Complaint.For.
const maxComplaintSilence = time.Hour

// check validates the fields of a Question, before encoding and after decoding.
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
	case c.For < 0 || c.For > maxComplaintSilence:
		return ErrFor
	}
	return nil
}

// appendQuestion encodes q, and appends it to dst. It needs no size check, because even with the longest names a
// Question fits into MaxDatagram.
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

// parseQuestion decodes the body of a Question: the bytes between the header and the authentication tag.
func parseQuestion(b []byte, flags byte) (Question, error) {
	if flags&flagQuestion == 0 {
		return Question{}, ErrKind
	}
	r := newReader(b)
	q := Question{Boot: r.Uint64(), Session: r.Uint64(), Nonce: r.nonce(), Node: r.name(), Target: r.name()}
	if flags&flagComplaint != 0 {
		c := Complaint{
			Seq:     r.Uint64(),
			For:     time.Duration(r.Uint32()) * time.Microsecond,
			Hearing: r.hearing(),
			Group:   r.name(),
		}
		q.Complaint = c
		err := c.check()
		r.Require(err == nil, err)
	}
	if err := r.end(q.check); err != nil {
		return Question{}, err
	}
	return q, nil
}

// tagLen is the length of the authentication tag in bytes: HMAC-SHA-256, truncated to 128 bits (RFC 2104, 5).
const tagLen = 16

// Seal encodes an advert, adds an authentication tag made with the key, and appends the result to dst. With an empty
// key it equals [AppendAdvert]. The tag covers the whole datagram, including the flags, so the datagram cannot be
// altered or stripped of its tag unnoticed.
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

// Open authenticates and decodes an advert, which may be the answer to a query. With keys, it accepts only adverts
// sealed with one of them; several keys allow rotation. Without keys, it accepts only unsealed adverts. It parses
// nothing but the four-byte header before it has verified the tag. Any error is one of this package's Err values.
func Open(b []byte, keys [][]byte) (Advert, error) {
	body, flags, err := unseal(b, keys)
	if err != nil {
		return Advert{}, err
	}
	return parseBody(body, flags)
}

// SealQuestion is like [Seal], but for a Question.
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

// openQuestion is like [Open], but for a Question.
func openQuestion(b []byte, keys [][]byte) (Question, error) {
	body, flags, err := unseal(b, keys)
	if err != nil {
		return Question{}, err
	}
	return parseQuestion(body, flags)
}

// IsQuestion reports whether a datagram is for [Sessions.OpenQuestion] instead of [Sessions.Open]. It does not authenticate
// the datagram.
func IsQuestion(b []byte) bool {
	flags, err := parseHead(b)
	return err == nil && flags&flagQuestion != 0
}

// BootOf returns the sender's boot ID from an advert, Question or hello, and 0 for any other datagram. It does not
// authenticate the datagram.
func BootOf(b []byte) uint64 {
	if _, err := parseHead(b); err != nil {
		return 0
	}
	r := newReader(b[headLen:])
	return r.Uint64()
}

// unseal verifies the authentication tag against keys, and returns the bytes between the header and the tag. Without
// keys, it accepts only unsealed datagrams.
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
	signed := b[:len(b)-tagLen]
	got := b[len(b)-tagLen:]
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
