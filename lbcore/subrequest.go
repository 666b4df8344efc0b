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
	expiry  *time.Timer // while it is idle
}

type subresponse struct {
	status int
	header textproto.MIMEHeader
	body   []byte // nil if it exceeds maxSubresponseBody
}

// do sends a request, which must be idempotent, and reads the response. ctx must have a deadline.
func (s *subrequester) do(ctx context.Context, v *poolView, b *Backend, request []byte) (*subresponse, error) {
	for c := s.take(b); ; c = nil {
		reused := c != nil
		if !reused {
			conn, err := dialBackend(ctx, v, b)
			if err != nil {
				return nil, err
			}
			c = &subrequestConn{Conn: conn, backend: b, buf: make([]byte, maxSubresponseHead)}
		}
		deadline, _ := ctx.Deadline()
		_ = c.SetDeadline(deadline) // it fails only on a closed connection, and then so does the write
		resp, reusable, err := c.roundTrip(request)
		if !reusable || !s.keep(c, v.cfg.Timeouts.Idle) {
			c.Close()
		}
		if err == nil || !reused || !time.Now().Before(deadline) { // otherwise the backend may have closed it while it was idle
			return resp, err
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
func (s *subrequester) keep(c *subrequestConn, limit time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.idle) == maxSubrequestIdle {
		return false
	}
	s.idle = append(s.idle, c)
	c.expiry = time.AfterFunc(limit, func() {
		s.mu.Lock()
		s.idle = slices.DeleteFunc(s.idle, func(o *subrequestConn) bool { return o == c })
		s.mu.Unlock()
		c.Close()
	})
	return true
}

func (c *subrequestConn) roundTrip(request []byte) (resp *subresponse, reusable bool, err error) {
	if _, err := c.Write(request); err != nil {
		return nil, false, err
	}
	return readSubresponse(c, c.buf)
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
