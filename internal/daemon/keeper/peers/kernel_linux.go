package peers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/sys/alarm"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/rawudp"
	"github.com/tandem-lb/tandem/internal/sys/subnets"
)

// Kernel is the [Network] of this host.
type Kernel struct {
	Alarm *alarm.Alarm // goes off when an advert arrives; may be nil
}

// InOwnSubnet implements [Network].
func (Kernel) InOwnSubnet(addr netip.Addr) bool { return subnets.Contain(addr) }

// ListenChannel implements [Network].
func (Kernel) ListenChannel(port uint16) (net.Listener, error) {
	return net.Listen("tcp", fmt.Sprintf(":%d", port))
}

// DialChannel implements [Network].
func (Kernel) DialChannel(ctx context.Context, to netip.AddrPort, timeout time.Duration) (net.Conn, error) {
	d := net.Dialer{Timeout: timeout, KeepAlive: 15 * time.Second, Control: endIfUnanswered}
	return d.DialContext(ctx, "tcp", to.String())
}

// endIfUnanswered makes a connection end if the peer's kernel does not acknowledge what was sent. After a network
// failure TCP would stay silent for about as long again, and a planned switch meanwhile would lose connections.
func endIfUnanswered(_, _ string, conn syscall.RawConn) error {
	var failed error
	err := conn.Control(func(fd uintptr) {
		failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(channelHello.Milliseconds()))
	})
	return errors.Join(err, failed)
}

// udpSocket is one socket for both address families. The runtime does not poll it, since that would wake a thread for
// each datagram sent.
type udpSocket struct {
	file  *os.File
	raw   syscall.RawConn // of file
	only4 bool
	in    receiver
}

// isOnly4 reports whether a socket is IPv4 only, because the host has no IPv6.
func isOnly4(conn *net.UDPConn) bool { return conn.LocalAddr().(*net.UDPAddr).IP.To4() != nil }

func listenAdverts(port uint16) (*net.UDPConn, error) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{Port: int(port)})
	if err != nil {
		return nil, fmt.Errorf("adverts: %w; is another tandem lb at work on this host? advert_port changes the port", err)
	}
	return conn, nil
}

// Free returns an error if the port for adverts is taken.
func Free(port uint16) error {
	conn, err := listenAdverts(port)
	if err != nil {
		return err
	}
	return conn.Close()
}

// ListenAdverts implements [Network].
func (k Kernel) ListenAdverts(port uint16) (Socket, error) {
	conn, err := listenAdverts(port)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	s := &udpSocket{only4: isOnly4(conn), in: newReceiver()}
	if s.file, err = unpolled(conn); err != nil {
		return nil, fmt.Errorf("adverts: %w", err)
	}
	if s.raw, err = s.file.SyscallConn(); err == nil && k.Alarm != nil {
		err = k.Alarm.Watch(s.raw, unix.EPOLLIN)
	}
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("adverts: %w", err)
	}
	// If this fails, questions are answered from the address that the kernel chooses.
	s.control(func(fd uintptr) { _ = rawudp.ReportDestinations(fd, s.only4) })
	return s, nil
}

func (s *udpSocket) Close() error { return s.file.Close() }

// control calls f with the socket's descriptor, unless it is closed. Unlike raw.Control, it leaves f on the stack.
func (s *udpSocket) control(f func(fd uintptr)) {
	if raw, err := s.file.SyscallConn(); err == nil {
		raw.Control(f)
	}
}

// unpolled returns a copy of the socket that the runtime does not poll. The caller must close conn.
func unpolled(conn *net.UDPConn) (*os.File, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var (
		fd     int
		failed error
	)
	err = raw.Control(func(old uintptr) { fd, failed = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 0) })
	if err = errors.Join(err, failed); err != nil {
		return nil, err
	}
	if err := unix.SetNonblock(fd, false); err != nil { // NewFile makes the runtime poll non-blocking files
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "adverts"), nil
}

func (s *udpSocket) Poll() (b []byte, from netip.AddrPort, ok bool) {
	const maxErrors = 1024 // each is an ICMP error for an earlier datagram; the socket still works
	s.control(func(fd uintptr) {
		for i := 0; !ok && i < maxErrors && s.in.receive(fd); i++ {
			ok = s.in.errno == 0
		}
	})
	if !ok {
		return nil, from, false
	}
	return s.in.buf[:s.in.n], s.in.from(), true
}

func (s *udpSocket) Send(b []byte, to netip.AddrPort) error {
	err := os.ErrClosed
	s.control(func(fd uintptr) { err = write(fd, s.only4, b, to) })
	return err
}

func (s *udpSocket) Reply(b []byte, to netip.AddrPort) {
	errno := unix.EBADF
	s.control(func(fd uintptr) { errno = rawudp.Reply(fd, b, s.in.sender, s.in.at) })
	if errno != 0 {
		s.Send(b, to)
	}
}

// write sends a datagram without waiting. If the kernel has no room, the datagram is lost. only4 says that the socket
// is IPv4 only.
func write(fd uintptr, only4 bool, b []byte, to netip.AddrPort) error {
	scope := uint32(0)
	if zone := to.Addr().Zone(); zone != "" {
		ifi, err := hostnet.LinkByName(zone)
		if err != nil {
			return err
		}
		scope = uint32(ifi.Index)
	}
	if errno := rawudp.Send(fd, only4, b, to, scope); errno != 0 {
		return errno
	}
	return nil
}

func (s *udpSocket) Join(ifname string, group netip.Addr) error {
	ifi, err := hostnet.LinkByName(ifname)
	if err != nil {
		return err
	}
	if group == helloGroup6 {
		return s.joinHello6(&ifi.Interface)
	}
	return s.joinHello(&ifi.Interface)
}

