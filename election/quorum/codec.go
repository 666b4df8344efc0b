package quorum

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/cursor"
)

// A datagram, with numbers in network byte order, times in nanoseconds, and a length byte before each name:
//
//	request   "TQ" 1 'r'  voter group node  boot(8) sent(8)  ticket(8) wish(1)   lease(8) list(8)  tag(16)
//	vote      "TQ" 1 'v'  voter group node  boot(8) sent(8)  ticket(8) answer(1) holder            tag(16)
//
// The tag is the first half of the HMAC-SHA256 of all that precedes it, under the voter's key.
const (
	requestMagic = "TQ\x01r"
	voteMagic    = "TQ\x01v"
	tagLen       = 16

	// MaxDatagram bounds a sealed request or vote, in bytes.
	MaxDatagram = len(voteMagic) + 4*(1+maxNameLen) + 3*8 + 1 + tagLen
)

// Errors with which OpenRequest and OpenVote reject a datagram.
var (
	ErrFormat = errors.New("not a well-formed request or vote")
	ErrTag    = errors.New("request or vote sealed with another key, or altered")
)

// Key derives a voter's 32-byte key from the balancers' shared key. The result reveals neither the shared key nor the
// key of another voter.
func Key(balancerKey []byte, voter string) []byte {
	return sum(balancerKey, []byte("tandem voter key\x00"+voter))
}

// Digest returns a hash of a list of voters that does not depend on their order.
func Digest(voters []string) uint64 {
	var b []byte
	for _, name := range slices.Sorted(slices.Values(voters)) {
		b = appendName(b, name)
	}
	digest := sha256.Sum256(b)
	return binary.BigEndian.Uint64(digest[:])
}

// IsRequest reports whether b starts like a request, without authenticating it. It is false for all datagrams of
// package election.
func IsRequest(b []byte) bool { return bytes.HasPrefix(b, []byte(requestMagic)) }

// IsVote reports whether b starts like a vote, without authenticating it.
func IsVote(b []byte) bool { return bytes.HasPrefix(b, []byte(voteMagic)) }

// Seal encodes the request, and authenticates it with key, which must be the key of r.Voter.
func (r Request) Seal(key []byte) []byte {
	b := append(r.begin(requestMagic, r.Ticket), byte(r.Wish))
	b = binary.BigEndian.AppendUint64(b, uint64(r.Lease))
	return seal(binary.BigEndian.AppendUint64(b, r.List), key)
}

// Seal encodes the vote, and authenticates it with key, which must be the key that OpenRequest has returned.
func (v Vote) Seal(key []byte) []byte {
	b := append(v.begin(voteMagic, v.Ticket), byte(v.Answer))
	return seal(appendName(b, v.Holder), key)
}

// OpenRequest authenticates and decodes a request. It also returns which of this voter's keys matched, for sealing the
// vote.
func OpenRequest(b []byte, keys [][]byte) (Request, []byte, error) {
	d := newDecoder(b, requestMagic)
	r := Request{
		Round:  d.round(),
		Ticket: d.Uint64(),
		Wish:   Wish(d.Byte()),
		Lease:  time.Duration(d.Uint64()),
		List:   d.Uint64(),
	}
	badLease := r.Lease < MinLease || r.Lease > MaxLease
	if !d.atTag() || r.Wish >= numWishes || badLease {
		return Request{}, nil, ErrFormat
	}
	key := sealedWith(b, keys)
	if key == nil {
		return Request{}, nil, ErrTag
	}
	return r, key, nil
}

// OpenVote authenticates and decodes a vote. keys maps each voter's name to its keys. Only the keys of the voter named
// in the vote are tried.
func OpenVote(b []byte, keys map[string][][]byte) (Vote, error) {
	d := newDecoder(b, voteMagic)
	v := Vote{Round: d.round(), Ticket: d.Uint64(), Answer: Answer(d.Byte()), Holder: d.name()}
	if !d.atTag() || v.Answer >= numAnswers || len(v.Holder) > maxNameLen {
		return Vote{}, ErrFormat
	}
	if sealedWith(b, keys[v.Voter]) == nil {
		return Vote{}, ErrTag
	}
	return v, nil
}

// begin encodes the leading fields, which requests and votes have in common.
func (r Round) begin(magic string, ticket uint64) []byte {
	b := append(make([]byte, 0, MaxDatagram), magic...)
	for _, name := range []string{r.Voter, r.Group, r.Node} {
		b = appendName(b, name)
	}
	for _, n := range []uint64{r.Boot, uint64(r.Sent), ticket} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

func appendName(b []byte, name string) []byte { return append(append(b, byte(len(name))), name...) }

func isName(s string) bool { return s != "" && len(s) <= maxNameLen }

func sum(key, b []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(b)
	return mac.Sum(nil)
}

func seal(b, key []byte) []byte { return append(b, sum(key, b)[:tagLen]...) }

// sealedWith returns the key that made the authentication tag at the end of b, or nil. An empty key never matches.
func sealedWith(b []byte, keys [][]byte) []byte {
	body := b[:len(b)-tagLen]
	tag := b[len(b)-tagLen:]
	for _, key := range keys {
		if len(key) > 0 && hmac.Equal(sum(key, body)[:tagLen], tag) {
			return key
		}
	}
	return nil
}

// decoder reads the fields of requests and votes.
type decoder struct{ cursor.Cursor }

func newDecoder(b []byte, magic string) *decoder {
	d := &decoder{cursor.New(b, ErrFormat)}
	d.Require(string(d.Bytes(len(magic))) == magic, ErrFormat)
	return d
}

func (d *decoder) name() string { return string(d.Bytes8()) }

func (d *decoder) round() Round {
	r := Round{Voter: d.name(), Group: d.name(), Node: d.name(), Boot: d.Uint64(), Sent: time.Duration(d.Uint64())}
	named := isName(r.Voter) && isName(r.Group) && isName(r.Node)
	d.Require(named && r.Boot != 0 && r.Sent > 0, ErrFormat)
	return r
}

// atTag reports whether all fields were decoded without error, and only the authentication tag is left.
func (d *decoder) atTag() bool { return d.Err() == nil && d.Len() == tagLen }
