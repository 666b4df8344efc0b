package keeper

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// This file is the network of a [site]: datagrams, connections and ARP frames.

// subnet is a way between the balancers. It is the second byte of their addresses there.
type subnet byte

const (
	frontNet subnet = 77 + iota // the VIP's segment
	backNet
	membersNet // apps that relay questions
)

func subnetAt(a netip.Addr) subnet { return subnet(a.As4()[1]) }

// The ports from which a balancer asks on the VIP's segment, and by way of members.
const wirePort, relayPort = 1, 2

var witnessAddr = netip.MustParseAddr("10.77.0.99")

// port is the state of a balancer's port on the VIP's segment. The zero value works.
type port struct {
	mute, deaf bool
	apart      bool // its switch has lost the uplink: some hosts still answer, but no balancer or client does
}

var dead = port{mute: true, deaf: true}

func (b *balancer) addrOn(n subnet) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(n), 0, byte(b.station.Interface().Index)})
}

// balancerAt returns who gets the packets for an address, or nil.
func (s *site) balancerAt(a netip.Addr) *balancer {
	for _, b := range s.all {
		if a == b.addrOn(subnetAt(a)) || a == viptest.VIP4 && b == s.announcer && b.hasVIP() {
			return b
		}
	}
	return nil
}

// carries reports whether a frame gets from one balancer to another.
func (s *site) carries(n subnet, from, to *balancer) bool {
	switch {
	case s.split, s.noDirect && n != membersNet, from.unpowered, to.unpowered, from.frozen:
		return false
	case s.twoNetworks && n != frontNet:
		return true
	}
	return !from.front.mute && !to.front.deaf && !from.front.apart && !to.front.apart
}

// delivers is carries for IP.
func (s *site) delivers(n subnet, from, to *balancer) bool {
	return to != nil && s.carries(n, from, to) && !from.dropsAll && !to.dropsAll
}

// connects is delivers in both directions.
func (s *site) connects(n subnet, a, b *balancer) bool {
	return s.delivers(n, a, b) && s.delivers(n, b, a)
}

type datagram struct {
	body []byte
	from netip.AddrPort
}

// sendUDP sends a datagram from a port of a keeper. Any goroutine may call it.
func (k *keeperRun) sendUDP(port uint16, body []byte, to netip.AddrPort) {
	b, s, n := k.on, k.on.site, subnetAt(to.Addr())
	d := datagram{slices.Clone(body), netip.AddrPortFrom(b.addrOn(n), port)}
	s.after(latency, func() {
		switch peer := s.balancerAt(to.Addr()); {
		case k.killed:
		case to.Addr() == witnessAddr:
			b.askWitness(d.body, to)
		case peer != b && s.delivers(n, b, peer) && !peer.off:
			s.travel(func() { peer.receiveUDP(to.Port(), d) }, s.way(n, b, peer)...)
		}
	})
}

func (b *balancer) receiveUDP(port uint16, d datagram) {
	switch port {
	case wirePort:
		offer(b.answers, d)
	case relayPort:
		asked := b.site.balancerAt(d.from.Addr()).addrOn(frontNet)
		b.control.say(&ipc.RelayAnswer{To: netip.AddrPortFrom(asked, d.from.Port()), Datagram: d.body})
	default:
		offer(b.adverts, d)
		b.loop.host.alarm.Ring()
	}
}

// offer drops what a queue has no room for.
func offer[T any](queue chan T, v T) {
	select {
	case queue <- v:
	default:
	}
}

func (b *balancer) askWitness(body []byte, at netip.AddrPort) {
	s := b.site
	request, key, err := quorum.OpenRequest(body, [][]byte{quorum.Key(s.config.Cluster.BalancerKeys[0], "witness")})
	if err != nil || b.front != (port{}) || b.dropsAll {
		return
	}
	if vote, ok := s.witness.Answer(time.Now(), request); ok {
		s.after(latency, func() { b.receiveUDP(at.Port(), datagram{vote.Seal(key), at}) })
	}
}

// fakeNetwork is the [peers.Network] of one run of a keeper.
type fakeNetwork struct{ k *keeperRun }

func (n fakeNetwork) ListenAdverts(port uint16) (peers.Socket, error) {
	return fakeSocket{n.k, port}, nil
}
func (n fakeNetwork) OpenWire(string) (peers.Wire, error) { return fakeQuerySocket(n), nil }

func (n fakeNetwork) ListenChannel(uint16) (net.Listener, error) {
	ctx, stop := context.WithCancel(n.k.life)
	n.k.listener = &fakeListener{make(chan net.Conn, peers.Max), ctx, stop}
	return n.k.listener, nil
}

func (fakeNetwork) InOwnSubnet(netip.Addr) bool { return true }

