// Package checksum computes the checksum of IP, ICMP, TCP and VRRP.
package checksum

import "encoding/binary"

// Internet returns the checksum of RFC 1071 over all parts. Only the last part may have an odd length. The result is zero
// for a packet that contains its right checksum.
func Internet(parts ...[]byte) uint16 {
	var sum uint64
	for _, part := range parts {
		for ; len(part) >= 2; part = part[2:] {
			sum += uint64(binary.BigEndian.Uint16(part))
		}
		if len(part) == 1 {
			sum += uint64(part[0]) << 8
		}
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
