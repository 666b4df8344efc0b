// Package segment builds and reads the bare TCP segments that Tandem sends past the kernel's TCP: probes, and the ACKs
// that make clients reconnect. It is pure.
package segment

import (
	"encoding/binary"
	"net/netip"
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
	tcp := binary.BigEndian.AppendUint16(nil, from.Port())
	tcp = binary.BigEndian.AppendUint16(tcp, to.Port())
	tcp = binary.BigEndian.AppendUint32(tcp, seq)
	tcp = binary.BigEndian.AppendUint32(tcp, ack)
	tcp = append(tcp, headerTCP/4<<4, flags)
	tcp = binary.BigEndian.AppendUint16(tcp, window)
	tcp = append(tcp, 0, 0, 0, 0) // checksum, urgent pointer
	src, dst := from.Addr().AsSlice(), to.Addr().AsSlice()
	pseudo := append(append([]byte(nil), src...), dst...)
	pseudo = append(pseudo, 0, protocolTCP, 0, headerTCP)
	binary.BigEndian.PutUint16(tcp[16:], Checksum(append(pseudo, tcp...)))
	return append(ipHeader(src, dst), tcp...)
}

const (
	protocolTCP = 6
	hopLimit    = 64
)

// ipHeader is the header of a packet with one TCP header in it (RFC 791, RFC 8200).
func ipHeader(src, dst []byte) []byte {
	if len(src) == 16 {
		ip := []byte{0x60, 0, 0, 0, 0, headerTCP, protocolTCP, hopLimit}
		return append(append(ip, src...), dst...)
	}
	const dontFragment = 0x40
	ip := []byte{0x45, 0, 0, Header4 + headerTCP, 0, 0, dontFragment, 0, hopLimit, protocolTCP, 0, 0}
	ip = append(append(ip, src...), dst...)
	binary.BigEndian.PutUint16(ip[10:], Checksum(ip))
	return ip
}

// Checksum is the Internet checksum (RFC 1071) of an even number of bytes.
func Checksum(data []byte) uint16 {
	sum := uint32(0)
	for i := 0; i+1 < len(data); i += 2 {
		sum += uint32(data[i])<<8 | uint32(data[i+1])
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
