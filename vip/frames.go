package vip

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/ethernet"
	"github.com/tandem-lb/tandem/internal/sys/checksum"
)

// arpAnnouncement builds an ARP announcement, RFC 5227, 2.3: a broadcast request whose sender and target are the
// address. It is a request because Linux accepts that even for a cache entry that was just updated. Linux would ignore
// a gratuitous reply for a second after such an update (the sysctl locktime).
func arpAnnouncement(mac net.HardwareAddr, addr netip.Addr) ([]byte, error) {
	return arpRequest(mac, addr, addr)
}

// arpProbe builds an ARP probe, RFC 5227, 2.1.1: a broadcast request without a
// sender address, so that no cache learns anything from it.
func arpProbe(mac net.HardwareAddr, addr netip.Addr) ([]byte, error) {
	return arpRequest(mac, netip.IPv4Unspecified(), addr)
}

func arpRequest(mac net.HardwareAddr, sender, target netip.Addr) ([]byte, error) {
	return arpFrame(arp.OperationRequest, mac, sender, ethernet.Broadcast, make(net.HardwareAddr, 6), target)
}

// arpRequestTo builds a request to one station, with a VIP as the sender. If the station's hardware address is not
// known, the request is broadcast.
func arpRequestTo(mac net.HardwareAddr, vip netip.Addr, s Station) ([]byte, error) {
	if !isStation(s.MAC[:]) {
		return arpRequest(mac, vip, s.Addr)
	}
	return arpFrame(arp.OperationRequest, mac, vip, s.MAC[:], make(net.HardwareAddr, 6), s.Addr)
}

// arpReply builds the reply to a request (RFC 826), which goes only to the sender of the request.
func arpReply(mac net.HardwareAddr, q Frame) ([]byte, error) {
	asker := q.Owner
	if !asker.IsValid() { // a probe
		asker = netip.IPv4Unspecified()
	}
	return arpFrame(arp.OperationReply, mac, q.Target, q.MAC, q.MAC, asker)
}

func arpFrame(op arp.Operation, mac net.HardwareAddr, sender netip.Addr, to, targetMAC net.HardwareAddr, target netip.Addr) ([]byte, error) {
	p, err := arp.NewPacket(op, mac, sender, targetMAC, target)
	if err != nil {
		return nil, fmt.Errorf("arp for %s: %w", target, err)
	}
	payload, err := p.MarshalBinary()
	if err != nil {
		return nil, fmt.Errorf("arp for %s: %w", target, err)
	}
	return (&ethernet.Frame{Destination: to, Source: mac, EtherType: ethernet.EtherTypeARP, Payload: payload}).MarshalBinary()
}

// decodeARP reads an Ethernet frame with ARP for IPv4. It returns false for other and malformed
// frames.
func decodeARP(b []byte) (Frame, bool) {
	var eth ethernet.Frame
	if eth.UnmarshalBinary(b) != nil || eth.EtherType != ethernet.EtherTypeARP {
		return Frame{}, false
	}
	var p arp.Packet
	if p.UnmarshalBinary(eth.Payload) != nil {
		return Frame{}, false
	}
	forEthernet := p.HardwareType == 1 && p.HardwareAddrLength == 6
	forIPv4 := p.ProtocolType == uint16(ethernet.EtherTypeIPv4) && p.IPLength == 4
	if !forEthernet || !forIPv4 || !isStation(p.SenderHardwareAddr) {
		return Frame{}, false
	}
	f := Frame{Source: eth.Source, MAC: p.SenderHardwareAddr}
	switch p.Operation {
	case arp.OperationRequest:
		f.Kind, f.Target = ARPRequest, p.TargetIP
	case arp.OperationReply:
		f.Kind = ARPReply
	default:
		return Frame{}, false
	}
	if !p.SenderIP.IsUnspecified() { // the sender address of an ARP probe is 0.0.0.0
		f.Owner = p.SenderIP
	}
	return f, true
}

// isStation reports whether mac can be the address of a single host: neither all zeros nor a multicast or broadcast
// address.
func isStation(mac net.HardwareAddr) bool {
	return len(mac) == 6 && mac[0]&1 == 0 && [6]byte(mac) != [6]byte{}
}

