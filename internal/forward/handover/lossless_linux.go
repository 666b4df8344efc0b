package handover

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/packet"
	"github.com/tandem-lb/tandem/internal/forward/segment"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// LosslessConfig names the two nodes of a self-test.
type LosslessConfig struct {
	Device string       // the VIPs' interface
	Own    []netip.Addr // this node's own addresses on it: one for each address family of the VIPs
	Peers  []netip.Addr // the same for the peer
}

// Lossless finds out whether the VIPs can move from this node to the peer without loss. After such a move,
// packets that the peer forwards must arrive here. Lossless sends a few packets of a made-up connection to the
// peer, and watches for their return. The peer forwards them by a table of their own, in the same way as a
// client's packets. ask must bring the request to the peer's Reflect and its reply back, and return when its
// context ends. It is called once for each address family, on another goroutine. The test takes milliseconds,
// and one or two seconds for a family that fails. Sockets are opened in the calling thread's network namespace.
// Lossless needs CAP_NET_ADMIN and CAP_NET_RAW. It disturbs nothing, since only packets of a port that it
// reserves are forwarded.
//
// To know that both nodes can forward to each other, run the test on both.
func Lossless(ctx context.Context, cfg LosslessConfig, request func(context.Context, ProbeRequest) (ProbeReply, error)) Report {
	r := Report{RTT: make(map[string]time.Duration)}
	r.Why = append(r.Why, Obstacles(cfg.Device, cfg.Peers...)...)
	if len(cfg.Own) == 0 {
		r.Why = append(r.Why, "this node has no address of its own on "+cfg.Device)
	}
	for _, own := range unmapped(cfg.Own) {
		family := "IPv4"
		if own.Is6() {
			family = "IPv6"
		}
		peer, ok := Config{Peers: unmapped(cfg.Peers)}.peerOf(own)
		if !ok {
			r.Why = append(r.Why, "the peer has no "+family+" address")
			continue
		}
		rtt, reply, err := probe(ctx, cfg.Device, own, peer, request)
		for _, o := range reply.Obstacles {
			r.Why = append(r.Why, "the peer says: "+o)
		}
		if err != nil {
			r.Why = append(r.Why, family+": "+err.Error())
			r.Unanswered = r.Unanswered || errors.Is(err, context.DeadlineExceeded)
			continue
		}
		r.RTT[family] = rtt
	}
	slices.Sort(r.Why)
	r.Why = slices.Compact(r.Why) // the peer gives the same reasons for each family
	return r
}

// probe sends probes to the peer until one has come back and the peer has answered.
func probe(ctx context.Context, device string, own, peer netip.Addr, request func(context.Context, ProbeRequest) (ProbeReply, error)) (rtt time.Duration, reply ProbeReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*probeTime)
	defer cancel()
	held, port, err := reservePort(own)
	if err != nil {
		return 0, reply, err
	}
	defer unix.Close(held)
	req := ProbeRequest{From: own, To: peer, Port: port}
	if err := req.valid(); err != nil {
		return 0, reply, err
	}
	if err := tryReflect(device, req); err != nil {
		return 0, reply, err
	}
	p, err := newProber(device, req)
	if err != nil {
		return 0, reply, err
	}
	defer p.close()
	type answer struct {
		ProbeReply
		error
	}
	answered := make(chan answer, 1)
	go func() {
		reply, err := request(ctx, req)
		answered <- answer{reply, err}
	}()
	for ctx.Err() == nil {
		select {
		case a := <-answered:
			if a.error == nil && a.Forwarded > 0 && !p.returned { // on a busy machine the answer may be seen before the probe
				err = p.round()
			}
			return p.result(a.ProbeReply, cmp.Or(a.error, err))
		default:
		}
		if err = p.round(); err != nil {
			break
		}
	}
	cancel()
	a := <-answered
	return 0, a.ProbeReply, cmp.Or(err, fmt.Errorf("the peer has not answered: %w", ctx.Err()))
}

// reservePort reserves a port of this node, so that no connection uses it meanwhile.
func reservePort(own netip.Addr) (fd int, port uint16, err error) {
	var sa unix.Sockaddr = &unix.SockaddrInet6{Addr: own.As16()}
	family := unix.AF_INET6
	if own.Is4() {
		family, sa = unix.AF_INET, &unix.SockaddrInet4{Addr: own.As4()}
	}
	fd, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, 0, fmt.Errorf("reserve a port: %w", err)
	}
	bound := unix.Sockaddr(nil)
	if err = unix.Bind(fd, sa); err == nil {
		bound, err = unix.Getsockname(fd)
	}
	if err != nil {
		unix.Close(fd)
		return -1, 0, fmt.Errorf("reserve a port of %v: %w", own, err)
	}
	switch b := bound.(type) {
	case *unix.SockaddrInet4:
		port = uint16(b.Port)
	case *unix.SockaddrInet6:
		port = uint16(b.Port)
	}
	return fd, port, nil
}

