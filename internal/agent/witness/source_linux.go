package witness

import (
	"net"

	"golang.org/x/sys/unix"
)

// reportDestinations makes the socket say to which address each datagram was sent.
func reportDestinations(conn *net.UDPConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) {
		// A socket of IPv6 reports the addresses of IPv4, too.
		if unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO, 1) != nil {
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_PKTINFO, 1)
		}
	}); closed != nil {
		return closed
	}
	return err
}

// replySource turns the control message of a request into one that sends the answer from the address that was asked. The
// routes still choose the interface.
func replySource(received []byte) []byte {
	messages, _ := unix.ParseSocketControlMessage(received) // without one, the kernel chooses the source
	for _, m := range messages {
		switch {
		case m.Header.Level == unix.IPPROTO_IPV6 && len(m.Data) >= unix.SizeofInet6Pktinfo:
			return unix.PktInfo6(&unix.Inet6Pktinfo{Addr: [16]byte(m.Data)})
		case m.Header.Level == unix.IPPROTO_IP && len(m.Data) >= unix.SizeofInet4Pktinfo:
			return unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: [4]byte(m.Data[4:])})
		}
	}
	return nil
}
