package h3

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// session is one client's QUIC connection, together with its inner HTTP/2 connection to the proxy core.
type session struct {
	conn   *quic.Conn
	set    Settings
	server *http3.Server // for this connection alone, so that it can be shut down by itself
	inner  *http.ClientConn

	inFlight       atomic.Int64 // requests in flight
	lastResponse   atomic.Int64 // when the latest response ended, in nanoseconds of Unix time
	sent, received atomic.Int64 // bytes of HTTP messages sent to the client, and received from it
	prioritized    atomic.Bool  // a request on this connection had a Priority field

	requested             chan struct{} // closed by the first request
	firstRequest, leaving sync.Once
	innerEnded            atomic.Bool
	readUntil             atomic.Int64 // no graceful close before this Unix time, in ns; see allowReading
}

func newSession(conn *quic.Conn, set Settings) *session {
	s := &session{conn: conn, set: set, requested: make(chan struct{})}
	s.server = &http3.Server{Handler: s, MaxHeaderBytes: set.Head}
	return s
}

// innerWindow is the HTTP/2 flow-control window of each stream on the inner connection: how many bytes of a response
// the proxy core may send ahead of the client. It has room for two of copyBody's writes, so that the next is ready when
// one has been sent. Each stream that the client does not read holds this much memory.
const innerWindow = 2 * maxPiece

// connect begins HTTP/2 on the inner connection.
func (s *session) connect(inner *net.UnixConn) error {
	t := &http.Transport{
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return newBatchConn(inner) },
		Protocols:          new(http.Protocols),
		DisableCompression: true,
		HTTP2:              &http.HTTP2Config{MaxReceiveBufferPerStream: innerWindow},
	}
	t.Protocols.SetUnencryptedHTTP2(true)
	var err error
	if s.inner, err = t.NewClientConn(s.conn.Context(), "http", "inner:80"); err != nil {
		inner.Close()
		return err
	}
	s.inner.SetStateHook(func(cc *http.ClientConn) {
		if cc.Err() != nil { // the proxy core has closed the inner connection
			s.innerEnded.Store(true)
			s.goAway()
		}
	})
	return nil
}

func (s *session) abort() {
	go s.conn.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeExcessiveLoad), "")
}

func (s *session) close() {
	go s.conn.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeNoError), "")
}

// packetOverhead is a generous estimate of the bytes in a QUIC packet that are not part of an HTTP message.
const packetOverhead = 128

func (s *session) progress() (moved, unread int64) {
	stats, received := s.conn.ConnectionStats(), s.received.Load()
	unread = int64(stats.BytesReceived) - packetOverhead*int64(stats.PacketsReceived) - received
	return s.sent.Load() + received, min(max(unread, 0), int64(s.set.Window))
}

func headSize(r *http.Request) int64 {
	n := len(r.Host) + len(r.RequestURI)
	for name, values := range r.Header {
		for _, v := range values {
			n += len(name) + len(v)
		}
	}
	return int64(n)
}

// ServeHTTP passes a request on to the core, and its response back.
func (s *session) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.inFlight.Add(1)
	s.firstRequest.Do(func() { close(s.requested) })
	defer func() {
		s.lastResponse.Store(time.Now().UnixNano())
		s.allowReading(quietTime)
		s.inFlight.Add(-1)
	}()
	if r.Header["Priority"] != nil {
		s.prioritized.Store(true)
	}
	s.received.Add(headSize(r))
	body := &requestBody{stream: r.Body, control: http.NewResponseController(w), length: r.ContentLength, received: &s.received}
	resp, err := s.inner.RoundTrip(s.request(w, r, body))
	if err != nil {
		panic(http.ErrAbortHandler) // this resets the stream
	}
	defer resp.Body.Close()
	timeout := s.takeTimeout(resp.Header)
	if s.prioritized.Load() {
		s.awaitTurns(r.Context(), w, timeout)
	}
	h := w.Header()
	h["Date"], h["Content-Type"] = nil, nil // otherwise the server would add them where the response has none
	maps.Copy(h, resp.Header)
	beginWrite(w, timeout)
	w.WriteHeader(resp.StatusCode)
	if err := s.copyBody(w, resp, timeout); err != nil {
		panic(http.ErrAbortHandler)
	}
	beginWrite(w, timeout)
	body.discard()
	beginWrite(w, timeout) // for the trailers and buffered bytes, which quic-go sends after the handler returns
	for name, values := range resp.Trailer {
		h[http.TrailerPrefix+name] = values
	}
}

