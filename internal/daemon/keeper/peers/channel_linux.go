package peers

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/connlimit"
)

// The state channel is a TCP connection from each keeper to each other one, on the adverts' port. Both ends prove their
// identity. Then the one that connected may send messages (message_linux.go). The end of the connection is information,
// too (E7, signals). If a keeper has died, its kernel closes the connection and refuses the next one within a
// millisecond, long before an advert is missed. This is only a hint, since a firewall can do the same.
//
//	→ nonce 16
//	← boot 8 · nonce 16 · name (length 1) · tag 16 of the nonce asked with, and of all this
//	→ boot 8 · name (length 1) · tag 16 of the nonce answered with, and of all this
//	→ frames
const (
	channelNonce = 16
	channelTag   = 16 // HMAC-SHA256, truncated
	channelHello = 2 * time.Second
	// An active that ends without a channel to its peer breaks connections. So a peer that has just come back must be
	// reached quickly, and attempts are short and frequent.
	channelDial    = 250 * time.Millisecond // for one connection; attempts to a dead host take this long
	channelRedial  = 100 * time.Millisecond // between attempts to reach a peer that is not there
	channelRefusal = 100 * time.Millisecond // for the reconnect that tells a death from a cut
	channelTries   = 20                     // number of these reconnects, while a process may be dying
	channelPause   = 5 * time.Millisecond   // between them
	channelMax     = 2 * Max                // connections accepted at once: one from each peer, and as many handshakes

	// strangerTLSPerSecond limits the TLS connections from addresses of no known peer, since each one is an event for the
	// keeper's loop. A new balancer may connect before its first advert has arrived.
	strangerTLSPerSecond = 10
)

// ID identifies one run of a peer's keeper.
type ID struct {
	Node string
	Boot uint64
}

// Received is an event for the keeper's loop: a message from a peer.
type Received struct {
	From    ID
	Message Message
}

// CertPeer is an event for the keeper's loop: the process that orders certificates on another balancer has connected.
type CertPeer struct{ File *os.File }

// ApplyPeer is an event for the keeper's loop: another balancer has connected for 'tandem apply'.
type ApplyPeer struct{ File *os.File }

// Channel is this node's side of all state channels. Any goroutine may use it.
type Channel struct {
	network  Network
	node     string
	boot     uint64
	port     uint16
	keys     atomic.Pointer[[][]byte]
	applies  atomic.Bool  // this balancer takes part in 'tandem apply'
	listener net.Listener // accepts connections of limiter
	limiter  *connlimit.Limiter
	loop     Loop
	log      *slog.Logger
	timeouts timeouts

	strangerTLS  connlimit.Rate
	turnedAwayIn atomic.Int64 // the minute in which a refused host was last logged

	mu    sync.Mutex // protects what follows
	peers map[netip.AddrPort]context.CancelFunc
	up    map[netip.AddrPort]*peerConn // established connections
	ups   uint64                       // how often one has begun or ended

	advertised map[string]netip.Addr // by peer: the address in its adverts
}

// timeouts limit the steps of a connection.
type timeouts struct{ dial, hello, refusal time.Duration }

func openChannel(n Network, cfg Config, loop Loop, log *slog.Logger) (*Channel, error) {
	l, err := n.ListenChannel(cfg.Port)
	if err != nil {
		return nil, fmt.Errorf("state channel: %w; advert_port changes the port", err)
	}
	c := &Channel{
		network: n, node: cfg.Node, boot: cfg.Boot, port: cfg.Port, loop: loop, log: log,
		strangerTLS: connlimit.Rate{PerSecond: strangerTLSPerSecond},
		peers:       make(map[netip.AddrPort]context.CancelFunc), up: make(map[netip.AddrPort]*peerConn), advertised: make(map[string]netip.Addr),
		timeouts: timeouts{dial: channelDial, hello: channelHello, refusal: channelRefusal},
	}
	c.limiter = connlimit.New(connlimit.Config{
		Name: "state channel", Conns: channelMax, Known: c.isPeer, Log: log,
		Refuse: func(conn net.Conn) bool {
			// Keepers connect to each other's own addresses, so the VIPs need not offer this port to clients.
			return slices.Contains(cfg.VIPs, connlimit.Addr(conn.LocalAddr())) || c.turnsAway(connlimit.Addr(conn.RemoteAddr()))
		},
	})
	c.listener = c.limiter.Listener(l)
	c.keys.Store(&cfg.Keys)
	return c, nil
}

