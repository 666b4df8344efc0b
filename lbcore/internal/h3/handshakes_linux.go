package h3

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"time"

	"github.com/quic-go/quic-go"
)

// Bounds for the handshakes under way at one socket. The source address of a first packet may be forged. So once
// retryFrom handshakes are under way, a new client must first prove that it receives packets at its address (Retry, RFC
// 9000, 8.1.2). A Retry costs the server no memory.
const (
	retryFrom     = 64
	maxHandshakes = 1000
	lowHandshakes = 2 * retryFrom // replaces maxHandshakes while memory is low
)

var (
	errManyHandshakes = errors.New("too many handshakes")
	errRetired        = errors.New("the server has retired")
)

// handshakeKey is a key in a connection's context. Its value is the function that endHandshake calls to take the
// connection out of Server.handshakes.
type handshakeKey struct{}

func (s *Server) needsRetry(net.Addr) bool { return s.handshakes.Load() >= retryFrom }

// beginHandshake counts a handshake until endHandshake, or until it fails.
func (s *Server) beginHandshake(ctx context.Context, client *quic.ClientInfo) (context.Context, error) {
	if s.refusing.Load() {
		return nil, errRetired
	}
	if s.cfg.Refuse() {
		return nil, ErrFull
	}
	if n := s.handshakes.Load(); n >= maxHandshakes || n >= lowHandshakes && s.cfg.MemoryLow() {
		return nil, errManyHandshakes
	}
	s.countHandshake(1)
	stop := context.AfterFunc(ctx, func() {
		s.countHandshake(-1)
		if err := handshakeError(context.Cause(ctx)); err != nil && s.cfg.HandshakeFailed != nil {
			s.cfg.HandshakeFailed(addrPort(client.RemoteAddr), err)
		}
	})
	end := func() {
		if stop() {
			s.countHandshake(-1)
		}
	}
	return context.WithValue(ctx, handshakeKey{}, end), nil
}

func (s *Server) countHandshake(n int64) {
	s.handshakes.Add(n)
	s.cfg.Arriving.Add(n)
}

// awaitHandshakes returns when the handshakes under way have ended or timed out. Closing the listener earlier would
// refuse their clients.
func (s *Server) awaitHandshakes() {
	if !s.refusing.Load() {
		// Keep admitting clients for a moment. Some have had their first packet read already, or are answering a Retry.
		time.Sleep(closeTime)
		s.refusing.Store(true)
	}
	for s.handshakes.Load() > 0 {
		time.Sleep(closeGrace)
	}
}

// handshakeError converts the reason why a connection ended during its handshake into the error that TLS over TCP would
// give. It returns nil for reasons other than a TLS failure or a timeout, as when one side simply closed the
// connection.
func handshakeError(cause error) error {
	if e, ok := errors.AsType[*quic.TransportError](cause); ok && e.ErrorCode.IsCryptoError() {
		if e.Remote { // the low byte is the alert (RFC 9001, 4.8)
			return &net.OpError{Op: "remote error", Err: tls.AlertError(e.ErrorCode & 0xff)}
		}
		return e
	}
	if e, ok := errors.AsType[net.Error](cause); ok && e.Timeout() {
		return os.ErrDeadlineExceeded
	}
	return nil
}

func endHandshake(conn *quic.Conn) { conn.Context().Value(handshakeKey{}).(func())() }

// isInitial reports whether a packet is a client's Initial (RFC 9000, 17.2.2).
func isInitial(packet []byte) bool { return len(packet) > 0 && packet[0]&0xb0 == 0x80 }