func (n fakeNetwork) DialChannel(ctx context.Context, to netip.AddrPort, timeout time.Duration) (net.Conn, error) {
	b, s, via := n.k.on, n.k.on.site, subnetAt(to.Addr())
	var conn net.Conn
	refused := false
	s.await(2*latency, func() {
		switch peer := s.balancerAt(to.Addr()); {
		case !s.connects(via, b, peer):
		case peer.off || peer.listener.open.Err() != nil:
			refused = true
		default:
			conn = s.connect(via, b, peer)
		}
	})
	if refused {
		return nil, unix.ECONNREFUSED
	}
	if conn != nil {
		return conn, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	<-ctx.Done()
	return nil, ctx.Err()
}

// connect makes a connection, and returns the end of the balancer that has asked for it.
func (s *site) connect(n subnet, from, to *balancer) net.Conn {
	client, near := net.Pipe()
	server, far := net.Pipe()
	go s.stream(near, far, n, from, to)
	go s.stream(far, near, n, to, from)
	offer[net.Conn](to.listener.accepted, acceptedConn{server, from.addrOn(n)})
	return client
}

// stream carries one direction of a connection, and its end. As TCP does, it sends again after ever longer pauses.
func (s *site) stream(from, to net.Conn, via subnet, sender, receiver *balancer) {
	const firstRetry, lastRetry = 200 * time.Millisecond, 3200 * time.Millisecond
	defer to.Close()
	for buf := make([]byte, 4096); ; {
		n, err := from.Read(buf)
		var delay time.Duration
		for pause, passed := latency, false; !passed; pause = min(max(2*pause, firstRetry), lastRetry) {
			if !s.await(pause, func() {
				passed = s.connects(via, sender, receiver)
				delay = delayOf(s.way(via, sender, receiver)...)
			}) {
				return
			}
		}
		if delay > 0 && !s.await(delay, func() {}) {
			return
		}
		if err == nil {
			_, err = to.Write(buf[:n])
		}
		if err != nil {
			return
		}
	}
}

type acceptedConn struct {
	net.Conn
	from netip.Addr
}

func (c acceptedConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: c.from.AsSlice()} }

type fakeListener struct {
	accepted chan net.Conn
	open     context.Context
	stop     context.CancelFunc
}

func (l *fakeListener) Addr() net.Addr { return new(net.TCPAddr) }
func (l *fakeListener) Close() error   { l.stop(); return nil }

func (l *fakeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

// fakeSocket has no multicast, so the balancers find each other by join.
type fakeSocket struct {
	k    *keeperRun
	port uint16
}

func (s fakeSocket) Send(b []byte, to netip.AddrPort) error { s.k.sendUDP(s.port, b, to); return nil }
func (s fakeSocket) Reply(b []byte, to netip.AddrPort)      { s.k.sendUDP(s.port, b, to) }
func (fakeSocket) Join(string, netip.Addr) error            { return nil }
func (fakeSocket) Leave(int)                                {}
func (fakeSocket) Close() error                             { return nil }

func (s fakeSocket) Poll() ([]byte, netip.AddrPort, bool) {
	select {
	case d := <-s.k.adverts:
		return d.body, d.from, true
	default:
		return nil, netip.AddrPort{}, false
	}
}

type fakeQuerySocket struct{ k *keeperRun }

func (s fakeQuerySocket) Send(b []byte, to netip.AddrPort) { s.k.sendUDP(wirePort, b, to) }
func (fakeQuerySocket) Bind(string) error                  { return nil }
func (fakeQuerySocket) Close() error                       { return nil }

func (s fakeQuerySocket) Serve(ctx context.Context, handle func([]byte, netip.AddrPort)) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case d := <-s.k.answers:
			handle(d.body, d.from)
		}
	}
}

// wire is a balancer's vip.Wire, behind its port.
type wire struct {
	vip.Wire
	b     *balancer
	heard chan vip.Frame
}

func (w *wire) Heard() <-chan vip.Frame { return w.heard }

func (w *wire) Run(ctx context.Context) error {
	go w.Wire.Run(ctx)
	for {
		select {
		case <-ctx.Done():
			return nil
		case f := <-w.Wire.Heard():
			w.b.site.after(latency, func() {
				w.b.site.travel(func() {
					if f.At = time.Now(); w.hears(f) {
						offer(w.heard, f)
					}
				}, w.wayOf(f)...)
			})
		}
	}
}

// wayOf returns the cables that delay a frame on the segment. A peer's kernel answers there at once, so its cable counts
// here for both the request and the reply.
func (w *wire) wayOf(f vip.Frame) []stalls {
	for _, peer := range w.b.site.all {
		if f.Direct && slices.Equal(f.Source, peer.station.Interface().MAC) {
			return []stalls{peer.cable.in, peer.cable.out, w.b.cable.in}
		}
	}
	return []stalls{w.b.cable.in}
}

func (w *wire) hears(f vip.Frame) bool {
	b, s := w.b, w.b.site
	for _, peer := range s.all {
		if slices.Equal(f.Source, peer.station.Interface().MAC) {
			// The segment knows nothing of faults, so a kernel there answers even a request that has not reached it.
			return s.carries(frontNet, peer, b) && (!f.Direct || s.carries(frontNet, b, peer))
		}
	}
	return !b.front.deaf
}

func (w *wire) send(f func()) error {
	w.b.site.after(latency, func() {
		if !w.b.front.mute && !w.b.frozen && !w.b.stalled {
			w.b.site.travel(f, w.b.cable.out)
		}
	})
	return nil
}

func (w *wire) Ask(_ context.Context, addr netip.Addr) error {
	return w.send(func() { _ = w.Wire.Ask(context.Background(), addr) })
}

func (w *wire) Answer(_ context.Context, question vip.Frame) error {
	return w.send(func() { _ = w.Wire.Answer(context.Background(), question) })
}

func (w *wire) Announce(_ context.Context, addr netip.Addr) error {
	return w.send(func() {
		s := w.b.site
		if w.Wire.Announce(context.Background(), addr) != nil || w.b.front.apart {
			return
		}
		if s.announcer != w.b {
			s.moves++
		}
		if s.announcer = w.b; !s.staleARP {
			s.owner = w.b
		}
	})
}