// isPeer reports whether this node sends adverts to addr.
func (c *Channel) isPeer(addr netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for peer := range c.peers {
		if peer.Addr().WithZone("") == addr {
			return true
		}
	}
	return false
}

// run accepts the peers' connections until ctx ends.
func (c *Channel) run(ctx context.Context) error {
	// The listener closes before the connections, so that a peer that connects again is refused.
	serving, endConns := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { c.listener.Close() })
	defer stop()
	var open sync.WaitGroup
	defer open.Wait()
	defer endConns()
	defer c.listener.Close()
	for {
		conn, err := c.listener.Accept()
		switch {
		case ctx.Err() != nil && err != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("state channel: %w", err)
		case err != nil:
			time.Sleep(10 * time.Millisecond) // out of descriptors, or the connection has already ended
			continue
		}
		open.Go(func() { c.serve(serving, conn.(*connlimit.Conn)) })
	}
}

// serve handles an incoming connection. Both sides prove their identity, and then the peer's messages are passed on.
func (c *Channel) serve(ctx context.Context, conn *connlimit.Conn) {
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	conn.SetDeadline(time.Now().Add(c.timeouts.hello))
	if beginsTLS(conn.Conn) {
		c.passOn(conn.Conn, func(f *os.File) any { return CertPeer{f} })
		return
	}
	var nonce, own [channelNonce]byte
	if _, err := io.ReadFull(conn, nonce[:]); err != nil {
		return
	}
	if string(nonce[:]) == ipc.ApplyPreface {
		if !c.applies.Load() {
			io.WriteString(conn, ipc.ApplyOff)
		} else if _, err := io.WriteString(conn, ipc.ApplyOn); err == nil {
			c.passOn(conn.Conn, func(f *os.File) any { return ApplyPeer{f} })
		}
		return
	}
	rand.Read(own[:])
	hello := binary.BigEndian.AppendUint64(nil, c.boot)
	hello = appendText(append(hello, own[:]...), c.node)
	if _, err := conn.Write(append(hello, channelMAC(c.firstKey(), nonce[:], hello)...)); err != nil {
		return
	}
	hello, name, tag, err := readHello(conn, 8)
	if err != nil {
		return
	}
	key, ok := c.keyOf(own[:], hello, tag)
	if !ok {
		c.log.Debug("state channel: who connected does not hold the balancer key", "from", conn.RemoteAddr())
		return
	}
	conn.SetAuthenticated()
	conn.SetDeadline(time.Time{})
	c.readLoop(conn, name, binary.BigEndian.Uint64(hello), newFrames(key, nonce[:], own[:]))
}

// readLoop passes on a peer's messages until the connection ends.
func (c *Channel) readLoop(conn net.Conn, node string, boot uint64, f *frames) {
	for {
		body, err := f.read(conn)
		var t Message
		if err == nil {
			t, err = parseMessage(body)
		}
		if errors.Is(err, errUnknownKind) {
			continue
		}
		beside := t.Probe != nil || t.Clients != nil || t.Idle != nil || t.Copies != nil || t.Reach != nil
		if err == nil && beside {
			err = c.loop.Bulk(ID{node, boot}, t)
		}
		switch {
		case errors.Is(err, ErrMalformed):
			c.log.Warn("closed the connection of a peer's keeper: its message is malformed", "peer", node, "err", err)
			return
		case err != nil:
			return
		}
		if !beside {
			c.loop.Emit(Received{ID{node, boot}, t})
		}
	}
}

// tlsRecordStart is the start of a TLS connection (RFC 8446, 5.1): a handshake, in a record of "TLS 1.0". The processes
// that order certificates talk TLS to each other on the same port (package acme). One nonce in 16 million starts with
// the same bytes; its keeper then greets again.
var tlsRecordStart = [3]byte{22, 3, 1}

