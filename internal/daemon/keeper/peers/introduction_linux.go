package peers

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/sys/siteid"
)

// An introduction is the datagram in which one run of a keeper says to which site it belongs, and which addresses each of
// its elections is for.
//
//	magic "TS" · version 1 · 1 if it wants one in return · boot 8 · own address 16 · first VIP 16 · node (length 1, name)
//	number of VIPs 1 · [ hash of its group 4 · hash of the VIP 4 ] · site · tag 16
type introduction struct {
	ID
	asks      bool
	addr, vip netip.Addr
	vips      []groupVIP
	site      siteid.ID
}

// groupVIP is a VIP in its group. As hashes, the most VIPs that a file can have fit into one datagram.
type groupVIP struct{ group, vip uint32 }

const (
	introductionMagic = "TS\x01"
	introductionHead  = len(introductionMagic) + 1 + 8 + 16 + 16 + 1
	introductionTag   = 16
)

var errIntroduction = errors.New("malformed introduction")

func isIntroduction(b []byte) bool { return bytes.HasPrefix(b, []byte(introductionMagic)) }

func hashText(text string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(text))
	return h.Sum32()
}

func (in *introduction) seal(key []byte) []byte {
	b := append([]byte(introductionMagic), 0)
	if in.asks {
		b[len(b)-1] = 1
	}
	addr, vip := in.addr.As16(), in.vip.As16()
	b = slices.Concat(binary.BigEndian.AppendUint64(b, in.Boot), addr[:], vip[:])
	b = append(appendText(b, in.Node), byte(len(in.vips)))
	for _, v := range in.vips {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, v.group), v.vip)
	}
	b = in.site.Append(b)
	return append(b, introductionMAC(key, b)...)
}

// introductionMAC proves nothing without a key.
func introductionMAC(key, b []byte) []byte {
	m := hmac.New(sha256.New, key)
	m.Write(b)
	return m.Sum(nil)[:introductionTag]
}

func openIntroduction(b []byte, keys [][]byte) (*introduction, error) {
	if len(b) < introductionHead+introductionTag {
		return nil, errIntroduction
	}
	if len(keys) == 0 {
		keys = [][]byte{nil}
	}
	b, tag := b[:len(b)-introductionTag], b[len(b)-introductionTag:]
	if !slices.ContainsFunc(keys, func(key []byte) bool { return hmac.Equal(tag, introductionMAC(key, b)) }) {
		return nil, election.ErrTag
	}
	head, rest := b[len(introductionMagic):introductionHead], b[introductionHead:]
	in := &introduction{
		asks: head[0]&1 != 0, Boot: binary.BigEndian.Uint64(head[1:]),
		addr: netip.AddrFrom16([16]byte(head[9:])).Unmap(), vip: netip.AddrFrom16([16]byte(head[25:])).Unmap(),
	}
	name := int(head[len(head)-1])
	if name > election.MaxNameLen || len(rest) <= name || len(rest) <= name+8*int(rest[name]) {
		return nil, errIntroduction
	}
	vips := 8 * int(rest[name])
	in.Node, rest = string(rest[:name]), rest[name+1:]
	for v := range slices.Chunk(rest[:vips], 8) {
		in.vips = append(in.vips, groupVIP{binary.BigEndian.Uint32(v), binary.BigEndian.Uint32(v[4:])})
	}
	var err error
	if in.site, err = siteid.Parse(rest[vips:]); err != nil {
		return nil, errIntroduction
	}
	return in, nil
}

// Overlap says how a peer's VIPs in a group compare with this node's.
type Overlap uint8

// The overlaps.
const (
	SomeVIPs Overlap = iota // it has at least one of them, or has not said which it has
	NoVIPs                  // it has none of them, so its election is another one
	MoreVIPs                // it has all of them, and others
)

// overlap compares the sender's VIPs in a group with own.
func (in *introduction) overlap(group string, own []netip.Addr) Overlap {
	hash, theirs, shared := hashText(group), 0, 0
	for _, v := range in.vips {
		if v.group == hash {
			theirs++
		}
	}
	for _, vip := range own {
		if slices.Contains(in.vips, groupVIP{hash, hashText(vip.String())}) {
			shared++
		}
	}
	switch {
	case shared == 0:
		return NoVIPs
	case shared == len(own) && theirs > shared:
		return MoreVIPs
	}
	return SomeVIPs
}