// joinHello6 is joinHello for helloGroup6.
func (s *udpSocket) joinHello6(ifi *net.Interface) error {
	return s.option(func(fd int) error {
		return errors.Join(
			unix.SetsockoptIPv6Mreq(fd, unix.IPPROTO_IPV6, unix.IPV6_JOIN_GROUP, &unix.IPv6Mreq{Multiaddr: helloGroup6.As16(), Interface: uint32(ifi.Index)}),
			unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_IF, ifi.Index),
			unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0),
			unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 1))
	})
}

// joinHello makes the socket receive from helloGroup on an interface, and send to it there.
func (s *udpSocket) joinHello(ifi *net.Interface) error {
	there := &unix.IPMreqn{Multiaddr: helloGroup.As4(), Ifindex: int32(ifi.Index)}
	return s.option(func(fd int) error {
		// This node need not hear itself. For a dual-stack socket, Linux applies IPv6's option to IPv4 as well. A host
		// without IPv6 does not have that option.
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0)
		return errors.Join(
			unix.SetsockoptIPMreqn(fd, unix.IPPROTO_IP, unix.IP_ADD_MEMBERSHIP, there),
			unix.SetsockoptIPMreqn(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_IF, &unix.IPMreqn{Ifindex: there.Ifindex}),
			unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_LOOP, 0),
			unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, 1))
	})
}

// Leave is needed since a socket can be in only 20 groups.
func (s *udpSocket) Leave(index int) {
	_ = s.option(func(fd int) error {
		_ = unix.SetsockoptIPv6Mreq(fd, unix.IPPROTO_IPV6, unix.IPV6_LEAVE_GROUP, &unix.IPv6Mreq{Multiaddr: helloGroup6.As16(), Interface: uint32(index)})
		return unix.SetsockoptIPMreqn(fd, unix.IPPROTO_IP, unix.IP_DROP_MEMBERSHIP, &unix.IPMreqn{Multiaddr: helloGroup.As4(), Ifindex: int32(index)})
	})
}

// option sets options of the socket.
func (s *udpSocket) option(set func(fd int) error) error {
	var failed error
	err := s.raw.Control(func(fd uintptr) { failed = set(int(fd)) })
	return errors.Join(err, failed)
}

// udpWire is a socket that is bound to an interface.
type udpWire struct {
	conn *net.UDPConn
	raw  syscall.RawConn // of conn
	in   receiver
}

// OpenWire implements [Network].
func (Kernel) OpenWire(ifname string) (Wire, error) {
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error { return bindToDevice(c, ifname) }}
	conn, err := lc.ListenPacket(context.Background(), "udp", ":0")
	if err != nil {
		return nil, fmt.Errorf("queries on %s: %w", ifname, err)
	}
	w := &udpWire{conn: conn.(*net.UDPConn), in: newReceiver()}
	if w.raw, err = w.conn.SyscallConn(); err != nil {
		return nil, errors.Join(fmt.Errorf("queries on %s: %w", ifname, err), conn.Close())
	}
	return w, nil
}

func bindToDevice(c syscall.RawConn, ifname string) error {
	var bound error
	err := c.Control(func(fd uintptr) { bound = unix.BindToDevice(int(fd), ifname) })
	return errors.Join(err, bound)
}

func (w *udpWire) Bind(ifname string) error { return bindToDevice(w.raw, ifname) }

func (w *udpWire) Close() error { return w.conn.Close() }

func (w *udpWire) Send(b []byte, to netip.AddrPort) {
	if raw, err := w.conn.SyscallConn(); err == nil { // unlike w.raw, it leaves the function on the stack
		raw.Control(func(fd uintptr) { write(fd, isOnly4(w.conn), b, to) })
	}
}

func (w *udpWire) Serve(ctx context.Context, handle func([]byte, netip.AddrPort)) error {
	defer context.AfterFunc(ctx, func() { w.conn.SetReadDeadline(time.Unix(1, 0)) })()
	for receive := w.in.receive; ; {
		switch err := w.raw.Read(receive); {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return fmt.Errorf("queries: %w", err)
		case w.in.errno == 0: // otherwise an ICMP error: the port is closed there
			handle(w.in.buf[:w.in.n], w.in.from())
		}
	}
}

// receiver receives datagrams, one at a time.
type receiver struct {
	buf    []byte
	n      int
	errno  syscall.Errno
	sender rawudp.Sender
	at     rawudp.Destination

	scope uint32 // interface of the last link-local sender
	zone  string // name of that interface
}

func newReceiver() receiver { return receiver{buf: make([]byte, election.MaxDatagram+1)} }

// receive reads one datagram from a socket. It returns false if there is none, and never waits.
func (r *receiver) receive(fd uintptr) bool {
	r.n, r.errno = rawudp.ReceiveAt(fd, r.buf, &r.sender, &r.at)
	return r.errno != unix.EAGAIN
}

// from returns the source address of the datagram.
func (r *receiver) from() netip.AddrPort {
	from := r.sender.AddrPort()
	id := r.sender.Scope()
	if id == 0 || !from.Addr().IsLinkLocalUnicast() {
		return from
	}
	if id != r.scope {
		r.scope, r.zone = id, strconv.Itoa(int(id))
		if ifi, err := hostnet.LinkByIndex(int(id)); err == nil {
			r.zone = ifi.Name
		}
	}
	return netip.AddrPortFrom(from.Addr().WithZone(r.zone), from.Port())
}
