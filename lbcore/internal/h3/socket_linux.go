package h3

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// When a process takes over from another one, both have the same UDP socket. Each client's packets must reach
// the process that has its connection. The new process reads the socket. By their connection ids, it finds
// packets that belong to the old process, and passes them on. The old process no longer reads the socket, but
// still sends its responses by it.

// socket is what quic-go reads from: the UDP socket, and packets that other processes pass on.
type socket struct {
	*net.UDPConn
	batches   *ipv4.PacketConn
	own       processID
	relay     *net.UnixConn // the Unix socket by which processes forward packets to each other
	forwarded chan []byte   // packets from other processes; see forward for the format
	closed    chan struct{}
	paused    func() bool // see Config.Paused

	mu          sync.Mutex // guards the fields below, and the read deadline of UDPConn
	readStopped bool       // another process reads the UDP socket
	ended       bool
}

var _ quic.OOBCapablePacketConn = (*socket)(nil)

// maxForwarded bounds the size of a forwarded packet, including its address and control messages. waiting bounds how
// many forwarded packets may be queued.
const (
	maxForwarded = 2048
	waiting      = 256
)

func newSocket(udp *net.UDPConn, own processID) (*socket, error) {
	relay, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: own.name(), Net: "unixgram"})
	if err != nil {
		return nil, err
	}
	s := &socket{UDPConn: udp, batches: ipv4.NewPacketConn(udp), own: own, relay: relay, forwarded: make(chan []byte, waiting), closed: make(chan struct{})}
	raw, err := relay.SyscallConn()
	if err == nil {
		raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PASSCRED, 1) })
	}
	if err != nil {
		relay.Close()
		return nil, fmt.Errorf("relay: %w", err)
	}
	go s.receiveForwarded()
	return s, nil
}

// receiveForwarded receives packets from other processes, until the relay is closed.
func (s *socket) receiveForwarded() {
	buf, control := make([]byte, maxForwarded), make([]byte, 64)
	for {
		n, oobn, _, _, err := s.relay.ReadMsgUnix(buf, control)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil || !sameUser(control[:oobn]) {
			continue
		}
		select {
		case s.forwarded <- bytes.Clone(buf[:n]):
			s.mu.Lock()
			s.UDPConn.SetReadDeadline(time.Unix(1, 0)) // interrupts a blocked ReadBatch, which then looks at s.forwarded
			s.mu.Unlock()
		default: // the packet is lost, as packets may be
		}
	}
}

// sameUser reports whether the sender is a process of the same user.
func sameUser(control []byte) bool {
	messages, err := unix.ParseSocketControlMessage(control)
	if err != nil || len(messages) == 0 {
		return false
	}
	who, err := unix.ParseUnixCredentials(&messages[0])
	return err == nil && int(who.Uid) == os.Getuid()
}

// ReadBatch is called by quic-go to read packets. It blocks until it can return at least one packet, or an error.
func (s *socket) ReadBatch(ms []ipv4.Message, flags int) (int, error) {
	for {
		s.mu.Lock()
		silent := s.readStopped
		if !s.ended && !silent && len(s.forwarded) == 0 {
			s.UDPConn.SetReadDeadline(time.Time{})
		}
		s.mu.Unlock()
		if silent {
			select {
			case p := <-s.forwarded:
				if parseForwarded(p, &ms[0]) {
					return 1, nil
				}
				continue
			case <-s.closed:
				return 0, os.ErrDeadlineExceeded
			}
		}
		select {
		case p := <-s.forwarded:
			if parseForwarded(p, &ms[0]) {
				return 1, nil
			}
			continue
		case <-s.closed:
			return 0, os.ErrDeadlineExceeded
		default:
		}
		n, err := s.batches.ReadBatch(ms, flags)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			continue
		}
		if err != nil {
			return 0, err
		}
		if n = s.forwardForeign(ms[:n]); n > 0 {
			return n, nil
		}
	}
}

// forwardForeign passes on the packets that belong to other processes, and drops the packets of new clients during a
// pause. It moves the remaining packets to the front of ms, and returns their number. It copies their bytes instead of
// swapping buffers, because quic-go identifies its buffers by their index.
func (s *socket) forwardForeign(ms []ipv4.Message) (n int) {
	for i := range ms {
		m := &ms[i]
		if to, ok := processOf(m.Buffers[0][:m.N]); ok && to.node() == s.own.node() && to != s.own && s.forward(m, to) {
			continue
		}
		if isInitial(m.Buffers[0][:m.N]) && s.paused() {
			continue
		}
		if i != n {
			k := &ms[n]
			k.N, k.NN, k.Flags, k.Addr = copy(k.Buffers[0], m.Buffers[0][:m.N]), copy(k.OOB, m.OOB[:m.NN]), m.Flags, m.Addr
		}
		n++
	}
	return n
}

