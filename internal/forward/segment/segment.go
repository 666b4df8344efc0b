// Package segment builds and reads the bare packets that Tandem sends past the kernel's TCP and UDP: probes, and the ACKs
// that make clients reconnect. It is pure.
package segment

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/checksum"
)

// Flags of a TCP header.
const (
	SYN = 0x02
	RST = 0x04
	ACK = 0x10
)

// Lengths of headers without options, in bytes.
const (
	Header4   = 20
	Header6   = 40
	headerTCP = 20
	headerUDP = 8
)

const window = 512

// Parse reads the addresses and the flags of a TCP segment in an IP packet without extension headers.
func Parse(ip []byte) (from, to netip.AddrPort, flags byte, ok bool) {
	var addrs, tcp []byte
	switch {
	case len(ip) >= Header4 && ip[0]>>4 == 4 && ip[9] == protocolTCP:
		addrs, tcp = ip[12:Header4], ip[min(int(ip[0]&15)*4, len(ip)):]
	case len(ip) >= Header6 && ip[0]>>4 == 6 && ip[6] == protocolTCP:
		addrs, tcp = ip[8:Header6], ip[Header6:]
	}
	if len(tcp) < headerTCP {
		return from, to, 0, false
	}
	src, _ := netip.AddrFromSlice(addrs[:len(addrs)/2])
	dst, _ := netip.AddrFromSlice(addrs[len(addrs)/2:])
	return netip.AddrPortFrom(src, binary.BigEndian.Uint16(tcp)), netip.AddrPortFrom(dst, binary.BigEndian.Uint16(tcp[2:])), tcp[13], true
}

// Build returns a whole IP packet with a TCP segment without data.
func Build(from, to netip.AddrPort, flags byte, seq, ack uint32) []byte {
	const hopLimit = 64
	tcp := binary.BigEndian.AppendUint32(make([]byte, 4), seq)
	tcp = binary.BigEndian.AppendUint32(tcp, ack)
	tcp = append(tcp, headerTCP/4<<4, flags)
	tcp = binary.BigEndian.AppendUint16(tcp, window)
	return Wrap(from, to, hopLimit, append(tcp, 0, 0, 0, 0)) // checksum, urgent pointer
}

// Wrap writes the ports and the checksum into a TCP header, and returns the whole IP packet.
func Wrap(from, to netip.AddrPort, hopLimit byte, tcp []byte) []byte {
	binary.BigEndian.PutUint16(tcp[16:], address(from, to, protocolTCP, tcp))
	return ipPacket(from.Addr(), to.Addr(), protocolTCP, hopLimit, tcp)
}

// Datagram returns a whole IP packet with a UDP datagram. Its data has an even length below 200.
func Datagram(from, to netip.AddrPort, hopLimit byte, data []byte) []byte {
	udp := append(make([]byte, headerUDP), data...)
	binary.BigEndian.PutUint16(udp[4:], uint16(len(udp)))
	binary.BigEndian.PutUint16(udp[6:], cmp.Or(address(from, to, protocolUDP, udp), 0xffff)) // 0 would mean that there is none
	return ipPacket(from.Addr(), to.Addr(), protocolUDP, hopLimit, udp)
}

const protocolTCP, protocolUDP = 6, 17

// address writes the ports into a transport header, and returns the checksum.
func address(from, to netip.AddrPort, protocol byte, transport []byte) uint16 {
	binary.BigEndian.PutUint16(transport, from.Port())
	binary.BigEndian.PutUint16(transport[2:], to.Port())
	return checksum.Internet(from.Addr().AsSlice(), to.Addr().AsSlice(), []byte{0, protocol, 0, byte(len(transport))}, transport)
}

// ipPacket puts a header without options before a short payload (RFC 791, RFC 8200).
func ipPacket(from, to netip.Addr, protocol, hopLimit byte, payload []byte) []byte {
	src, dst, length := from.AsSlice(), to.AsSlice(), byte(len(payload))
	if len(src) == 16 {
		return slices.Concat([]byte{0x60, 0, 0, 0, 0, length, protocol, hopLimit}, src, dst, payload)
	}
	const dontFragment = 0x40
	ip := slices.Concat([]byte{0x45, 0, 0, Header4 + length, 0, 0, dontFragment, 0, hopLimit, protocol, 0, 0}, src, dst)
	binary.BigEndian.PutUint16(ip[10:], checksum.Internet(ip))
	return append(ip, payload...)
}
