package lbcore

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/textproto"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// Bounds of a subrequester.
const (
	maxSubresponseHead = 32 << 10 // bytes
	maxSubresponseBody = 64 << 10 // bytes
	maxSubrequestIdle  = 64       // kept connections
)

// subrequester sends the proxy's own requests to backends, in HTTP/1.1, and keeps their connections for the
// pool's idle timeout. It blocks, so it runs outside the loops.
type subrequester struct {
	mu   sync.Mutex
	idle []*subrequestConn
}

type subrequestConn struct {
	net.Conn
	backend *Backend
	buf     []byte      // room for a whole head
	gotByte bool        // of the present response
	expiry  *time.Timer // while it is idle
}

type subresponse struct {
	status int
	header textproto.MIMEHeader
	body   []byte // nil if it exceeds maxSubresponseBody
}

func (c *subrequestConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.backend.outsideCounts().bytesIn.Add(uint64(n))
	c.gotByte = c.gotByte || n > 0
	return n, err
}

func (c *subrequestConn) close() {
	c.Close()
	c.backend.outsideCounts().conns.Add(-1)
}

// do sends a request, which must be idempotent, and reads the response. With an error, kind says what has failed.
func (s *subrequester) do(ctx context.Context, v *poolView, b *Backend, request []byte) (_ *subresponse, kind failureKind, _ error) {
	timedOut := func(err error) bool {
		e, is := errors.AsType[net.Error](err)
		return is && e.Timeout() || ctx.Err() != nil
	}
	n := b.outsideCounts()
	for c := s.take(b); ; c = nil {
		reused := c != nil
		if reused {
			n.reused.Add(1)
		} else {
			conn, err := dialBackend(ctx, v, b)
			switch {
			case err != nil && timedOut(err):
				return nil, connectTimeout, err
			case err != nil:
				return nil, connectFailed, err
			}
			n.connects.Add(1)
			n.conns.Add(1)
			c = &subrequestConn{Conn: conn, backend: b, buf: make([]byte, maxSubresponseHead)}
		}
		resp, reusable, err := c.roundTrip(ctx, request, v.cfg.Timeouts.Server)
		if !reusable || !s.keep(c, v.cfg) {
			c.close()
		}
		switch {
		case err == nil:
			return resp, 0, nil
		case timedOut(err):
			return nil, serverTimeout, err
		case c.gotByte:
			return nil, malformed, err
		case !reused: // otherwise the backend may have closed it while it was idle
			return nil, connClosed, err
		}
	}
}

func dialBackend(ctx context.Context, v *poolView, b *Backend) (net.Conn, error) {
	network, addr := "tcp", b.addr.String()
	if b.socket != "" {
		network, addr = "unix", b.socket
	}
	d := &net.Dialer{Timeout: v.cfg.Timeouts.Connect}
	if v.tls != nil {
		return (&tls.Dialer{NetDialer: d, Config: v.tls.config(b, true)}).DialContext(ctx, network, addr)
	}
	return d.DialContext(ctx, network, addr)
}

// take returns the newest idle connection to b, or nil.
func (s *subrequester) take(b *Backend) *subrequestConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, c := range slices.Backward(s.idle) {
		if c.backend == b && c.expiry.Stop() {
			s.idle = slices.Delete(s.idle, i, i+1)
			return c
		}
	}
	return nil
}

// keep makes c idle. It reports whether there was room.
func (s *subrequester) keep(c *subrequestConn, cfg *PoolConfig) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	same := 0
	for _, o := range s.idle {
		if o.backend == c.backend {
			same++
		}
	}
	if len(s.idle) == maxSubrequestIdle || same >= cfg.MaxIdle {
		return false
	}
	s.idle = append(s.idle, c)
	c.expiry = time.AfterFunc(cfg.Timeouts.Idle, func() {
		s.mu.Lock()
		s.idle = slices.DeleteFunc(s.idle, func(o *subrequestConn) bool { return o == c })
		s.mu.Unlock()
		c.close()
	})
	return true
}

func (c *subrequestConn) roundTrip(ctx context.Context, request []byte, timeout time.Duration) (resp *subresponse, reusable bool, err error) {
	// SetDeadline fails only on a closed connection, and then so does the write.
	_ = c.SetDeadline(time.Now().Add(timeout))
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })
	c.gotByte = false
	n, err := c.Write(request)
	c.backend.outsideCounts().bytesOut.Add(uint64(n))
	if err == nil {
		resp, reusable, err = readSubresponse(c, c.buf)
	}
	return resp, stop() && reusable, err
}

// readSubresponse reads a final response. buf has maxSubresponseHead bytes.
func readSubresponse(r io.Reader, buf []byte) (resp *subresponse, reusable bool, err error) {
	var head http1.Response
	in, err := readFinalHead(r, buf, &head)
	if err != nil {
		return nil, false, err
	}
	resp = &subresponse{status: head.Status, header: textproto.MIMEHeader{}}
	for i := range head.NumFields() {
		name, value := head.Field(i)
		resp.header.Add(string(name), string(value))
	}
	var body http1.BodyReader
	body.Reset(head.Body, 0, true)
	for {
		data, n, done, bad := body.Next(in)
		resp.body, in = append(resp.body, data...), in[n:]
		switch {
		case bad != nil:
			return nil, false, bad
		case len(resp.body) > maxSubresponseBody:
			resp.body = nil
			return resp, false, nil
		case done:
			return resp, head.KeepAlive && len(in) == 0, nil
		case n > 0:
			continue
		}
		n, err := io.ReadAtLeast(r, buf, 1)
		if errors.Is(err, io.EOF) && body.EOF() == nil {
			return resp, false, nil
		} else if err != nil {
			return nil, false, err
		}
		in = buf[:n]
	}
}

// readFinalHead skips interim responses, and returns the bytes that came after the head.
func readFinalHead(r io.Reader, buf []byte, head *http1.Response) (rest []byte, err error) {
	for filled, interim := 0, 0; interim <= 8; {
		n, bad := head.Parse(buf[:filled], &http1.Limits{Head: len(buf)}, http1.RequestInfo{})
		switch {
		case bad != nil:
			return nil, bad
		case n > 0 && !head.Interim():
			return buf[n:filled], nil
		case n > 0:
			filled, interim = copy(buf, buf[n:filled]), interim+1
		default:
			if n, err = io.ReadAtLeast(r, buf[filled:], 1); err != nil {
				return nil, err
			}
			filled += n
		}
	}
	return nil, errors.New("too many interim responses")
}
