package nft

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// This file has what rules need for connection tracking and address translation.

// original is the base of a Load from the tracked connection, as its first packet had it. The offset is the key of
// nft's ct expression.
const original expr.PayloadBase = 0xfe

// Of linux/netfilter/nf_tables.h, nf_conntrack_common.h and nfnetlink_cttimeout.h; golang.org/x/sys lacks them.
const (
	ctDestIP4, ctDestIP6 = 20, 22 // NFT_CT_DST_IP, NFT_CT_DST_IP6

	statusDNAT                     = 1 << 5 // IPS_DST_NAT
	statusDying                    = 1 << 9 // IPS_DYING
	allEvents                      = 1<<12 - 1
	stateEstablished, stateRelated = 1 << 1, 1 << 2
	stateNew                       = 1 << 3

	timeoutObject                            = 7 // NFT_OBJECT_CT_TIMEOUT
	timeoutProtocol, timeoutData             = 2, 3
	timeoutEstablished, timeoutTimeWait      = 3, 7
	timeoutUDPUnreplied, timeoutUDPWithReply = 1, 2
)

// Original returns the destination's address and port of the packet's connection, before any translation.
func (ip *IP) Original() (addr, port Load) {
	addr = Load{original, ctDestIP4, 4}
	if ip == IP6 {
		addr = Load{original, ctDestIP6, 16}
	}
	return addr, Load{original, unix.NFT_CT_PROTO_DST, 2}
}

// tracked loads a field of the original direction. google/nftables lacks the keys for addresses of one family.
type tracked struct{ key, register uint32 }

func (t tracked) encode(Family) ([]byte, error) {
	ae := netlink.NewAttributeEncoder()
	ae.String(unix.NFTA_EXPR_NAME, "ct")
	ae.Nested(unix.NFTA_EXPR_DATA, func(ae *netlink.AttributeEncoder) error {
		ae.ByteOrder = binary.BigEndian
		ae.Uint32(unix.NFTA_CT_DREG, t.register)
		ae.Uint32(unix.NFTA_CT_KEY, t.key)
		ae.Uint8(unix.NFTA_CT_DIRECTION, 0)
		return nil
	})
	return ae.Encode()
}

// Packets matches the packets of this version in a table of the inet family.
func (ip *IP) Packets() Part {
	return Known(&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: reg}, &expr.Cmp{Op: expr.CmpOpEq, Register: reg, Data: []byte{byte(ip.Family)}})
}

// Is matches if the field has this value.
func (l Load) Is(value []byte) Part {
	return append(l.into(reg), Known(&expr.Cmp{Op: expr.CmpOpEq, Register: reg, Data: value})...)
}

// Within matches if the field is an address of the network.
func (l Load) Within(network netip.Prefix) Part { return l.inNetwork(expr.CmpOpEq, network) }

// Outside matches if it is not.
func (l Load) Outside(network netip.Prefix) Part { return l.inNetwork(expr.CmpOpNeq, network) }

// PrefixIn matches if a set has the network with this prefix length in which the address lies.
func (l Load) PrefixIn(set string, bits int) Part {
	mask := net.CIDRMask(bits, 8*int(l.Len))
	return append(l.into(reg), Known(
		&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: l.Len, Mask: mask, Xor: make([]byte, l.Len)},
		&expr.Lookup{SourceRegister: reg, SetName: set})...)
}

func (l Load) inNetwork(op expr.CmpOp, p netip.Prefix) Part {
	return masked(op, l.Base, l.Offset, net.CIDRMask(p.Bits(), p.Addr().BitLen()), p.Masked().Addr().AsSlice())
}

// anyBit matches if the number that load puts into the register has one of these bits.
func anyBit(load expr.Any, bits uint32) Part {
	return Known(load,
		&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: 4, Mask: NumberKey(bits), Xor: NumberKey(0)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: reg, Data: NumberKey(0)})
}

