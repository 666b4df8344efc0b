package handover

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// DefaultMaxCollected is the default limit of connections that a Collector reports.
const DefaultMaxCollected = 32 << 10

// CollectorConfig is what a Collector lists.
type CollectorConfig struct {
	VIPs []netip.Addr // 1 to 64
	Max  int          // the limit of connections that it reports; 0: 32,768. Each takes some 200 bytes.
}

// Collector tells a peer which connections clients have to this node's VIPs. Only one goroutine at a time may
// use it.
type Collector struct {
	vips   []netip.Addr
	diag   *diag
	differ *differ
	idle   *differ // of the connections that are marked as idle

	snmp        *os.File   // the kernel's counters; nil: it has none
	text        [4096]byte // for reading them
	established uint64     // at the time of the last list
	listed      time.Time  // when the connections were last listed
}

// maxListInterval is the longest time without a list while the counts stay the same. Equal counts are no proof,
// since as many connections may have ended as this host has opened.
const maxListInterval = 10 * time.Second

// NewCollector opens a socket in the calling thread's network namespace. It needs no rights.
func NewCollector(cfg CollectorConfig) (*Collector, error) {
	if cfg.Max == 0 {
		cfg.Max = DefaultMaxCollected
	}
	switch {
	case len(cfg.VIPs) == 0 || len(cfg.VIPs) > maxVIPs:
		return nil, fmt.Errorf("handover: collect for %d VIPs; 1 to %d are allowed", len(cfg.VIPs), maxVIPs)
	case cfg.Max < 1 || cfg.Max > 1<<20:
		return nil, fmt.Errorf("handover: collect %d connections; 1 to 2^20 are allowed", cfg.Max)
	}
	d, err := openDiag()
	if err != nil {
		return nil, err
	}
	c := &Collector{vips: unmapped(cfg.VIPs), diag: d, differ: newDiffer(cfg.Max), idle: newDiffer(cfg.Max)}
	if c.snmp, err = os.Open("/proc/thread-self/net/snmp"); err != nil {
		c.snmp = nil // then every list is made
	}
	return c, nil
}

// Unchanged says that a list can wait, because there was no connection and none has begun since. An existing one may become
// idle or busy at any time. This check costs the kernel a hundredth of a list.
func (c *Collector) Unchanged(now time.Time) bool {
	established, ok := c.countEstablished()
	empty := len(c.differ.known) == 0 && !c.differ.needFull
	same := ok && empty && established == c.established && now.Sub(c.listed) < maxListInterval
	if !same {
		c.established, c.listed = established, now // set before the list, so that a change during the list causes another one
	}
	return same
}

// countEstablished reads CurrEstab of the network namespace's TCP counters.
func (c *Collector) countEstablished() (n uint64, ok bool) {
	const currEstab = 8 // its position in the line
	if c.snmp == nil {
		return n, false
	}
	buf, size := c.text[:], uintptr(0)
	if raw, err := c.snmp.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { // a raw call: this runs four times a second, and an ordinary call wakes the runtime's monitor
			var errno syscall.Errno
			if size, _, errno = unix.RawSyscall6(unix.SYS_PREAD64, fd, uintptr(unsafe.Pointer(&buf[0])), uintptr(len(buf)), 0, 0, 0); errno != 0 {
				size = 0
			}
		})
	}
	_, rest, _ := bytes.Cut(buf[:size], []byte("\nTcp: ")) // the first of the two lines has the names
	_, line, found := bytes.Cut(rest, []byte("\nTcp: "))
	fields := slices.AppendSeq(make([][]byte, 0, 2*currEstab), bytes.FieldsSeq(line[:max(0, bytes.IndexByte(line, '\n'))]))
	if !found || len(fields) <= currEstab {
		return n, false
	}
	n, err := strconv.ParseUint(string(fields[currEstab]), 10, 64)
	return n, err == nil
}

// Collect lists the connections and returns what has changed since the last call. The first call returns
// everything. The result is encoded for FlowTable.Apply, in messages of at most MaxBatch bytes, to be sent in order;
// there are none if nothing has changed. A list takes the kernel some 2 ms, and about a microsecond for each
// connection. So call Collect no more often than every 250 ms, and ask Unchanged before. Most connections that
// are shorter than that are never reported.
func (c *Collector) Collect(ctx context.Context) ([][]byte, error) {
	if c.diag == nil {
		return nil, fmt.Errorf("handover: collect: %w", ErrClosed)
	}
	c.differ.begin()
	c.idle.begin()
	err := c.diag.list(ctx, c.vips, waitingStates|closingStates, func(s socket) error {
		if s.state&waitingStates != 0 || s.unacked {
			c.differ.add(s.Flow)
		}
		if s.idle {
			c.idle.add(s.Flow)
		}
		return nil
	})
	if err != nil {
		c.Reset() // half a list does not show which connections are gone
		return nil, err
	}
	return c.differ.end(time.Now()).encode(), nil
}