// beginsTLS checks the first bytes without consuming them.
func beginsTLS(conn net.Conn) bool {
	sock, ok := conn.(*net.TCPConn)
	if !ok {
		return false
	}
	raw, err := sock.SyscallConn()
	if err != nil {
		return false
	}
	var first [len(tlsRecordStart)]byte
	err = raw.Read(func(fd uintptr) bool {
		_, _, err := unix.Recvfrom(int(fd), first[:], unix.MSG_PEEK)
		return !errors.Is(err, unix.EAGAIN)
	})
	return err == nil && first == tlsRecordStart
}

// SetApplies says whether connections for 'tandem apply' are passed on, or refused.
func (c *Channel) SetApplies(on bool) { c.applies.Store(on) }

// passOn passes a TLS connection to the process that it is for, by an event.
func (c *Channel) passOn(conn net.Conn, event func(*os.File) any) {
	if !c.isPeer(connlimit.Addr(conn.RemoteAddr())) && !c.strangerTLS.Allow(time.Now()) {
		c.limiter.Drop(conn, "too many TLS handshakes")
		return
	}
	if f, err := conn.(*net.TCPConn).File(); err == nil {
		c.loop.Emit(event(f))
	}
}

// IsFirst says whether this node's name comes first among the connected nodes.
func (c *Channel) IsFirst() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.up {
		if l.node < c.node {
			return false
		}
	}
	return true
}

func (c *Channel) firstKey() []byte {
	keys := *c.keys.Load()
	if len(keys) == 0 {
		return nil
	}
	return keys[0]
}

// keyOf returns the key that made the tag.
func (c *Channel) keyOf(nonce, hello, tag []byte) (key []byte, ok bool) {
	keys := *c.keys.Load()
	if len(keys) == 0 {
		keys = [][]byte{nil}
	}
	for _, key := range keys {
		if hmac.Equal(tag, channelMAC(key, nonce, hello)) {
			return key, true
		}
	}
	return nil, false
}

// readHello reads head bytes, a name and a tag. hello is everything except the tag.
func readHello(r io.Reader, head int) (hello []byte, name string, tag []byte, err error) {
	hello = make([]byte, head+1)
	if _, err := io.ReadFull(r, hello); err != nil {
		return nil, "", nil, err
	}
	n := int(hello[head])
	rest := make([]byte, n+channelTag)
	if _, err := io.ReadFull(r, rest); err != nil {
		return nil, "", nil, err
	}
	if n == 0 || n > election.MaxNameLen {
		return nil, "", nil, errors.New("a peer without a proper name")
	}
	return append(hello, rest[:n]...), string(rest[:n]), rest[n:], nil
}

// channelMAC returns the proof that hello answers nonce. Without a key it proves nothing.
func channelMAC(key, nonce, hello []byte) []byte {
	m := hmac.New(sha256.New, key)
	m.Write([]byte("tandem state channel"))
	m.Write(nonce)
	m.Write(hello)
	return m.Sum(nil)[:channelTag]
}

// follow keeps a connection to each of these peers, and to no other.
func (c *Channel) follow(peers map[netip.AddrPort]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p, cancel := range c.peers {
		if _, wanted := peers[p]; !wanted {
			cancel()
			delete(c.peers, p)
		}
	}
	for p := range peers {
		if c.peers[p] == nil {
			ctx, cancel := context.WithCancel(context.Background())
			c.peers[p] = cancel
			c.loop.Go(func(life context.Context) {
				defer context.AfterFunc(life, cancel)()
				c.watch(ctx, p)
			})
		}
	}
}

// watch connects to one peer again and again. It reports when an established connection has ended and a new one is
// refused.
func (c *Channel) watch(ctx context.Context, peer netip.AddrPort) {
	for ctx.Err() == nil {
		node, boot, err := c.connect(ctx, peer)
		if errors.Is(err, errSelf) {
			return
		}
		if err == nil && ctx.Err() == nil && c.refuses(ctx, peer) {
			c.log.Warn("the keeper of a peer is gone", "peer", node, "addr", peer.Addr())
			c.loop.Emit(election.Gone{Node: node, Boot: boot})
		}
		select {
		case <-ctx.Done():
		case <-time.After(channelRedial):
		}
	}
}