var (
	// Translated matches the packets, both ways, of a connection whose destination is translated.
	Translated = anyBit(&expr.Ct{Key: expr.CtKeySTATUS, Register: reg}, statusDNAT)
	// Established matches the packets of a connection that has had an answer, and ICMP errors about a connection.
	Established = anyBit(&expr.Ct{Key: expr.CtKeySTATE, Register: reg}, stateEstablished|stateRelated)
	// New matches the packets of a connection that has had no answer yet.
	New = anyBit(&expr.Ct{Key: expr.CtKeySTATE, Register: reg}, stateNew)
	// Reply matches the packets that go to the side which has opened the connection.
	Reply = Known(&expr.Ct{Key: expr.CtKeyDIRECTION, Register: reg}, &expr.Cmp{Op: expr.CmpOpEq, Register: reg, Data: []byte{1}})
	// Dying matches a packet for which the kernel has removed the connection, as when a reset is its first answer.
	Dying = anyBit(&expr.Ct{Key: expr.CtKeySTATUS, Register: reg}, statusDying)
	// ReportEvents makes the kernel report the changes of a new connection, whatever nf_conntrack_events says.
	ReportEvents = Known(&expr.Immediate{Register: reg, Data: NumberKey(allEvents)}, &expr.Ct{Key: expr.CtKeyEVENTMASK, Register: reg, SourceRegister: true})
	// BareReset matches a reset without an acknowledgement: the answer to a segment of a connection that a host does not have.
	BareReset = Masked(TransportHeader, 13, []byte{0x14}, []byte{0x04})
	// FromProgram matches what a program of this host sends by a socket that it still has open.
	FromProgram = Known(&expr.Meta{Key: expr.MetaKeySKUID, Register: reg})
	// Reset answers a TCP segment with a reset, and drops it.
	Reset = Known(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
)

// stay is a bit of the packet's mark. With it, one table at an ingress hook tells another one not to forward the packet.
const stay = 1 << 27

// MarkToStay sets that bit, MarkedToStay matches it, and UnmarkToStay clears it.
var (
	MarkToStay   = changeMark(stay)
	MarkedToStay = anyBit(&expr.Meta{Key: expr.MetaKeyMARK, Register: reg}, stay)
	UnmarkToStay = changeMark(0)
)

func changeMark(bit uint32) Part {
	return slices.Concat(Known(
		&expr.Meta{Key: expr.MetaKeyMARK, Register: reg},
		&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: 4, Mask: NumberKey(^uint32(stay)), Xor: NumberKey(bit)},
	), toMark)
}

// InterfaceIndex is an interface in a set's key. [NumberKey] encodes it.
var InterfaceIndex = Field{kind: 20, size: 4}

// FromInterfaceIn matches if a set has the interface by which the packet came in.
func FromInterfaceIn(set string) Part {
	return Known(&expr.Meta{Key: expr.MetaKeyIIF, Register: reg}, &expr.Lookup{SourceRegister: reg, SetName: set})
}

// AddrPort is an address and a port as the value of a map. [Key] encodes it.
func (ip *IP) AddrPort() *Field {
	return &Field{kind: ip.Addr.kind<<fieldBits | Service.kind, size: ip.Addr.size + padded(Service.size)}
}

// DNATBySlot translates the connection's destination to the address and port that a map has for the packet's slot (see
// [BySlot]). The rule ends if the map lacks the slot.
func (ip *IP) DNATBySlot(set string, slots, seed uint32, key ...Load) Part {
	length := uint32(0)
	for _, l := range key {
		length += uint32(padded(int(l.Len)))
	}
	return append(loadKey(key), Known(
		&expr.Hash{SourceRegister: keyReg, DestRegister: reg, Length: length, Modulus: slots, Seed: seed, Type: expr.HashTypeJenkins},
		&expr.Lookup{SourceRegister: reg, DestRegister: reg, IsDestRegSet: true, SetName: set},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(ip.Family), RegAddrMin: reg, RegProtoMin: keyReg + ip.Dest.Len/4},
	)...)
}

// SNAT translates the connection's source to an address. The port stays unless another connection has it.
func (ip *IP) SNAT(to netip.Addr) Part {
	return Known(&expr.Immediate{Register: reg, Data: to.AsSlice()}, ip.snat())
}

// SNATToOriginal is SNAT to the address that the connection was opened to.
func (ip *IP) SNATToOriginal() Part {
	addr, _ := ip.Original()
	return append(addr.into(reg), Known(ip.snat())...)
}

func (ip *IP) snat() expr.Any {
	return &expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(ip.Family), RegAddrMin: reg}
}

