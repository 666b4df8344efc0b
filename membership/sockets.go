package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/connlimit"
)

// socketTransport carries gossip over one TCP and one UDP socket of the same port. memberlist's own transport takes 64
// KiB of new memory for each datagram, however small. In an idle member, collecting that garbage would be the
// greatest cost.
type socketTransport struct {
	tcp       net.Listener
	udp       *net.UDPConn
	datagrams datagrams // reads from and writes to udp
	advertise netip.AddrPort
	turnsAway func(netip.Addr) bool // reports whether a sender's datagrams are to be dropped
	log       *slog.Logger

	packets chan *memberlist.Packet
	streams chan net.Conn

	ctx    context.Context // ends with Shutdown
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*socketTransport)(nil)

const (
	maxDatagram   = 64 << 10
	receiveBuffer = 2 << 20                // the UDP socket's buffer, for bursts in which hundreds of members gossip at once
	acceptPause   = 100 * time.Millisecond // the pause after a failed accept or read, as with too many open files
	portAttempts  = 10
)

// newSocketTransport binds TCP and UDP at bind.
func newSocketTransport(bind netip.AddrPort, advertise netip.Addr, streams *connlimit.Limiter, turnsAway func(netip.Addr) bool, log *slog.Logger) (*socketTransport, error) {
	tcp, udp, err := listenBoth(bind)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("%w at %v: another tandem, Docker Swarm or MetalLB may use it; choose another one: %w", ErrPortTaken, bind, err)
	case err != nil:
		return nil, fmt.Errorf("membership: cannot listen for gossip at %v: %w (is the address one of this host's?)", bind, err)
	}
	for size := receiveBuffer; udp.SetReadBuffer(size) != nil && size > maxDatagram; size /= 2 {
	}
	datagrams, err := newDatagrams(udp)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("membership: %w", err), tcp.Close(), udp.Close())
	}
	t := &socketTransport{
		tcp: streams.Listener(tcp), udp: udp, datagrams: datagrams, turnsAway: turnsAway, log: log,
		advertise: netip.AddrPortFrom(advertise, tcp.Addr().(*net.TCPAddr).AddrPort().Port()),
		packets:   make(chan *memberlist.Packet), streams: make(chan net.Conn),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.tasks.Go(t.accept)
	t.tasks.Go(t.receive)
	return t, nil
}

// listenBoth opens the TCP and the UDP socket on one port. If the kernel chooses the port for TCP, that port may be in
// use for UDP; listenBoth then tries again, up to portAttempts times.
func listenBoth(bind netip.AddrPort) (*net.TCPListener, *net.UDPConn, error) {
	for attempt := 1; ; attempt++ {
		tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(bind))
		if err != nil {
			return nil, nil, err
		}
		port := tcp.Addr().(*net.TCPAddr).AddrPort().Port()
		udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(bind.Addr(), port)))
		if err == nil {
			return tcp, udp, nil
		}
		tcp.Close()
		if bind.Port() != 0 || attempt == portAttempts {
			return nil, nil, err
		}
	}
}

func (t *socketTransport) accept() {
	for {
		conn, err := t.tcp.Accept()
		switch {
		case t.ctx.Err() != nil:
			if err == nil {
				conn.Close()
			}
			return
		case err != nil:
			t.log.Warn("a connection for gossip could not be accepted", "err", err)
			chans.Sleep(t.ctx, acceptPause)
			continue
		}
		select {
		case t.streams <- conn:
		case <-t.ctx.Done():
			conn.Close()
		}
	}
}

func (t *socketTransport) receive() {
	buf := make([]byte, maxDatagram)
	for {
		n, from, err := t.datagrams.read(buf)
		switch {
		case t.ctx.Err() != nil:
			return
		case err != nil:
			t.log.Warn("a datagram of gossip could not be received", "err", err)
			chans.Sleep(t.ctx, acceptPause)
			continue
		case n == 0, t.turnsAway(from.Addr()):
			continue
		}
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
		select {
		case t.packets <- p:
		case <-t.ctx.Done():
		}
	}
}

// FinalAdvertiseAddr returns the address that was passed to newSocketTransport, with the port that is bound.
func (t *socketTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.advertise.Addr().AsSlice(), int(t.advertise.Port()), nil
}

func (t *socketTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *socketTransport) StreamCh() <-chan net.Conn           { return t.streams }

// WriteTo sends a datagram.
func (t *socketTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends a datagram to a member.
func (t *socketTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	to, err := netip.ParseAddrPort(a.Addr)
	if err != nil {
		return time.Time{}, err
	}
	err = t.datagrams.write(b, netip.AddrPortFrom(to.Addr().Unmap(), to.Port()))
	return time.Now(), err
}

// DialTimeout connects to addr.
func (t *socketTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout connects to a member.
func (t *socketTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	return dialer.DialContext(t.ctx, "tcp", a.Addr)
}

// Shutdown ends connection attempts and closes the sockets.
func (t *socketTransport) Shutdown() error {
	t.cancel()
	err := errors.Join(t.tcp.Close(), t.udp.Close())
	t.tasks.Wait()
	return err
}
