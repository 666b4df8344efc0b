package bgp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// Kinds of message (RFC 4271, 4.1).
const (
	kindOpen         = 1
	kindUpdate       = 2
	kindNotification = 3
	kindKeepalive    = 4
)

// Sizes of a message.
const (
	headerSize = 19
	maxMessage = 4096
)

// transAS stands for an AS number that does not fit in two bytes (RFC 6793).
const transAS = 23456

// gracefulShutdown is the community of RFC 8326.
const gracefulShutdown = 0xFFFF0000

// message puts the header in front of a body.
func message(kind byte, body []byte) []byte {
	b := make([]byte, headerSize, headerSize+len(body))
	for i := range 16 {
		b[i] = 0xFF
	}
	binary.BigEndian.PutUint16(b[16:], uint16(headerSize+len(body)))
	b[18] = kind
	return append(b, body...)
}

// readMessage reads one message.
func readMessage(r io.Reader) (kind byte, body []byte, err error) {
	var head [headerSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	size := int(binary.BigEndian.Uint16(head[16:]))
	if size < headerSize || size > maxMessage {
		return 0, nil, fmt.Errorf("it does not speak BGP: a message claims to have %d bytes", size)
	}
	body = make([]byte, size-headerSize)
	_, err = io.ReadFull(r, body)
	return head[18], body, err
}

// open is the first message of both sides.
type open struct {
	as         uint32
	hold       uint16 // seconds
	id         uint32
	fourByte   bool // it understands AS numbers of four bytes
	ipv4, ipv6 bool // the unicast routes that it accepts; encode always offers both
}

func (o open) encode() []byte {
	capabilities := []byte{
		1, 4, 0, 1, 0, 1, // IPv4 unicast (RFC 4760)
		1, 4, 0, 2, 0, 1, // IPv6 unicast
		65, 4, // AS numbers of four bytes (RFC 6793)
	}
	capabilities = binary.BigEndian.AppendUint32(capabilities, o.as)
	short := uint16(transAS)
	if o.as <= 0xFFFF {
		short = uint16(o.as)
	}
	b := []byte{4}
	b = binary.BigEndian.AppendUint16(b, short)
	b = binary.BigEndian.AppendUint16(b, o.hold)
	b = binary.BigEndian.AppendUint32(b, o.id)
	b = append(b, byte(len(capabilities)+2), 2, byte(len(capabilities)))
	return message(kindOpen, append(b, capabilities...))
}

var errOpen = errors.New("its OPEN message is malformed")

func parseOpen(b []byte) (open, error) {
	if len(b) < 10 || b[0] != 4 || int(b[9]) != len(b)-10 {
		return open{}, errOpen
	}
	o := open{as: uint32(binary.BigEndian.Uint16(b[1:])), hold: binary.BigEndian.Uint16(b[3:]), id: binary.BigEndian.Uint32(b[5:])}
	multiprotocol := false
	for rest := b[10:]; len(rest) > 0; {
		kind, value, after, ok := cut(rest)
		if !ok {
			return open{}, errOpen
		}
		for rest = after; kind == 2 && len(value) > 0; {
			var (
				code byte
				v    []byte
			)
			if code, v, value, ok = cut(value); !ok {
				return open{}, errOpen
			}
			if code == 65 && len(v) == 4 {
				o.as, o.fourByte = binary.BigEndian.Uint32(v), true
			}
			if code == 1 && len(v) == 4 { // address family, a reserved byte, and 1 for unicast
				multiprotocol = true
				o.ipv4 = o.ipv4 || binary.BigEndian.Uint16(v) == 1 && v[3] == 1
				o.ipv6 = o.ipv6 || binary.BigEndian.Uint16(v) == 2 && v[3] == 1
			}
		}
	}
	o.ipv4 = o.ipv4 || !multiprotocol // RFC 4760, section 8
	return o, nil
}

// cut splits off the first element of b, which begins with one byte for its kind and one for its length.
func cut(b []byte) (kind byte, value, rest []byte, ok bool) {
	if len(b) < 2 || int(b[1]) > len(b)-2 {
		return 0, nil, nil, false
	}
	return b[0], b[2 : 2+int(b[1])], b[2+int(b[1]):], true
}

// path holds what the routes of one session have in common.
type path struct {
	next     netip.Addr // this balancer's address in the VIP's family
	as       uint32
	internal bool // the neighbour is in the same AS
	fourByte bool
}

// announce encodes the update that announces r.
func (p path) announce(r ipc.Route) []byte {
	attribute := func(b []byte, flags, kind byte, value ...byte) []byte {
		return append(append(b, flags, kind, byte(len(value))), value...)
	}
	number := func(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }
	sequence := []byte{}
	if !p.internal {
		sequence = append([]byte{2, 1}, number(p.as)...)
		if !p.fourByte {
			sequence = binary.BigEndian.AppendUint16([]byte{2, 1}, uint16(p.as))
		}
	}
	newest := uint32(min(r.Epoch, 0xFFFFFFFE)) + 1 // routers prefer the highest; 0 is for a balancer that leaves
	if r.Leave {
		newest = 0
	}
	attributes := attribute(nil, 0x40, 1, 0) // ORIGIN: IGP
	attributes = attribute(attributes, 0x40, 2, sequence...)
	if r.VIP.Is4() {
		attributes = attribute(attributes, 0x40, 3, p.next.AsSlice()...)
	}
	if p.internal {
		attributes = attribute(attributes, 0x40, 5, number(newest)...) // LOCAL_PREF
	} else {
		attributes = attribute(attributes, 0x80, 4, number(^newest)...) // MED: routers prefer the lowest
	}
	if r.Leave {
		attributes = attribute(attributes, 0xC0, 8, number(gracefulShutdown)...)
	}
	if r.VIP.Is4() {
		return update(nil, attributes, prefix(r.VIP))
	}
	reach := append([]byte{0, 2, 1, 16}, p.next.AsSlice()...)
	return update(nil, attribute(attributes, 0x80, 14, append(append(reach, 0), prefix(r.VIP)...)...), nil)
}

// withdraw encodes the update that withdraws the route of a VIP.
func withdraw(vip netip.Addr) []byte {
	if vip.Is4() {
		return update(prefix(vip), nil, nil)
	}
	gone := append([]byte{0, 2, 1}, prefix(vip)...)
	return update(nil, append([]byte{0x80, 15, byte(len(gone))}, gone...), nil)
}

func prefix(a netip.Addr) []byte { return append([]byte{byte(a.BitLen())}, a.AsSlice()...) }

func update(withdrawn, attributes, prefixes []byte) []byte {
	b := binary.BigEndian.AppendUint16(nil, uint16(len(withdrawn)))
	b = append(b, withdrawn...)
	b = binary.BigEndian.AppendUint16(b, uint16(len(attributes)))
	return message(kindUpdate, append(append(b, attributes...), prefixes...))
}

// notification says why a side ends a session.
type notification struct{ code, subcode byte }

// Reasons that this side gives or explains.
var (
	badPeerAS        = notification{2, 2}
	holdTimerExpired = notification{4, 0}
	shutdown         = notification{6, 2}
	rejected         = notification{6, 5}
)

func (n notification) encode() []byte { return message(kindNotification, []byte{n.code, n.subcode}) }

// explainNotification explains a neighbour's notification to the administrator.
func explainNotification(b []byte, own uint32) error {
	if len(b) < 2 {
		return errors.New("it ended the session without a reason")
	}
	switch n := (notification{b[0], b[1]}); {
	case n == badPeerAS:
		return fmt.Errorf("it does not expect AS %d here: [bgp] as, or the AS that the router has for this balancer, is wrong", own)
	case n == holdTimerExpired:
		return errors.New("its hold timer expired")
	case n.code == 6:
		why := map[byte]string{
			1: "too many routes", 2: "it was shut down", 3: "it does not have this balancer as a neighbour any more", 4: "it was reset",
			5: "it has no neighbour of this address", 6: "its configuration has changed", 7: "there are two connections",
		}[n.subcode]
		if why == "" {
			why = fmt.Sprintf("reason %d", n.subcode)
		}
		if len(b) > 3 && int(b[2]) <= len(b)-3 { // RFC 9003
			if text := strings.ToValidUTF8(string(b[3:3+int(b[2])]), "?"); text != "" {
				why += fmt.Sprintf(": %q", text)
			}
		}
		return errors.New("it ended the session: " + why)
	default:
		return fmt.Errorf("it ended the session with the error %d/%d of RFC 4271", n.code, n.subcode)
	}
}
