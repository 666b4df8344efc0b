package nft

import "slices"

// ProbeSegment is the TCP header of the probes with which balancers test each other's firewalls, without its ports and
// checksum. A UDP probe has its own header in place of the first eight bytes.
var ProbeSegment = [36]byte{
	0, 0, 0, 0, // ports
	0x7a, 0x4d, 0xe4, 0x00, // sequence number
	0, 0, 0, 0,
	0x90, 0x02, 0xfa, 0xf0, // length, SYN, window
	0, 0, 0, 0,
	2, 4, 0x04, 0xc4, // maximum segment size, without which some firewalls drop a SYN
	4, 2, 8, 10, // selective acknowledgements, timestamps
	0xd4, 'T', 'd', 'm',
	0, 0, 0, 0,
}

// Probe matches those probes. Tandem's tables must not count them, remember them or send them on. Anybody can send such
// a packet, so it must gain nothing else by that.
var Probe = QuotedProbe(0)

// QuotedProbe matches a packet that has the transport header of a probe at this offset of its own.
func QuotedProbe(offset uint32) Part {
	field := func(from, to uint32) Part { return Equal(TransportHeader, offset+from, ProbeSegment[from:to]) }
	return slices.Concat(field(28, 32), field(24, 28), field(12, 14))
}