// errSelf says that a peer's address is this node's own. That happens if the only VIP is an IPv6 one and the list of
// balancers contains this node's IPv4 address.
var errSelf = errors.New("the peer is this node itself")

// connect stays connected to a peer. A nil error means that the peer proved its identity and that the connection has
// ended since.
func (c *Channel) connect(ctx context.Context, peer netip.AddrPort) (node string, boot uint64, err error) {
	conn, err := c.network.DialChannel(ctx, peer, c.timeouts.dial)
	if err != nil {
		return "", 0, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	conn.SetDeadline(time.Now().Add(c.timeouts.hello))
	met, err := c.handshake(conn)
	if err != nil {
		c.log.Debug("state channel", "peer", peer, "err", err)
		return "", 0, err
	}
	if met.node == c.node && met.boot == c.boot {
		return "", 0, errSelf
	}
	conn.SetDeadline(time.Time{})
	c.writeLoop(conn, peer, met)
	return met.node, met.boot, nil
}

func (c *Channel) setConnected(peer netip.AddrPort, l *peerConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ups++
	if l == nil {
		delete(c.up, peer)
		return
	}
	l.up = c.ups
	c.up[peer] = l
}

// connectedAt says whether the channel to a peer is established.
func (c *Channel) connectedAt(peer netip.AddrPort) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.up[peer] != nil
}

// Connected says whether the channel to this peer is established.
func (c *Channel) Connected(to ID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.connTo(to) != nil
}

// ConnectedRuns returns the boot id for each established channel to a node of this name, the youngest channel last.
func (c *Channel) ConnectedRuns(node string) (boots []uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range slices.SortedFunc(maps.Values(c.up), func(a, b *peerConn) int { return cmp.Compare(a.up, b.up) }) {
		if l.node == node {
			boots = append(boots, l.boot)
		}
	}
	return boots
}

// handshakeResult is what a peer has proved about itself.
type handshakeResult struct {
	node   string
	boot   uint64
	frames *frames
}

// identify opens the exchange on a connection that this node made, and returns the peer.
func (c *Channel) identify(conn net.Conn) (node string, boot uint64, err error) {
	met, err := c.handshake(conn)
	return met.node, met.boot, err
}

// handshake does the same as greet, and returns everything that the peer has said about itself.
func (c *Channel) handshake(conn net.Conn) (handshakeResult, error) {
	var nonce [channelNonce]byte
	rand.Read(nonce[:])
	if _, err := conn.Write(nonce[:]); err != nil {
		return handshakeResult{}, err
	}
	hello, name, tag, err := readHello(conn, 8+channelNonce)
	if err != nil {
		return handshakeResult{}, err
	}
	key, ok := c.keyOf(nonce[:], hello, tag)
	if !ok {
		return handshakeResult{}, errors.New("the peer does not hold the balancer key")
	}
	its := hello[8 : 8+channelNonce]
	own := appendText(binary.BigEndian.AppendUint64(nil, c.boot), c.node)
	if _, err := conn.Write(append(own, channelMAC(key, its, own)...)); err != nil {
		return handshakeResult{}, err
	}
	return handshakeResult{name, binary.BigEndian.Uint64(hello), newFrames(key, nonce[:], its)}, nil
}

// refuses says whether a peer's kernel refuses new connections. A dying process closes its sockets one after the other,
// so an attempt may still succeed although no answer will come.
func (c *Channel) refuses(ctx context.Context, peer netip.AddrPort) bool {
	for range channelTries {
		conn, err := c.network.DialChannel(ctx, peer, c.timeouts.refusal)
		if errors.Is(err, unix.ECONNREFUSED) {
			return true
		}
		if err == nil {
			conn.SetDeadline(time.Now().Add(c.timeouts.refusal))
			_, _, err = c.identify(conn)
			conn.Close()
			if err == nil {
				return false // the peer lives, and only the connection was cut
			}
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(channelPause):
		}
	}
	return false
}

