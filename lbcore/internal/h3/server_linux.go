// Package h3 speaks HTTP/3 (RFC 9114) with clients, by quic-go. Each client's connection becomes an HTTP/2 connection
// inside this process (the inner connection), which the proxy core serves like any other. So the same code handles a
// request, whatever protocol it came by. This package has no rules, logs or counters of its own.
package h3

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

const (
	// keepAlive is how often a silent client is pinged. deadAfter is how long a client may stay silent before its
	// connection is dropped.
	keepAlive = 15 * time.Second
	deadAfter = 40 * time.Second
	// closeTime bounds how long Close waits for responses under way. closeGrace is how long the last response gets to
	// reach its client.
	closeTime  = time.Second
	closeGrace = 100 * time.Millisecond
)

// Config is what a Server is made of.
type Config struct {
	// Socket is a bound UDP socket. The Server takes ownership of it.
	Socket *net.UDPConn
	// Node is part of the connection ids, so that packets can be forwarded to the node that has the connection.
	Node [4]byte
	// Secret must be the same on all nodes that may serve one address: see resetKey.
	Secret []byte
	// TLS returns the configuration for a handshake.
	TLS func(*tls.ClientHelloInfo) (*tls.Config, error)
	// Settings returns the settings for a new connection.
	Settings func() Settings
	// Open creates the inner connection for a client. The proxy core serves HTTP/2 at its other end.
	Open func(*Client) (*net.UnixConn, error)
	// Arriving counts the clients from their first packet until Open has returned. Servers may share it.
	Arriving *atomic.Int64
	// HandshakeFailed, if it is set, is called when a handshake fails. err has the form that TLS over TCP would give.
	HandshakeFailed func(from netip.AddrPort, err error)
	// While MemoryLow returns true, fewer handshakes may be under way. While Paused returns true, the first packets of
	// new clients are dropped, so those clients try again.
	MemoryLow, Paused func() bool
	// Refuse is called for each new client, before its handshake. If it returns true, the client is refused.
	Refuse func() bool
	Log    *slog.Logger
}

// Settings are how one connection is served.
type Settings struct {
	Handshake            time.Duration // how long the handshake may take
	Client               time.Duration // how long a client may take to accept a piece of a response
	MinRate              int           // bytes per second at which a client must accept a response
	Head                 int           // the limit for a request's fields, in bytes
	Streams              int           // requests in flight
	StreamWindow, Window int           // receive windows in bytes: of one request, and of the whole connection
}

// Client describes a client's connection.
type Client struct {
	From, To     netip.AddrPort
	Resumed      bool                // its TLS session was resumed
	ServerName   string              // the name that the client has asked for (SNI)
	Certificates []*x509.Certificate // the client's certificate chain, leaf first
	GoAway       func()              // asks the client to make no more requests on this connection; it returns at once
	Abort        func()              // closes the connection because of the server's load; it returns at once
	Close        func()              // closes the connection without an error code; it returns at once
	// Progress returns the bytes of messages that have passed so far, and an estimate of those that quic-go has received
	// and still holds.
	Progress func() (moved, unread int64)
}

// ErrFull is the error that Config.Open returns if there is no room for another connection.
var ErrFull = errors.New("no room for another connection")

// Server serves the clients of one socket.
type Server struct {
	cfg        Config
	socket     *socket
	transport  *quic.Transport
	listener   *quic.Listener
	running    sync.WaitGroup
	handshakes atomic.Int64 // the number of handshakes under way
	refusing   atomic.Bool  // no more handshakes begin

	mu       sync.Mutex // protects what follows
	sessions map[*session]struct{}
	retired  bool
}

// New begins to serve.
func New(cfg Config) (*Server, error) {
	s := &Server{cfg: cfg, sessions: make(map[*session]struct{})}
	key, own := resetKey(cfg.Secret), newProcessID(cfg.Node)
	var err error
	if s.socket, err = newSocket(cfg.Socket, own); err != nil {
		cfg.Socket.Close()
		return nil, fmt.Errorf("http3: %w", err)
	}
	s.socket.paused = cfg.Paused
	s.transport = &quic.Transport{
		Conn: s.socket, ConnectionIDGenerator: own, StatelessResetKey: &key, VerifySourceAddress: s.needsRetry, ConnContext: s.beginHandshake,
	}
	s.listener, err = s.transport.Listen(
		&tls.Config{GetConfigForClient: s.tls},
		&quic.Config{GetConfigForClient: func(*quic.ClientInfo) (*quic.Config, error) { return s.quic(), nil }, Versions: []quic.Version{quic.Version1}},
	)
	if err != nil {
		s.socket.Close()
		return nil, fmt.Errorf("http3: %w", err)
	}
	s.running.Go(s.accept)
	return s, nil
}

