package sockdiag

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// State is a set of the states of TCP connections, as in linux/tcp.h.
type State uint32

// The states.
const (
	Established State = 1 << 1
	SynSent     State = 1 << 2
	SynReceived State = 1 << 3
	FinWait1    State = 1 << 4
	FinWait2    State = 1 << 5
	CloseWait   State = 1 << 8
	LastAck     State = 1 << 9
	Closing     State = 1 << 11

	// ClosedHere are those in which this side has closed the connection, and the kernel may still have data to send.
	ClosedHere = FinWait1 | LastAck | Closing
)

// Socket is a TCP connection.
type Socket struct {
	Local, Remote netip.AddrPort
	State         State
	SendQueue     uint32 // bytes that are not acknowledged; a FIN counts as one
	ZeroWindow    bool   // it waits for the peer to have room
}

// Undelivered says, in ClosedHere, that the peer still has to get data, or that the FIN waits for its window. A FIN that
// was sent does not count: a peer that has vanished would never acknowledge it.
func (s Socket) Undelivered() bool { return s.SendQueue > 1 || s.ZeroWindow }

// readTimeout bounds the wait for one datagram of the kernel's answer; a whole list takes many.
const readTimeout = 2 * time.Second

// Conn lists the connections of the network namespace in which it was opened. It needs no rights, and its memory does not
// grow with their number.
type Conn struct {
	fd  int
	seq uint32 // of the last request
	buf []byte
}

// Open returns a Conn, which the caller closes.
func Open() (*Conn, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	limit := unix.NsecToTimeval(int64(readTimeout))
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &limit); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return &Conn{fd: fd, buf: make([]byte, 64<<10)}, nil
}

func (d *Conn) Close() error { return unix.Close(d.fd) }

// Each is [Conn.Each] for a caller that lists only once.
func Each(ctx context.Context, addrs []netip.Addr, states State, f func(Socket) error) error {
	d, err := Open()
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Each(ctx, addrs, states, f)
}

// Each calls f for the connections that have one of these local addresses and states, until f returns an error.
func (d *Conn) Each(ctx context.Context, addrs []netip.Addr, states State, f func(Socket) error) error {
	if len(addrs) == 0 {
		return nil
	}
	if err := d.request(uint32(states), addrFilter(addrs)); err != nil {
		return err
	}
	return d.readResponses(ctx, func(data []byte) error {
		if len(data) < diagMessageLen {
			return nil
		}
		return f(decodeSocket(data))
	})
}

// msgTCPSockets is TCPDIAG_GETSOCK, which lists IPv4 and IPv6 in one walk through the kernel's table. The newer
// SOCK_DIAG_BY_FAMILY needs two walks even for IPv4 alone: the connections of a socket that listens for both count as IPv6.
const msgTCPSockets = 18

