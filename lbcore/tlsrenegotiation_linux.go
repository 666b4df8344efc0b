package lbcore

import (
	"cmp"
	"errors"
	"io"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// A server with TLS 1.2 may ask for a second handshake at any time. Apache does so after it has read a request for a
// location that needs a client certificate. Such a renegotiation runs in a goroutine, as the first handshake does. To
// the exchange, the connection meanwhile looks like one that has nothing to read and no room to write, so the usual
// timeouts apply. crypto/tls refuses a server that changes its certificate.

// receiveTLS is tlsConn.receive for a backend, which may ask for a renegotiation.
func (u *upstream) receiveTLS(buf []byte) (n int, err error) {
	s := u.tls
	switch {
	case s.renegotiating:
		return 0, errWouldBlock
	case s.failure != nil:
		return 0, s.failure
	}
	n, err = s.receive(buf)
	if s.gate.atHandshake() && errors.Is(err, errWouldBlock) {
		if n > 0 {
			return n, nil // the next call finds the request again
		}
		u.renegotiate()
	}
	return n, err
}

// renegotiate begins the handshake that the backend has asked for. The goroutine writes to the socket by itself, so all
// earlier bytes must be there first. If they are not, upstream.Ready has renegotiate called again.
func (u *upstream) renegotiate() {
	s, fd := u.tls, int(u.fd)
	if broken := s.flush(); broken {
		s.drop() // the handshake will fail, and report it
	}
	if s.pending() || !u.w.Push(fd) {
		return
	}
	for u.w.Holds(fd) {
		var buf [smallBuffer]byte
		n, _ := u.w.Receive(fd, buf[:]) // after an error, the handshake finds the connection ended
		s.gate.held = append(s.gate.held, buf[:n]...)
	}
	s.gate.changedCipher = false
	s.renegotiating = true
	u.w.runHandshake(s, nil, s.readHandshake, u.renegotiationDone)
}

// readHandshake lets crypto/tls read the server's request, and so renegotiate. tlsConn.Read ends the call when the
// handshake is over.
func (s *tlsConn) readHandshake() error {
	_, err := s.conn.Read(make([]byte, 1))
	if errors.Is(err, errWouldBlock) && s.conn.ConnectionState().HandshakeComplete {
		return nil
	}
	return renegotiationError{cmp.Or(err, io.ErrNoProgress)}
}

// renegotiationDone is called when the renegotiation is over. The connection may have been closed meanwhile.
func (u *upstream) renegotiationDone(err error) {
	s := u.tls
	s.renegotiating, s.failure = false, err
	if closed := u.list == nil; closed {
		s.drop()
		u.w.Close(u.token)
		u.token = 0
		return
	}
	u.Ready(loop.Readable | loop.Writable)
}
