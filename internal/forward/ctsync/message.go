package ctsync

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

// A message is: version 1 · kind 1 · number 8, and then
//
//	for an acknowledgement: flags 1 · entries 4 · the name of the active
//	otherwise, for each change: flags 1 · TCP state 1 · timeout 4 (seconds) · client, service, backend and source, each an
//	address of 4 or 16 bytes and a port 2
const (
	version     = 1
	headerBytes = 10
	maxChanges  = 128 // in one message, which then has 10 KB at most

	changeUDP     = 1 << 0
	changeIPv6    = 1 << 1
	changeAssured = 1 << 2
	changeGone    = 1 << 3

	ackWhole   = 1 << 0
	ackLoading = 1 << 1
	ackFailing = 1 << 2
)

type kind uint8

// The values go over the wire.
const (
	kindBeat    kind = iota + 1 // nothing has happened
	kindChanges                 // events of the active's kernel
	kindBegin                   // the whole table follows
	kindEntries                 // a part of it
	kindEnd                     // that was all
	kindHints                   // events of another node's kernel; without a number
	kindAck                     // its number is that of the last message received
)

var (
	errMalformed = errors.New("a peer's message about its connections cannot be read")
	errLater     = errors.New("a peer sends its connections in the format of a later version")
)

type message struct {
	kind    kind
	number  uint64
	changes []conntrack.Event
	ack     ack
}

// ack is what a follower says of itself.
type ack struct {
	to      string // the active
	whole   bool   // it has had the whole table, and every message since
	loading bool   // it is receiving the whole table
	failing bool   // its kernel has refused entries
	entries uint32
}

func bitIf(on bool, bit byte) byte {
	if on {
		return bit
	}
	return 0
}

func (m *message) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(append(b, version, byte(m.kind)), m.number)
	if a := m.ack; m.kind == kindAck {
		b = append(b, bitIf(a.whole, ackWhole)|bitIf(a.loading, ackLoading)|bitIf(a.failing, ackFailing))
		return append(binary.BigEndian.AppendUint32(b, a.entries), a.to...)
	}
	for _, c := range m.changes {
		ipv6 := c.Client.Addr().Is6()
		b = append(b, bitIf(c.UDP, changeUDP)|bitIf(ipv6, changeIPv6)|bitIf(c.Assured, changeAssured)|bitIf(c.Gone, changeGone), byte(c.State))
		b = binary.BigEndian.AppendUint32(b, uint32(c.Timeout/time.Second))
		for _, at := range [...]netip.AddrPort{c.Client, c.Service, c.Backend, c.Source} {
			addr := at.Addr().As16()
			b = binary.BigEndian.AppendUint16(append(b, addr[len(addr)-addrBytes(ipv6):]...), at.Port())
		}
	}
	return b
}

func addrBytes(ipv6 bool) int {
	if ipv6 {
		return 16
	}
	return 4
}

// parse reads a message into m, and uses the memory of its changes again.
func (m *message) parse(b []byte) error {
	switch {
	case len(b) > 0 && b[0] > version:
		return errLater
	case len(b) < headerBytes || b[0] != version || kind(b[1]) < kindBeat || kind(b[1]) > kindAck:
		return errMalformed
	}
	*m = message{kind: kind(b[1]), number: binary.BigEndian.Uint64(b[2:]), changes: m.changes[:0]}
	if b = b[headerBytes:]; m.kind == kindAck {
		if len(b) < 5 || b[0]&^(ackWhole|ackLoading|ackFailing) != 0 {
			return errMalformed
		}
		m.ack = ack{string(b[5:]), b[0]&ackWhole != 0, b[0]&ackLoading != 0, b[0]&ackFailing != 0, binary.BigEndian.Uint32(b[1:])}
		return nil
	}
	for len(b) > 0 {
		flags, n := b[0], addrBytes(b[0]&changeIPv6 != 0)
		if len(b) < 6+4*(n+2) || flags&^(changeUDP|changeIPv6|changeAssured|changeGone) != 0 || len(m.changes) == maxChanges {
			return errMalformed
		}
		var c conntrack.Event
		c.UDP, c.Assured, c.Gone = flags&changeUDP != 0, flags&changeAssured != 0, flags&changeGone != 0
		c.State, c.Timeout = conntrack.State(b[1]), time.Duration(binary.BigEndian.Uint32(b[2:]))*time.Second
		if c.State > conntrack.Close || c.UDP && c.State != conntrack.None {
			return errMalformed
		}
		b = b[6:]
		for _, at := range [...]*netip.AddrPort{&c.Client, &c.Service, &c.Backend, &c.Source} {
			addr, _ := netip.AddrFromSlice(b[:n])
			*at, b = netip.AddrPortFrom(addr, binary.BigEndian.Uint16(b[n:])), b[n+2:]
		}
		m.changes = append(m.changes, c)
	}
	return nil
}