// prober sends probes and watches for their return at the interface. An ordinary socket would not see them: the
// IP stack drops incoming packets with the node's own address as their source.
type prober struct {
	req      ProbeRequest
	index    int
	own      net.HardwareAddr
	raw      *rawIP
	wire     *packet.Conn
	nonce    uint32
	buf      []byte
	sent     []time.Time // when probe number i left
	rtt      time.Duration
	returned bool
}

func newProber(device string, req ProbeRequest) (*prober, error) {
	ifi, err := hostnet.LinkByName(device)
	if err != nil {
		return nil, fmt.Errorf("device %s: %w", device, err)
	}
	filter, etherType, err := probeFilter(req)
	if err != nil {
		return nil, err
	}
	p := &prober{req: req, index: ifi.Index, own: ifi.HardwareAddr, nonce: rand.Uint32(), buf: make([]byte, 2048)}
	if p.wire, err = packet.Listen(&ifi.Interface, packet.Raw, etherType, &packet.Config{Filter: filter}); err != nil {
		return nil, fmt.Errorf("packet socket on %s (this needs CAP_NET_RAW): %w", device, err)
	}
	if p.raw, err = openRawIP(); err != nil {
		p.wire.Close()
		return nil, err
	}
	return p, nil
}

func (p *prober) close() {
	p.wire.Close()
	p.raw.close()
}

func (p *prober) send(count int) error {
	from := netip.AddrPortFrom(p.req.From, p.req.Port)
	to := netip.AddrPortFrom(p.req.To, p.req.Port)
	for range count {
		probe := segment.Build(from, to, segment.SYN, p.nonce, uint32(len(p.sent)))
		p.sent = append(p.sent, time.Now())
		if err := p.raw.send(probe, p.req.To, p.index); err != nil {
			return fmt.Errorf("send to the peer: %w", err)
		}
	}
	return nil
}

// round sends one probe, and waits a little for any probe to come back. When the first one does, round sends the rest
// of enoughProbes at once, so that the peer need not wait for them.
func (p *prober) round() error {
	end := time.Now().Add(probeEvery)
	if err := p.send(1); err != nil {
		return err
	}
	if err := p.wire.SetReadDeadline(end); err != nil {
		return err
	}
	for {
		n, _, err := p.wire.ReadFrom(p.buf)
		var t interface{ Timeout() bool }
		if errors.As(err, &t) && t.Timeout() {
			return nil
		}
		if err != nil {
			return fmt.Errorf("listen on the interface: %w", err)
		}
		if number, ok := p.decode(p.buf[:n]); ok && !p.returned && number < len(p.sent) {
			p.returned, p.rtt = true, time.Since(p.sent[number])
			if err := p.send(enoughProbes - 1); err != nil {
				return err
			}
		}
	}
}

// decode returns the number of the probe in a frame. It ignores frames that this node has sent.
func (p *prober) decode(frame []byte) (number int, ok bool) {
	const etherLen = 14
	seq := etherLen + segment.Header4 + 4
	if p.req.From.Is6() {
		seq = etherLen + segment.Header6 + 4
	}
	if len(frame) < seq+8 || slices.Equal(frame[etherSource:etherSource+6], p.own) {
		return 0, false
	}
	if be32(frame[seq:]) != p.nonce {
		return 0, false
	}
	return int(be32(frame[seq+4:])), true
}

// result combines what both sides have seen.
func (p *prober) result(reply ProbeReply, err error) (time.Duration, ProbeReply, error) {
	switch {
	case err != nil:
		return 0, reply, fmt.Errorf("the peer cannot forward: %w", err)
	case reply.Forwarded == 0:
		return 0, reply, errors.New("the peer has seen no probe: is a filter between the nodes?")
	case !p.returned:
		return 0, reply, fmt.Errorf("the peer has forwarded %s and none came back: "+
			"a switch or hypervisor between the nodes seems to filter source addresses", plural.Count(reply.Forwarded, "probe"))
	}
	return p.rtt, reply, nil
}