// peerConn is an established connection with its queues of messages to send.
type peerConn struct {
	node string
	boot uint64
	up   uint64 // higher than for all earlier lines
	conn net.Conn
	out  chan []byte // message bodies
	bulk chan []byte // less urgent message bodies, which may be lost
}

// writeLoop sends the queued messages until the connection ends.
func (c *Channel) writeLoop(conn net.Conn, peer netip.AddrPort, met handshakeResult) {
	l := &peerConn{node: met.node, boot: met.boot, conn: conn, out: make(chan []byte, messageQueue), bulk: make(chan []byte, bulkQueue)}
	for _, t := range c.loop.FirstMessages() {
		l.enqueue(t)
	}
	c.setConnected(peer, l)
	c.loop.Emit(election.Linked{Node: met.node, Boot: met.boot, Up: true})
	defer func() {
		c.setConnected(peer, nil)
		c.loop.Emit(election.Linked{Node: met.node, Boot: met.boot})
	}()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		io.Copy(io.Discard, conn) // the peer sends nothing on this connection; this returns when it ends
	}()
	for {
		body := l.next(ended)
		if body == nil {
			return
		}
		conn.SetWriteDeadline(time.Now().Add(c.timeouts.hello))
		if _, err := conn.Write(met.frames.seal(body)); err != nil {
			conn.Close()
			<-ended
			return
		}
	}
}

// next waits for the next message, and returns nil at the end. The election's messages go before bulk.
func (l *peerConn) next(ended <-chan struct{}) []byte {
	select {
	case body := <-l.out:
		return body
	default:
	}
	select {
	case <-ended:
		return nil
	case body := <-l.out:
		return body
	case body := <-l.bulk:
		return body
	}
}

// enqueue queues a message, or drops it if the queue is full.
func (l *peerConn) enqueue(t Message) {
	select {
	case l.out <- appendMessage(nil, t):
	default:
	}
}

// Send sends a message to this peer, if there is a connection. It never blocks.
func (c *Channel) Send(to ID, t Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.connTo(to); l != nil {
		l.enqueue(t)
	}
}

// Broadcast sends a message to all connected peers, and returns how many of them did not get it. It never blocks.
func (c *Channel) Broadcast(t Message) (lost int) {
	body := appendMessage(nil, t)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.up {
		if l != c.connTo(ID{l.node, l.boot}) {
			continue
		}
		select {
		case l.bulk <- body:
		default:
			lost++
		}
	}
	return lost
}

// Flood sends a message to all peers by every network, since the usual one is in doubt. It never blocks.
func (c *Channel) Flood(t Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.up {
		l.enqueue(t)
	}
}

// connTo returns the connection to use for a peer, or nil. There is one for each network between the two. That to the
// address in the peer's adverts comes first: it is on the VIP's segment, without which no handover works anyway. Next is
// the youngest, since a peer with a new address may still have a connection to its previous one. The caller holds c.mu.
func (c *Channel) connTo(to ID) (best *peerConn) {
	for addr, l := range c.up {
		switch {
		case l.node != to.Node || l.boot != to.Boot:
		case addr.Addr() == c.advertised[to.Node]:
			return l
		case best == nil || l.up > best.up:
			best = l
		}
	}
	return best
}

// setAdvertised records the address in a peer's adverts.
func (c *Channel) setAdvertised(node string, addr netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.advertised[node]; known || len(c.advertised) < Max {
		c.advertised[node] = addr
	}
}

// Listeners returns how many connections to peers there are, and a number that changes whenever they do.
func (c *Channel) Listeners() (now int, ever uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.up), c.ups
}

// reconnect closes all connections and makes new ones, since this node has another address.
func (c *Channel) reconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.up {
		l.conn.Close()
	}
}

// renew closes the connections to earlier runs of a node. A node that lost its power never closed them, and TCP would
// take long to notice.
func (c *Channel) renew(node string, boot uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.up {
		if l.node == node && l.boot != boot {
			l.conn.Close()
		}
	}
}
