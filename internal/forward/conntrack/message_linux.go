package conntrack

import (
	"encoding/binary"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// The numbers of linux/netfilter/nfnetlink_conntrack.h, nf_conntrack_common.h and nf_conntrack_tcp.h; golang.org/x/sys
// lacks them.
const (
	msgNew    = unix.NFNL_SUBSYS_CTNETLINK << 8
	msgGet    = unix.NFNL_SUBSYS_CTNETLINK<<8 | 1
	msgDelete = unix.NFNL_SUBSYS_CTNETLINK<<8 | 2

	attrOriginal      = 1
	attrReply         = 2
	attrStatus        = 3
	attrProtoInfo     = 4
	attrSourceNAT     = 6
	attrTimeout       = 7
	attrOriginalCount = 9
	attrReplyCount    = 10
	attrDestNAT       = 13
	attrZone          = 18

	tupleIP, tupleProto, tupleZone              = 1, 2, 3
	ipv4Source, ipv4Dest, ipv6Source, ipv6Dest  = 1, 2, 3, 4
	protoNumber, protoSourcePort, protoDestPort = 1, 2, 3
	natIPv4, natPorts, natIPv6                  = 1, 3, 4 // the lowest address; without a highest, the only one
	natLowestPort, natHighestPort               = 1, 2
	infoTCP                                     = 1
	tcpState, tcpOriginalFlags, tcpReplyFlags   = 1, 4, 5
	tcpOriginalScale, tcpReplyScale             = 2, 3
	countBytes                                  = 2

	statusSeenReply = 1 << 1
	statusAssured   = 1 << 2
	statusConfirmed = 1 << 3
	statusDestNAT   = 1 << 5

	tcpScaled  = 0x01
	tcpSACK    = 0x02
	tcpLiberal = 0x08
	maxScale   = 14 // RFC 7323

	familyHeader = 4 // struct nfgenmsg, between a message's header and its attributes
)

func align(n int) int { return (n + 3) &^ 3 }

// nextMessage returns the first netlink message of a datagram, and what follows it. After a damaged one nothing follows.
func nextMessage(b []byte) (kind uint16, body, rest []byte) {
	if len(b) < unix.NLMSG_HDRLEN {
		return 0, nil, nil
	}
	n := int(binary.NativeEndian.Uint32(b))
	if n < unix.NLMSG_HDRLEN || n > len(b) {
		return 0, nil, nil
	}
	return binary.NativeEndian.Uint16(b[4:]), b[unix.NLMSG_HDRLEN:n], b[min(align(n), len(b)):]
}

// attributes holds the values of a list of attributes, by their type. One that is missing is nil.
type attributes [attrZone + 1][]byte

func (a *attributes) parse(b []byte) {
	clear(a[:])
	for len(b) >= unix.NLA_HDRLEN {
		n, kind := int(binary.NativeEndian.Uint16(b)), binary.NativeEndian.Uint16(b[2:])&^(unix.NLA_F_NESTED|unix.NLA_F_NET_BYTEORDER)
		if n < unix.NLA_HDRLEN || n > len(b) {
			return
		}
		if int(kind) < len(a) {
			a[kind] = b[unix.NLA_HDRLEN:n]
		}
		b = b[min(align(n), len(b)):]
	}
}

// number reads a big-endian number of any length.
func number(b []byte) (n uint64) {
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	return n
}

// parseEntry reads the body of a message. It is not ok for other protocols than TCP and UDP, and for other zones than the
// default one.
func parseEntry(body []byte) (e Entry, ok bool) {
	var top, inner attributes
	top.parse(body[min(familyHeader, len(body)):])
	var proto, replyProto uint64
	proto, e.Client, e.Service = parseTuple(top[attrOriginal])
	replyProto, e.Backend, e.Source = parseTuple(top[attrReply])
	if proto != unix.IPPROTO_TCP && proto != unix.IPPROTO_UDP || replyProto != proto || top[attrZone] != nil {
		return Entry{}, false
	}
	e.UDP, e.Assured = proto == unix.IPPROTO_UDP, number(top[attrStatus])&statusAssured != 0
	e.Timeout = time.Duration(uint32(number(top[attrTimeout]))) * time.Second
	inner.parse(top[attrProtoInfo])
	inner.parse(inner[infoTCP])
	e.State = State(number(inner[tcpState]))
	e.Liberal = (number(inner[tcpOriginalFlags])&number(inner[tcpReplyFlags]))>>8&tcpLiberal != 0 // flags 1, mask 1
	inner.parse(top[attrOriginalCount])
	e.ToBackend = number(inner[countBytes])
	inner.parse(top[attrReplyCount])
	e.ToClient = number(inner[countBytes])
	return e, true
}

// parseTuple returns the protocol 0 if the tuple is incomplete or has a zone.
func parseTuple(b []byte) (proto uint64, from, to netip.AddrPort) {
	var tuple, a attributes
	tuple.parse(b)
	a.parse(tuple[tupleIP])
	source, dest := a[ipv4Source], a[ipv4Dest]
	if source == nil {
		source, dest = a[ipv6Source], a[ipv6Dest]
	}
	fromAddr, fromOK := netip.AddrFromSlice(source)
	toAddr, toOK := netip.AddrFromSlice(dest)
	if !fromOK || !toOK || tuple[tupleZone] != nil {
		return 0, from, to
	}
	a.parse(tuple[tupleProto])
	from = netip.AddrPortFrom(fromAddr, uint16(number(a[protoSourcePort])))
	return number(a[protoNumber]), from, netip.AddrPortFrom(toAddr, uint16(number(a[protoDestPort])))
}

// request builds a message in a buffer that is used again.
type request struct{ b []byte }

// begin starts a message about entries of the family of addr, or of all families if addr is invalid.
func (r *request) begin(kind, flags uint16, addr netip.Addr) {
	family := byte(unix.AF_UNSPEC)
	if addr.Is4() {
		family = unix.AF_INET
	} else if addr.Is6() {
		family = unix.AF_INET6
	}
	r.b = append(r.b[:0], make([]byte, unix.NLMSG_HDRLEN)...)
	binary.NativeEndian.PutUint16(r.b[4:], kind)
	binary.NativeEndian.PutUint16(r.b[6:], unix.NLM_F_REQUEST|flags)
	r.b = append(r.b, family, unix.NFNETLINK_V0, 0, 0)
}

// finish returns the message.
func (r *request) finish() []byte {
	binary.NativeEndian.PutUint32(r.b, uint32(len(r.b)))
	return r.b
}

func (r *request) bytes(kind uint16, value ...byte) {
	n := unix.NLA_HDRLEN + len(value)
	r.b = binary.NativeEndian.AppendUint16(binary.NativeEndian.AppendUint16(r.b, uint16(n)), kind)
	r.b = append(append(r.b, value...), make([]byte, align(n)-n)...)
}

func (r *request) uint16(kind, n uint16) { r.bytes(kind, byte(n>>8), byte(n)) }

func (r *request) uint32(kind uint16, n uint32) {
	r.bytes(kind, byte(n>>24), byte(n>>16), byte(n>>8), byte(n))
}

func (r *request) addr(kind4, kind6 uint16, addr netip.Addr) {
	if b := addr.As16(); addr.Is4() {
		r.bytes(kind4, b[12:]...)
	} else {
		r.bytes(kind6, b[:]...)
	}
}

func (r *request) nested(kind uint16, fill func()) {
	start := len(r.b)
	r.bytes(kind | unix.NLA_F_NESTED)
	fill()
	binary.NativeEndian.PutUint16(r.b[start:], uint16(len(r.b)-start))
}

func (r *request) tuple(kind uint16, udp bool, from, to netip.AddrPort) {
	proto := byte(unix.IPPROTO_TCP)
	if udp {
		proto = unix.IPPROTO_UDP
	}
	r.nested(kind, func() {
		r.nested(tupleIP, func() {
			r.addr(ipv4Source, ipv6Source, from.Addr())
			r.addr(ipv4Dest, ipv6Dest, to.Addr())
		})
		r.nested(tupleProto, func() {
			r.bytes(protoNumber, proto)
			r.uint16(protoSourcePort, from.Port())
			r.uint16(protoDestPort, to.Port())
		})
	})
}

// translation leaves the kernel no choice of address or port.
func (r *request) translation(kind uint16, to netip.AddrPort) {
	r.nested(kind, func() {
		r.addr(natIPv4, natIPv6, to.Addr())
		r.nested(natPorts, func() {
			r.uint16(natLowestPort, to.Port())
			r.uint16(natHighestPort, to.Port())
		})
	})
}

// progress adds what changes during the life of an entry.
func (r *request) progress(e Entry) {
	status := uint32(statusConfirmed | statusSeenReply)
	if e.Assured {
		status |= statusAssured
	}
	r.uint32(attrStatus, status)
	r.uint32(attrTimeout, uint32(e.Timeout/time.Second))
	r.tcp(e)
}

// tcp adds the state, if there is one, and turns the check of windows off. The kernel still follows the windows, to know
// whether data is unacknowledged, and then forgets the entry within minutes. With the largest scale it does not lose track.
func (r *request) tcp(e Entry) {
	if e.UDP {
		return
	}
	const flags = tcpScaled | tcpSACK | tcpLiberal
	r.nested(attrProtoInfo, func() {
		r.nested(infoTCP, func() {
			if e.State != None {
				r.bytes(tcpState, byte(e.State))
			}
			r.bytes(tcpOriginalScale, maxScale)
			r.bytes(tcpReplyScale, maxScale)
			r.bytes(tcpOriginalFlags, flags, flags)
			r.bytes(tcpReplyFlags, flags, flags)
		})
	})
}