// Idle returns the changes among the idle connections, in the form of Collect. Call it after each Collect that succeeds.
func (c *Collector) Idle() [][]byte { return c.idle.end(time.Now()).encode() }

// Reset makes a coming Collect return everything. Call it after a new peer came, or after messages were dropped
// because the peer did not take them. There are at least 5 s between two full lists.
func (c *Collector) Reset() {
	c.differ.needFull = true
	c.idle.needFull = true
}

// ResetNow is Reset for a peer that has just begun to listen. It does not wait until the next full list is
// allowed.
func (c *Collector) ResetNow() {
	c.Reset()
	c.differ.full = time.Time{}
	c.idle.full = time.Time{}
}

// Known returns how many connections the peer was told of, and how many of the last list were left out for lack
// of room.
func (c *Collector) Known() (told, leftOut int) { return len(c.differ.known), c.differ.leftOut }

// Close closes the socket. A second call does nothing.
func (c *Collector) Close() error {
	if c.diag == nil {
		return nil
	}
	err := c.diag.close()
	c.diag = nil
	if c.snmp != nil {
		err = errors.Join(err, c.snmp.Close())
	}
	return err
}

// States of TCP connections as bits, linux/tcp.h.
const (
	stateEstablished = 1 << 1
	stateSynSent     = 1 << 2
	stateSynReceived = 1 << 3
	stateFinWait1    = 1 << 4
	stateFinWait2    = 1 << 5
	stateCloseWait   = 1 << 8
	stateLastAck     = 1 << 9
	stateClosing     = 1 << 11

	// liveStates are the states in which a connection breaks if its packets reach a kernel that does not know
	// it. A listening socket is no connection. One in TIME_WAIT is over, and its client may since have opened
	// another one from the same port, to the other node.
	liveStates = stateEstablished | stateSynSent | stateSynReceived | stateFinWait1 | stateFinWait2 |
		stateCloseWait | stateLastAck | stateClosing
	// waitingStates are those in which a client may wait for an answer.
	waitingStates = stateEstablished | stateCloseWait
	// closingStates are those in which this side has closed the connection, and the kernel may still have data to send.
	closingStates = stateFinWait1 | stateLastAck | stateClosing
)

// diagTimeout bounds the wait for one datagram of the kernel's answer; a whole list takes many.
const diagTimeout = 2 * time.Second

// Closing counts the connections to the VIPs that a program has closed, and whose data the client has not all
// acknowledged. They break if the VIPs are removed, or if their packets are no longer forwarded to this node. It looks
// in the calling thread's network namespace, needs no rights, and takes the kernel 2 to 10 ms.
func Closing(ctx context.Context, vips []netip.Addr) (n int, err error) {
	err = listFlows(ctx, unmapped(vips), closingStates, func(s socket) error {
		if s.unacked {
			n++
		}
		return nil
	})
	return n, err
}

// Unfinished counts the connections to these ports of the VIPs that have not ended, including those that [Closing] counts.
func Unfinished(ctx context.Context, vips []netip.Addr, ports []uint16) (n int, err error) {
	err = listFlows(ctx, unmapped(vips), liveStates, func(s socket) error {
		if slices.Contains(ports, s.Server.Port()) && (s.state&closingStates == 0 || s.unacked) {
			n++
		}
		return nil
	})
	return n, err
}

// listFlows calls each for every TCP connection of this node that is to one of the VIPs and in one of the
// states. It stops when each returns an error. It looks in the calling thread's network namespace, and needs no
// rights.
func listFlows(ctx context.Context, vips []netip.Addr, states uint32, each func(socket) error) error {
	d, err := openDiag()
	if err != nil {
		return err
	}
	defer d.close()
	return d.list(ctx, vips, states, each)
}

// diag is a socket by which the kernel lists its sockets (sock_diag(7)).
type diag struct {
	fd  int
	seq uint32 // of the last question
	buf []byte
}

func openDiag() (*diag, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, fmt.Errorf("handover: list sockets: %w", explainDiag(err))
	}
	limit := unix.NsecToTimeval(int64(diagTimeout))
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &limit); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("handover: list sockets: %w", err)
	}
	return &diag{fd: fd, buf: make([]byte, 64<<10)}, nil
}

func (d *diag) close() error { return unix.Close(d.fd) }

func (d *diag) list(ctx context.Context, vips []netip.Addr, states uint32, each func(socket) error) error {
	if len(vips) == 0 {
		return nil
	}
	wanted := make(map[netip.Addr]bool, len(vips))
	for _, v := range vips {
		wanted[v] = true
	}
	if err := d.request(states, vipFilter(vips)); err != nil {
		return fmt.Errorf("handover: list sockets: %w", err)
	}
	return d.readResponses(ctx, func(data []byte) error {
		w, ok := decodeSocket(data)
		if !ok || !wanted[w.Server.Addr()] {
			return nil
		}
		return each(w)
	})
}