// resetKey returns the key for the tokens of stateless resets (RFC 9000, 10.3). A node may have lost its connections,
// or have taken over the address of another node. With such a token, the node answers a client's next packet by telling
// it that its connection is gone. Otherwise the client would wait until it times out.
func resetKey(secret []byte) quic.StatelessResetKey {
	return sha256.Sum256(append([]byte("tandem http3 resets\x00"), secret...))
}

func (s *Server) tls(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	cfg, err := s.cfg.TLS(hello)
	if err != nil {
		return nil, err
	}
	return http3.ConfigureTLSConfig(cfg), nil
}

func (s *Server) quic() *quic.Config {
	t := s.cfg.Settings()
	return &quic.Config{
		Versions:                       []quic.Version{quic.Version1},
		HandshakeIdleTimeout:           t.Handshake,
		MaxIdleTimeout:                 deadAfter,
		KeepAlivePeriod:                keepAlive,
		MaxIncomingStreams:             int64(t.Streams),
		InitialStreamReceiveWindow:     uint64(min(t.StreamWindow, 64<<10)), // it grows while the stream is read
		MaxStreamReceiveWindow:         uint64(t.StreamWindow),
		InitialConnectionReceiveWindow: uint64(t.Window),
		MaxConnectionReceiveWindow:     uint64(t.Window),
	}
}

func (s *Server) accept() {
	for {
		conn, err := s.listener.Accept(context.Background())
		if err != nil {
			return // closed
		}
		s.running.Go(func() {
			if err := s.serve(conn); err != nil {
				s.cfg.Log.Debug("an HTTP/3 connection has ended", "client", conn.RemoteAddr(), "err", err)
			}
		})
	}
}

// serve returns when the connection has ended.
func (s *Server) serve(conn *quic.Conn) error {
	one := newSession(conn, s.cfg.Settings())
	code := http3.ErrCodeNoError
	defer func() { conn.CloseWithError(quic.ApplicationErrorCode(code), "") }()
	state := conn.ConnectionState().TLS
	inner, err := s.cfg.Open(&Client{
		From: addrPort(conn.RemoteAddr()), To: addrPort(conn.LocalAddr()), Resumed: state.DidResume, ServerName: state.ServerName, Certificates: state.PeerCertificates,
		GoAway: one.goAway, Abort: one.abort, Close: one.close, Progress: one.progress,
	})
	endHandshake(conn)
	if err == nil {
		err = one.connect(inner)
	}
	if err != nil {
		code = http3.ErrCodeExcessiveLoad
		return err
	}
	defer one.inner.Close()
	s.mu.Lock()
	s.sessions[one] = struct{}{}
	retired := s.retired
	s.mu.Unlock()
	if retired {
		one.goAway()
	}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sessions, one)
	}()
	return one.server.ServeQUICConn(conn)
}

// Retire stops accepting connections, and asks the existing clients to leave. When the last client has left, everything
// is closed. succeeded says that a successor process now reads the socket.
func (s *Server) Retire(succeeded bool) {
	if succeeded {
		s.socket.leave()
	}
	s.refusing.Store(!succeeded)
	s.mu.Lock()
	s.retired = true
	for one := range s.sessions {
		one.goAway()
	}
	s.mu.Unlock()
	go func() {
		s.awaitHandshakes()
		s.listener.Close()
		s.end()
	}()
}

// Close ends all connections, and tells the clients. It first waits up to closeTime for responses that are still on
// their way.
func (s *Server) Close() {
	s.listener.Close()
	s.mu.Lock()
	s.retired = true
	s.mu.Unlock()
	for end := time.Now().Add(closeTime); s.busy() && time.Now().Before(end); {
		time.Sleep(closeGrace / 10)
	}
	s.mu.Lock()
	for one := range s.sessions {
		one.conn.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeNoError), "")
	}
	s.mu.Unlock()
	s.end()
}

// busy reports whether any request is in flight, or any response has ended less than closeGrace ago.
func (s *Server) busy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for one := range s.sessions {
		if one.inFlight.Load() > 0 || time.Since(time.Unix(0, one.lastResponse.Load())) < closeGrace {
			return true
		}
	}
	return false
}

func (s *Server) end() {
	s.running.Wait()
	s.transport.Close()
	s.socket.Close()
}

func addrPort(a net.Addr) netip.AddrPort {
	u, ok := a.(*net.UDPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	ap := u.AddrPort()
	return netip.AddrPortFrom(ap.Addr().Unmap().WithZone(""), ap.Port())
}