// Timeouts say how long the kernel tracks a connection of one protocol.
type Timeouts struct {
	Name     string
	Protocol byte          // TCP or UDP
	Idle     time.Duration // while it is silent
	TimeWait time.Duration // TCP: after it was closed
}

// Timeouts adds them to a table, for [UseTimeouts]. They are rounded up to seconds.
func (b *Batch) Timeouts(f Family, table string, t Timeouts) {
	states := map[uint16]time.Duration{timeoutUDPUnreplied: t.Idle, timeoutUDPWithReply: t.Idle}
	if t.Protocol == unix.IPPROTO_TCP {
		states = map[uint16]time.Duration{timeoutEstablished: t.Idle, timeoutTimeWait: t.TimeWait}
	}
	b.add(f, table, unix.NFT_MSG_NEWOBJ, netlink.Create, func(ae *netlink.AttributeEncoder) {
		ae.String(unix.NFTA_OBJ_NAME, t.Name)
		ae.Uint32(unix.NFTA_OBJ_TYPE, timeoutObject)
		ae.Nested(unix.NFTA_OBJ_DATA, func(ae *netlink.AttributeEncoder) error {
			ae.Uint8(timeoutProtocol, t.Protocol)
			ae.Nested(timeoutData, func(ae *netlink.AttributeEncoder) error {
				ae.ByteOrder = binary.BigEndian
				for state, d := range states {
					ae.Uint32(state, uint32((d+time.Second-1)/time.Second))
				}
				return nil
			})
			return nil
		})
	})
}

// UseTimeouts gives a new connection these timeouts, if it is of their protocol.
func UseTimeouts(name string) Part { return Known(&expr.Objref{Type: timeoutObject, Name: name}) }

// CountIn counts the packet in a set, under the key that it has at these places. [Conn.KeyCounts] returns the counts.
func CountIn(set string, key ...Load) Part {
	return append(loadKey(key), Known(&expr.Dynset{SrcRegKey: keyReg, SetName: set, Operation: unix.NFT_DYNSET_OP_ADD, Exprs: []expr.Any{&expr.Counter{}}})...)
}

// KeyCounts returns all keys of a set, with what CountIn has counted for each.
func (c *Conn) KeyCounts(f Family, table, set string) (map[string]Counter, error) {
	counts := make(map[string]Counter)
	return counts, c.eachElement(f, table, set, func(key, element []byte) {
		var n Counter
		exprs, _ := attributes(element, unix.NFTA_SET_ELEM_EXPR)
		for _, e := range exprs {
			if ad, err := netlink.NewAttributeDecoder(e); err == nil {
				decodeExpression(ad, &n)
			}
		}
		counts[string(key)] = n
	})
}

// SetZone makes the kernel track the packet in a zone. It belongs in a chain before connection tracking.
func SetZone(zone uint16) Part {
	return Known(&expr.Immediate{Register: reg, Data: binary.NativeEndian.AppendUint16(nil, zone)}, &expr.Ct{Key: expr.CtKeyZONE, Register: reg, SourceRegister: true})
}

var (
	// FromLocal and NotFromLocal ask whether the packet's source is an address of this host. ToLocal and NotToLocal ask about its destination.
	FromLocal    = local(true, expr.CmpOpEq)
	NotFromLocal = local(true, expr.CmpOpNeq)
	ToLocal      = local(false, expr.CmpOpEq)
	NotToLocal   = local(false, expr.CmpOpNeq)
	// FromLoopback matches a packet that this host has sent to itself.
	FromLoopback = Known(&expr.Meta{Key: expr.MetaKeyIIF, Register: reg}, &expr.Cmp{Op: expr.CmpOpEq, Register: reg, Data: NumberKey(1)})
)

func local(source bool, op expr.CmpOp) Part {
	return Known(
		&expr.Fib{Register: reg, ResultADDRTYPE: true, FlagSADDR: source, FlagDADDR: !source},
		&expr.Cmp{Op: op, Register: reg, Data: NumberKey(unix.RTN_LOCAL)},
	)
}

// OutsideZone matches a packet that is tracked in another zone.
func OutsideZone(zone uint16) Part {
	return Known(&expr.Ct{Key: expr.CtKeyZONE, Register: reg}, &expr.Cmp{Op: expr.CmpOpNeq, Register: reg, Data: binary.NativeEndian.AppendUint16(nil, zone)})
}