// Neighbour discovery (RFC 4861), only as much as VIPs need. The frames are built and read by hand,
// since a socket would refuse their sender addresses.

const (
	etherTypeIPv6 = 0x86DD
	protoICMPv6   = 58
	ndpHopLimit   = 255 // proof that no router forwarded it: RFC 4861, 7.1

	typeNS = 135 // RFC 4861, 4.3
	typeNA = 136 // RFC 4861, 4.4

	flagRouter    = 0x80 // in the first byte after the checksum
	flagSolicited = 0x40
	flagOverride  = 0x20

	optSourceLLA = 1 // RFC 4861, 4.6.1
	optTargetLLA = 2

	ethLen  = 14
	ip6Len  = 40
	ndpLen  = 24 // the ICMPv6 header (4 bytes), the flags (4) and the target address (16)
	icmpOff = ethLen + ip6Len
	optOff  = icmpOff + ndpLen
)

var allNodes = netip.MustParseAddr("ff02::1")

// naAnnouncement builds an unsolicited neighbour advertisement, RFC 4861, 7.2.6,
// to all nodes, with the override flag: caches that know another MAC take this one.
func naAnnouncement(mac net.HardwareAddr, addr netip.Addr, router bool) []byte {
	return ndpFrame(mac, multicastMAC(allNodes), addr, allNodes, naBody(mac, flagOverride, addr, router))
}

// naReply builds the answer to a solicitation (RFC 4861, 7.2.4). It goes only to the sender. If
// the sender has no address yet, because it is probing, the answer goes to all nodes, without the
// solicited flag.
func naReply(mac net.HardwareAddr, q Frame, router bool) []byte {
	if !q.Owner.IsValid() {
		return naAnnouncement(mac, q.Target, router)
	}
	return ndpFrame(mac, q.MAC, q.Target, q.Owner, naBody(mac, flagSolicited|flagOverride, q.Target, router))
}

// naBody builds an advertisement. A host that forwards packets must set the router flag, or the receivers drop their
// default routes through addr (RFC 4861, 7.2.5).
func naBody(mac net.HardwareAddr, flags byte, addr netip.Addr, router bool) []byte {
	if router {
		flags |= flagRouter
	}
	body := make([]byte, ndpLen, ndpLen+8)
	body[0], body[4] = typeNA, flags
	copy(body[8:], addr.AsSlice())
	body = append(body, optTargetLLA, 1)
	return append(body, mac...)
}

// nsRequest builds a multicast neighbour solicitation for addr, with own as the sender (RFC 4861, 7.2.2).
func nsRequest(mac net.HardwareAddr, own, addr netip.Addr) []byte {
	group := solicitedNode(addr)
	return ndpFrame(mac, multicastMAC(group), own, group, nsBody(mac, addr))
}

// nsRequestTo builds a solicitation to one station, with a VIP as the sender. If the station's hardware address is not
// known, the solicitation is multicast. The receiver learns the VIP's hardware address from it (RFC 4861, 7.2.3).
func nsRequestTo(mac net.HardwareAddr, vip netip.Addr, s Station) []byte {
	if !isStation(s.MAC[:]) {
		return nsRequest(mac, vip, s.Addr)
	}
	return ndpFrame(mac, s.MAC[:], vip, s.Addr, nsBody(mac, s.Addr))
}

func nsBody(mac net.HardwareAddr, addr netip.Addr) []byte {
	body := make([]byte, ndpLen, ndpLen+8)
	body[0] = typeNS
	copy(body[8:], addr.AsSlice())
	body = append(body, optSourceLLA, 1)
	return append(body, mac...)
}

// nsProbe builds the solicitation of duplicate address detection, RFC 4862, 5.4.2:
// without a sender address, so that an owner answers to all nodes.
func nsProbe(mac net.HardwareAddr, addr netip.Addr) []byte {
	body := make([]byte, ndpLen)
	body[0] = typeNS
	copy(body[8:], addr.AsSlice())
	group := solicitedNode(addr)
	return ndpFrame(mac, multicastMAC(group), netip.IPv6Unspecified(), group, body)
}

// solicitedNode returns the solicited-node multicast address, RFC 4291, 2.7.1.
func solicitedNode(addr netip.Addr) netip.Addr {
	a := addr.As16()
	group := [16]byte{0: 0xff, 1: 0x02, 11: 0x01, 12: 0xff}
	copy(group[13:], a[13:])
	return netip.AddrFrom16(group)
}