// beginWrite sets the write deadline: the client has timeout to accept what is written next.
func beginWrite(w http.ResponseWriter, timeout time.Duration) {
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout)) // if this fails, the following write fails too
}

// request converts the client's request r into the request for the proxy core. It keeps the target as the client sent
// it, and adds no headers.
func (s *session) request(w http.ResponseWriter, r *http.Request, body *requestBody) *http.Request {
	ctx := httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{Got1xxResponse: func(code int, header textproto.MIMEHeader) error {
		h := w.Header()
		maps.Copy(h, header)
		beginWrite(w, s.set.Client)
		w.WriteHeader(code)
		clear(h)
		return nil
	}})
	out := &http.Request{
		Method: r.Method, Host: r.Host, Header: r.Header, Body: body, ContentLength: r.ContentLength, Trailer: r.Trailer,
		URL: &url.URL{Scheme: "http", Host: r.Host, Opaque: "//" + r.Host + r.RequestURI},
	}
	if _, present := out.Header["User-Agent"]; !present {
		out.Header["User-Agent"] = []string{""} // this keeps net/http from adding its default User-Agent
	}
	wait := firstByteWait
	if bodiless[r.Method] {
		wait = s.set.Client // the core has not seen the request yet, so its own timeout does not cover this wait
	}
	if body.isEmpty(wait) {
		out.Body, out.ContentLength = http.NoBody, 0
	}
	return out.WithContext(ctx)
}

// Bounds for how many bytes of a response are written at a time.
const (
	minPiece = 128
	maxPiece = 16 << 10
)

// pieces is a pool of the buffers that copyBody uses.
var pieces = sync.Pool{New: func() any { return new([maxPiece]byte) }}

// copyBody streams the response body to the client in pieces, each of which the client must accept within timeout. The
// first piece is small enough for a client that reads at Settings.MinRate. The pieces grow while the client accepts
// them quickly, since large ones cost less.
func (s *session) copyBody(w http.ResponseWriter, resp *http.Response, timeout time.Duration) error {
	to := http.NewResponseController(w)
	if s := resp.StatusCode; s == http.StatusNoContent || s == http.StatusNotModified || resp.Request.Method == http.MethodHead {
		// Content-Length describes a body that is not sent, so reading that body would fail in net/http. Without the
		// flush, quic-go would add a length of 0.
		return to.Flush()
	}
	buf := pieces.Get().(*[maxPiece]byte)
	defer pieces.Put(buf)
	if resp.ContentLength < 0 { // send the head now: the first byte of a streamed body may come much later
		if err := to.Flush(); err != nil {
			return err
		}
	}
	smallest := min(max(int(float64(s.set.MinRate)*timeout.Seconds()), minPiece), maxPiece)
	for left, size := resp.ContentLength, smallest; ; {
		n, err := resp.Body.Read(buf[:size])
		if n > 0 {
			began := time.Now()
			to.SetWriteDeadline(began.Add(timeout)) // if this fails, the Write below fails too
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
			if left -= int64(n); left != 0 && err == nil {
				if err := to.Flush(); err != nil {
					return err
				}
			}
			s.sent.Add(int64(n))
			if size = min(4*size, maxPiece); time.Since(began) > timeout/8 {
				size = smallest
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			if resp.ContentLength-left >= largeResponse {
				s.allowReading(timeout)
			}
			return nil
		case err != nil:
			return err
		}
	}
}