// forward sends a packet to another process. It reports false if that process is gone. The packet is then handled here,
// so that quic-go can tell the client that its connection is lost.
//
// The message has 16 bytes for the client's address, 2 for its port, and 2 for the length of the control messages. The
// control messages follow, and then the packet.
func (s *socket) forward(m *ipv4.Message, to processID) bool {
	from, ok := m.Addr.(*net.UDPAddr)
	if !ok {
		return false
	}
	ip := from.AddrPort().Addr().As16()
	p := make([]byte, 0, 20+m.NN+m.N)
	p = binary.BigEndian.AppendUint16(append(p, ip[:]...), uint16(from.Port))
	p = binary.BigEndian.AppendUint16(p, uint16(m.NN))
	p = append(append(p, m.OOB[:m.NN]...), m.Buffers[0][:m.N]...)
	raw, err := s.relay.SyscallConn()
	if err == nil {
		raw.Control(func(fd uintptr) {
			err = unix.Sendto(int(fd), p, unix.MSG_DONTWAIT, &unix.SockaddrUnix{Name: to.name()})
		})
	}
	return err == nil || errors.Is(err, unix.EAGAIN) // with EAGAIN the process exists, but its queue is full and the packet is lost
}

// parseForwarded decodes a message that forward has written into m, and reports whether the message was valid.
func parseForwarded(p []byte, m *ipv4.Message) bool {
	if len(p) < 20 {
		return false
	}
	from := netip.AddrPortFrom(netip.AddrFrom16([16]byte(p)), binary.BigEndian.Uint16(p[16:]))
	control := int(binary.BigEndian.Uint16(p[18:]))
	p = p[20:]
	hasPacket := len(p) > control
	if !hasPacket || control > len(m.OOB) || len(p)-control > len(m.Buffers[0]) {
		return false
	}
	m.NN, m.N, m.Addr = copy(m.OOB, p[:control]), copy(m.Buffers[0], p[control:]), net.UDPAddrFromAddrPort(from)
	return true
}

// leave stops reading the UDP socket, because a new process has taken it over.
func (s *socket) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readStopped = true
	s.UDPConn.SetReadDeadline(time.Unix(1, 0))
}

// SetReadDeadline is called by quic-go when it wants to read no more.
func (s *socket) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.IsZero() || s.ended {
		return nil
	}
	s.ended = true
	close(s.closed)
	return s.UDPConn.SetReadDeadline(time.Unix(1, 0))
}

// Close implements net.PacketConn.
func (s *socket) Close() error { return errors.Join(s.relay.Close(), s.UDPConn.Close()) }

// name returns the address at which the process listens for packets, in its network namespace.
func (p processID) name() string { return "@tandem-http3-" + hex.EncodeToString(p[:]) }

// A connection id begins with a processID, which says where the connection is served: 4 bytes name the node, and 4 the
// process on that node. The rest of the id is random.
const (
	idNode    = 4
	idProcess = 8
	idLength  = 16
)

type processID [idProcess]byte

func (p processID) node() [idNode]byte { return [idNode]byte(p[:]) }

// newProcessID returns an id for this process: the node's bytes, followed by random bytes.
func newProcessID(node [idNode]byte) (p processID) {
	rand.Read(p[copy(p[:], node[:]):])
	return p
}

// GenerateConnectionID implements quic.ConnectionIDGenerator.
func (p processID) GenerateConnectionID() (quic.ConnectionID, error) {
	var id [idLength]byte
	rand.Read(id[copy(id[:], p[:]):])
	return quic.ConnectionIDFromBytes(id[:]), nil
}

// ConnectionIDLen implements quic.ConnectionIDGenerator.
func (p processID) ConnectionIDLen() int { return idLength }

// processOf returns the process that has a packet's connection, if the connection id has our format (RFC 8999). A
// client chooses the id of its first packet itself, so that id names one of our processes only by chance.
func processOf(packet []byte) (p processID, ok bool) {
	at := 1 // the offset of the connection id in a short header
	if len(packet) > 0 && packet[0]&0x80 != 0 {
		if at = 6; len(packet) < at || packet[at-1] != idLength {
			return p, false
		}
	}
	if len(packet) < at+idLength {
		return p, false
	}
	return processID(packet[at:]), true
}