// multicastMAC returns the Ethernet address of an IPv6 multicast group, RFC 2464, 7.
func multicastMAC(group netip.Addr) net.HardwareAddr {
	d := group.As16()
	return net.HardwareAddr{0x33, 0x33, d[12], d[13], d[14], d[15]}
}

// ndpFrame puts the Ethernet and IPv6 headers before an ICMPv6 body, and fills in the checksum.
func ndpFrame(mac, to net.HardwareAddr, src, dst netip.Addr, body []byte) []byte {
	s, d := src.As16(), dst.As16()
	b := make([]byte, 0, icmpOff+len(body))
	b = append(b, to...)
	b = append(b, mac...)
	b = binary.BigEndian.AppendUint16(b, etherTypeIPv6)
	b = append(b, 0x60, 0, 0, 0)
	b = binary.BigEndian.AppendUint16(b, uint16(len(body)))
	b = append(b, protoICMPv6, ndpHopLimit)
	b = append(b, s[:]...)
	b = append(b, d[:]...)
	b = append(b, body...)
	binary.BigEndian.PutUint16(b[icmpOff+2:], icmpChecksum(b[ethLen:]))
	return b
}

// icmpChecksum computes the ICMPv6 checksum of an IPv6 packet, RFC 4443, 2.3. The result is zero if the packet already
// contains the correct checksum.
func icmpChecksum(ip6 []byte) uint16 {
	body := ip6[ip6Len:]
	pseudo := []byte{byte(len(body) >> 8), byte(len(body)), 0, protoICMPv6} // the rest of the pseudo-header, without its zeros
	return checksum.Internet(ip6[8:ip6Len], pseudo, body)
}

// decodeNDP reads an Ethernet frame that carries a valid neighbour solicitation or
// advertisement (RFC 4861, 7.1); false means that it is something else.
func decodeNDP(b []byte) (Frame, bool) {
	if len(b) < optOff {
		return Frame{}, false
	}
	isIPv6 := binary.BigEndian.Uint16(b[12:]) == etherTypeIPv6 && b[ethLen]>>4 == 6
	nextHeader, hopLimit := b[ethLen+6], b[ethLen+7]
	if !isIPv6 || nextHeader != protoICMPv6 || hopLimit != ndpHopLimit {
		return Frame{}, false
	}
	end := icmpOff + int(binary.BigEndian.Uint16(b[ethLen+4:]))
	lengthFits, icmpCode := end >= optOff && end <= len(b), b[icmpOff+1]
	if !lengthFits || icmpChecksum(b[ethLen:end]) != 0 || icmpCode != 0 {
		return Frame{}, false
	}
	src := netip.AddrFrom16([16]byte(b[ethLen+8:]))
	target := netip.AddrFrom16([16]byte(b[icmpOff+8:]))
	if target.IsMulticast() || src.IsMulticast() {
		return Frame{}, false
	}
	f := Frame{Source: net.HardwareAddr(slices.Clone(b[6:12]))}
	want := byte(optTargetLLA)
	switch b[icmpOff] {
	case typeNA:
		f.Kind, f.Owner = Advertisement, target
	case typeNS:
		f.Kind, f.Target = Solicitation, target
		want = optSourceLLA
		if !src.IsUnspecified() { // else it is a probe
			f.Owner = src
		}
	default:
		return Frame{}, false
	}
	mac, ok := ndpLinkAddr(b[optOff:end], want)
	if !ok {
		return Frame{}, false
	}
	if mac == nil {
		mac = f.Source
	}
	f.MAC = mac
	return f, isStation(mac)
}

// ndpLinkAddr returns the address in the link-layer address option of type want, or nil if there is no such option. It
// returns false if the options are malformed.
func ndpLinkAddr(opts []byte, want byte) (net.HardwareAddr, bool) {
	for len(opts) > 0 {
		if len(opts) < 8 || opts[1] == 0 || len(opts) < int(opts[1])*8 {
			return nil, false
		}
		if opts[0] == want {
			return net.HardwareAddr(slices.Clone(opts[2:8])), true
		}
		opts = opts[int(opts[1])*8:]
	}
	return nil, true
}