// Reflect does the peer's part in Lossless. It forwards packets of the request's one connection, and nothing
// else, back to the node that sent them. It ends once it has forwarded enoughProbes, or after a second. own are this
// node's addresses on the device. Call it only for requests of authenticated peers, and one at a time. When it
// returns, the table is gone.
func Reflect(ctx context.Context, device string, own []netip.Addr, req ProbeRequest) (reply ProbeReply, err error) {
	if err := req.valid(); err != nil {
		return reply, err
	}
	if own = unmapped(own); !slices.Contains(own, req.To) || slices.Contains(own, req.From) {
		return reply, fmt.Errorf("handover: a probe from %v to %v is not for this node", req.From, req.To)
	}
	reply.Obstacles = Obstacles(device, req.From)
	t, err := openReflect(device, req)
	if err != nil {
		return reply, err
	}
	reply.Forwarded, err = t.await(ctx)
	return reply, errors.Join(err, t.Close(), t.verifyGone())
}

// await waits until the table has forwarded enoughProbes, or probeTime is over, and returns how many it has forwarded.
func (t *Table) await(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	for {
		st, err := t.Stats()
		if err != nil || st.Forwarded >= enoughProbes {
			return st.Forwarded, err
		}
		select {
		case <-ctx.Done():
			return st.Forwarded, nil
		case <-time.After(probeEvery / 4):
		}
	}
}

// tryReflect makes the table that the peer will be asked for on this node, and removes it. If this kernel
// cannot do it, it could not do it for the peer either.
func tryReflect(device string, req ProbeRequest) error {
	t, err := openReflect(device, req)
	if err != nil {
		return err
	}
	return errors.Join(t.Close(), t.verifyGone())
}

// reflectPrefix begins the names of the tables of self-tests.
const reflectPrefix = TablePrefix + "probe_"

// openReflect makes a table for the probe alone:
//
//	ip saddr FROM ip daddr TO tcp sport PORT tcp dport PORT counter fwd ip to FROM device DEVICE
func openReflect(device string, req ProbeRequest) (*Table, error) {
	ifi, err := hostnet.LinkByName(device)
	if err != nil {
		return nil, fmt.Errorf("handover: device %s: %w", device, err)
	}
	conn, err := nft.Open()
	if err != nil {
		return nil, fmt.Errorf("handover: %w", err)
	}
	f := familyOf(req.To)
	t, err := commitTable(conn, reflectPrefix, func(b *nft.Batch, name string, p nft.Protection) {
		b.Table(nft.Netdev, name, p.Transient())
		b.SubChain(nft.Netdev, name, chainTCP+f.Name)
		b.Rule(nft.Netdev, name, chainTCP+f.Name, nft.Count, nft.ForwardTo(ifi.Index, req.From))
		b.Chain(nft.Netdev, name, nft.Chain{Name: chainIngress, Hook: nft.HookIngress, Device: device})
		b.Rule(nft.Netdev, name, chainIngress, f.to(req.To, unix.IPPROTO_TCP),
			nft.Equal(nft.NetworkHeader, f.Source.Offset, req.From.AsSlice()),
			nft.Equal(nft.TransportHeader, 0, slices.Concat(nft.Port(req.Port), nft.Port(req.Port))),
			nft.Goto(chainTCP+f.Name))
	})
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("handover: forward on %s: %w", device, err)
	}
	return t, nil
}

// verifyGone checks whether the kernel has really removed a closed table.
func (t *Table) verifyGone() error {
	conn, err := nft.Open()
	if err != nil {
		return fmt.Errorf("handover: %w", err)
	}
	defer conn.Close()
	tables, err := conn.Tables()
	if err != nil {
		return fmt.Errorf("handover: %w", err)
	}
	if slices.ContainsFunc(tables, func(x nft.Table) bool { return x.Family == nft.Netdev && x.Name == t.name }) {
		return fmt.Errorf("handover: table %s is still there after its removal", t.name)
	}
	return nil
}

// probeFilter selects packets that may be our probes: TCP, with both ports right.
func probeFilter(req ProbeRequest) (filter []bpf.RawInstruction, etherType int, err error) {
	const etherLen = 14
	etherType, protocol, ports := unix.ETH_P_IP, uint32(etherLen+9), uint32(etherLen+segment.Header4)
	if req.From.Is6() {
		etherType, protocol, ports = unix.ETH_P_IPV6, etherLen+6, etherLen+segment.Header6
	}
	filter, err = bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: protocol, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_TCP, SkipTrue: 3},
		bpf.LoadAbsolute{Off: ports, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(req.Port)<<16 | uint32(req.Port), SkipTrue: 1},
		bpf.RetConstant{Val: 256},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return nil, 0, fmt.Errorf("handover: filter: %w", err)
	}
	return filter, etherType, nil
}

func be32(b []byte) uint32 { return binary.BigEndian.Uint32(b) }
