package doctor

import (
	"encoding/binary"
	"net"
	"net/netip"
)

const arpLen = 28 // of a packet for Ethernet and IPv4 (RFC 826)

// arpProbe returns a packet that asks which host has addr, and claims nothing: its sender address is 0.0.0.0 (RFC 5227,
// 1.1).
func arpProbe(mac net.HardwareAddr, addr netip.Addr) []byte {
	b := []byte{0, 1, 8, 0, 6, 4, 0, 1}
	b = append(append(b, mac[:6]...), 0, 0, 0, 0)
	b = append(b, 0, 0, 0, 0, 0, 0)
	return append(b, addr.AsSlice()...)
}

// parseARP returns the MAC and the address that a packet announces; ok is false if it announces none.
func parseARP(b []byte) (mac net.HardwareAddr, addr netip.Addr, ok bool) {
	if len(b) < arpLen || binary.BigEndian.Uint64(b)>>16 != 0x0001_0800_0604 {
		return nil, addr, false
	}
	addr = netip.AddrFrom4([4]byte(b[14:18]))
	return net.HardwareAddr(b[8:14]), addr, !addr.IsUnspecified()
}

// protoVRRP is the IP protocol number of VRRP (RFC 9568, 5.1.1.4).
const protoVRRP = 112

// parseVRRP parses an IPv4 packet. ok is false if it is not a VRRP advert of version 2 or 3 (RFC 3768, 5; RFC 9568,
// 5.2).
func parseVRRP(b []byte) (v VRRP, ok bool) {
	if len(b) < 20 || b[0]>>4 != 4 || b[9] != protoVRRP {
		return v, false
	}
	head := int(b[0]&15) * 4
	if head < 20 || len(b) < head+8 {
		return v, false
	}
	v.From = netip.AddrFrom4([4]byte(b[12:16]))
	p := b[head:]
	v.Version = int(p[0] >> 4)
	if v.Version != 2 && v.Version != 3 || p[0]&15 != 1 {
		return v, false
	}
	v.VRID, v.Priority = int(p[1]), int(p[2])
	n := int(p[3])
	if p = p[8:]; len(p) < 4*n {
		return v, false
	}
	for i := range n {
		v.Addrs = append(v.Addrs, netip.AddrFrom4([4]byte(p[4*i:4*i+4])))
	}
	return v, true
}