// msgTCPSockets is TCPDIAG_GETSOCK, which lists IPv4 and IPv6 in one walk through the kernel's table. The newer
// SOCK_DIAG_BY_FAMILY needs two walks even for IPv4 alone: the connections of a socket that listens for both count as IPv6.
const msgTCPSockets = 18

// request sends struct nlmsghdr, struct inet_diag_req and the filter.
func (d *diag) request(states uint32, filter []byte) error {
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
func (d *diag) readResponses(ctx context.Context, each func([]byte) error) error {
	var failed error
	for {
		n, _, err := unix.Recvfrom(d.fd, d.buf, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return fmt.Errorf("handover: list sockets: %w", err)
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
			return false, errors.New("handover: list sockets: truncated message")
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
				return false, errors.New("handover: list sockets: truncated error")
			}
			errno := unix.Errno(-int32(binary.NativeEndian.Uint32(body)))
			return false, fmt.Errorf("handover: list sockets: %w", explainDiag(errno))
		case msgTCPSockets:
			if err := each(body); err != nil {
				return false, err
			}
		}
		data = data[min((size+3)&^3, len(data)):]
	}
	return false, nil
}

func explainDiag(err error) error {
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	return err
}

const (
	socketIDLen = 48 // struct inet_diag_sockid
	addrLen     = 16 // of an address in it
)

// socket is a TCP connection as the kernel lists it.
type socket struct {
	Flow
	state uint32 // one of the bits above
	// unacked says, in closingStates, that the client still has to get data, or that the FIN waits for the client's
	// window. A FIN that was sent does not count: a client that has vanished would never acknowledge it.
	unacked bool
	idle    bool // the proxy has marked it so, and no download is left in the kernel
}

// markedIdle looks in a socket's attributes for the proxy's mark, which is the option IP_BIND_ADDRESS_NO_PORT (see
// markIdle in package lbcore). Linux reports it from 5.10 on.
func markedIdle(message []byte) bool {
	const firstAttr, attrSockopt = 72, 22 // after struct inet_diag_msg; INET_DIAG_SOCKOPT
	for at := firstAttr; at+6 <= len(message); {
		size, kind := binary.NativeEndian.Uint16(message[at:]), binary.NativeEndian.Uint16(message[at+2:])
		if kind == attrSockopt {
			return message[at+5]&1 != 0
		}
		at += max(4, (int(size)+3)&^3)
	}
	return false
}

// decodeSocket reads struct inet_diag_msg.
func decodeSocket(data []byte) (w socket, ok bool) {
	const state, timer, ports, source, dest, sendQueue = 1, 2, 4, 8, 8 + addrLen, 4 + socketIDLen + 8
	const windowProbe = 4           // a value of timer
	const maxIdleUnacked = 16 << 10 // a client may delay its acknowledgement of a short response
	if len(data) < sendQueue+4 {
		return w, false
	}
	addr := func(at int) netip.Addr {
		if data[0] == unix.AF_INET {
			return netip.AddrFrom4([4]byte(data[at:]))
		}
		return netip.AddrFrom16([16]byte(data[at:])).Unmap()
	}
	if data[0] != unix.AF_INET && data[0] != unix.AF_INET6 {
		return w, false
	}
	w.state = 1 << data[state]
	w.unacked = binary.NativeEndian.Uint32(data[sendQueue:]) > 1 || data[timer] == windowProbe // the FIN counts as one byte
	w.idle = w.state == stateEstablished && binary.NativeEndian.Uint32(data[sendQueue:]) <= maxIdleUnacked && markedIdle(data)
	w.Flow = Flow{
		Server: netip.AddrPortFrom(addr(source), binary.BigEndian.Uint16(data[ports:])),
		Client: netip.AddrPortFrom(addr(dest), binary.BigEndian.Uint16(data[ports+2:])),
	}
	return w, true
}

// vipFilter is a program for the kernel (linux/inet_diag.h). It selects the sockets whose own address is one of
// the VIPs. Without the filter, the kernel would also copy the proxy's connections to its backends, which are as
// many again.
//
// For each VIP there is a condition, and after it a jump to the end, which accepts the socket. If the condition
// is false, the program skips that jump. After the last condition it goes beyond the end, which refuses the
// socket.
func vipFilter(vips []netip.Addr) []byte {
	const (
		opJump, opSource = 1, 7           // INET_DIAG_BC_JMP, INET_DIAG_BC_S_COND
		opLen, condLen   = 4, 8           // struct inet_diag_bc_op, struct inet_diag_hostcond
		anyPort          = math.MaxUint32 // -1
	)
	var conds [][]byte
	for _, v := range vips {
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