// request sends struct nlmsghdr, struct inet_diag_req and the filter.
func (d *Conn) request(states uint32, filter []byte) error {
	const attrBytecode = 1              // INET_DIAG_REQ_BYTECODE
	body := make([]byte, 4+socketIDLen) // any family, no extensions, any socket
	body = binary.NativeEndian.AppendUint32(body, states)
	body = binary.NativeEndian.AppendUint32(body, 0) // idiag_dbs, which is unused
	body = binary.NativeEndian.AppendUint16(body, uint16(4+len(filter)))
	body = binary.NativeEndian.AppendUint16(body, attrBytecode)
	body = append(body, filter...)
	msg := binary.NativeEndian.AppendUint32(nil, uint32(unix.NLMSG_HDRLEN+len(body)))
	msg = binary.NativeEndian.AppendUint16(msg, msgTCPSockets)
	msg = binary.NativeEndian.AppendUint16(msg, unix.NLM_F_REQUEST|unix.NLM_F_DUMP)
	d.seq++
	msg = binary.NativeEndian.AppendUint32(msg, d.seq)
	msg = append(msg, 0, 0, 0, 0) // the kernel knows our port
	return unix.Sendto(d.fd, append(msg, body...), 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
}

// readResponses calls each for every socket, until each returns an error. Even then it reads the kernel's answer to
// its end, since the kernel would refuse the next question otherwise.
func (d *Conn) readResponses(ctx context.Context, each func([]byte) error) error {
	var failed error
	for {
		n, _, err := unix.Recvfrom(d.fd, d.buf, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return err
		}
		done, err := eachMessage(d.buf[:n], d.seq, func(data []byte) error {
			if failed == nil {
				failed = ctx.Err()
			}
			if failed == nil {
				failed = each(data)
			}
			return nil
		})
		if done || err != nil {
			return errors.Join(failed, err)
		}
	}
}

// eachMessage calls each for every socket in one datagram from the kernel. done says that the answer ends
// there.
func eachMessage(data []byte, seq uint32, each func([]byte) error) (done bool, err error) {
	for len(data) >= unix.NLMSG_HDRLEN {
		size := int(binary.NativeEndian.Uint32(data))
		kind := binary.NativeEndian.Uint16(data[4:])
		if size < unix.NLMSG_HDRLEN || size > len(data) {
			return false, errors.New("truncated message")
		}
		body := data[unix.NLMSG_HDRLEN:size]
		if binary.NativeEndian.Uint32(data[8:]) != seq {
			kind = unix.NLMSG_NOOP // it answers an older question that was given up
		}
		switch kind {
		case unix.NLMSG_DONE:
			return true, nil
		case unix.NLMSG_ERROR:
			if len(body) < 4 {
				return false, errors.New("truncated error")
			}
			errno := unix.Errno(-int32(binary.NativeEndian.Uint32(body)))
			return false, errno
		case msgTCPSockets:
			if err := each(body); err != nil {
				return false, err
			}
		}
		data = data[min((size+3)&^3, len(data)):]
	}
	return false, nil
}

const (
	socketIDLen = 48 // struct inet_diag_sockid
	addrLen     = 16 // of an address in it
)

// decodeSocket reads a struct inet_diag_msg.
func decodeSocket(b []byte) Socket {
	const state, timer, sendQueue = 1, 2, 4 + socketIDLen + 8
	const windowProbe = 4 // a value of timer
	return Socket{
		Local: endpoint(b, 0), Remote: endpoint(b, 1), State: 1 << b[state],
		SendQueue: binary.NativeEndian.Uint32(b[sendQueue:]), ZeroWindow: b[timer] == windowProbe,
	}
}

// endpoint returns the local (0) or the remote (1) end in a struct inet_diag_msg.
func endpoint(b []byte, end int) netip.AddrPort {
	const ports, addrs = 4, 8
	raw := b[addrs+end*addrLen:]
	addr := netip.AddrFrom16([16]byte(raw)).Unmap()
	if b[0] == unix.AF_INET {
		addr = netip.AddrFrom4([4]byte(raw))
	}
	return netip.AddrPortFrom(addr, binary.BigEndian.Uint16(b[ports+2*end:]))
}

// addrFilter is a program for the kernel (linux/inet_diag.h). It selects the sockets whose own address is one of
// these. Without the filter, the kernel would also copy the proxy's connections to its backends, which are as
// many again.
//
// For each address there is a condition, and after it a jump to the end, which accepts the socket. If the condition
// is false, the program skips that jump. After the last condition it goes beyond the end, which refuses the
// socket.
func addrFilter(addrs []netip.Addr) []byte {
	const (
		opJump, opSource = 1, 7           // INET_DIAG_BC_JMP, INET_DIAG_BC_S_COND
		opLen, condLen   = 4, 8           // struct inet_diag_bc_op, struct inet_diag_hostcond
		anyPort          = math.MaxUint32 // -1
	)
	var conds [][]byte
	for _, v := range addrs {
		af := byte(unix.AF_INET)
		if v.Is6() {
			af = unix.AF_INET6
		}
		size := opLen + condLen + v.BitLen()/8
		c := []byte{opSource, byte(size)}
		c = binary.NativeEndian.AppendUint16(c, uint16(size+opLen))
		c = append(c, af, byte(v.BitLen()), 0, 0)
		c = binary.NativeEndian.AppendUint32(c, anyPort)
		conds = append(conds, append(c, v.AsSlice()...))
	}
	left := 0
	for i, c := range conds {
		if left += len(c) + opLen; i == len(conds)-1 {
			binary.NativeEndian.PutUint16(c[2:], uint16(len(c)+2*opLen)) // beyond the end: refused
		}
	}
	var out []byte
	for _, c := range conds {
		left -= len(c)
		out = append(append(out, c...), opJump, opLen)
		out = binary.NativeEndian.AppendUint16(out, uint16(left))
		left -= opLen
	}
	return out
}
