package loop

import (
	"encoding/binary"
	"unsafe"

	"golang.org/x/sys/unix"
)

// tcpEstablished is TCP_ESTABLISHED, a value of the state field in struct tcp_info.
const tcpEstablished = 1

// SaveSYNs makes the kernel keep the headers of the first packet of each connection to a listener, for FirstSequenceNumber.
func SaveSYNs(listener int) { SetInt(listener, unix.IPPROTO_TCP, unix.TCP_SAVE_SYN, 1) }

// FirstSequenceNumber returns the TCP sequence number of the first byte that the peer sends. The kernel hands out the
// saved SYN only once, so a second call fails. So does a call for a connection that began with a SYN cookie.
func FirstSequenceNumber(fd int) (n uint32, ok bool) {
	var headers [120]byte // room for the longest IPv4 header and the longest TCP header
	size := uint32(len(headers))
	_, _, e := unix.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.IPPROTO_TCP, unix.TCP_SAVED_SYN, uintptr(unsafe.Pointer(&headers)), uintptr(unsafe.Pointer(&size)), 0)
	if e != 0 {
		return 0, false
	}
	n, ok = sequenceNumber(headers[:size])
	return n + 1, ok // the SYN counts as a byte
}

// sequenceNumber reads the sequence number of a TCP segment in an IP packet without extension headers.
func sequenceNumber(ip []byte) (n uint32, ok bool) {
	const header4, header6 = 20, 40
	var tcp []byte
	switch {
	case len(ip) >= header4 && ip[0]>>4 == 4:
		tcp = ip[min(int(ip[0]&15)*4, len(ip)):]
	case len(ip) >= header6 && ip[0]>>4 == 6 && ip[6] == unix.IPPROTO_TCP:
		tcp = ip[header6:]
	}
	if len(tcp) < 8 {
		return 0, false
	}
	return binary.BigEndian.Uint32(tcp[4:]), true
}

// Received returns how many bytes the peer of a TCP socket has sent, not counting those that arrived out of order.
// delivered is true if the peer has acknowledged every byte written to the socket, and the connection is open in both
// directions.
func Received(fd int) (n uint64, delivered bool) {
	info, ok := tcpInfo(fd)
	return info.Bytes_received, ok && info.State == tcpEstablished && info.Unacked == 0 && info.Notsent_bytes == 0
}
