package lbcore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
)

// alpnHTTP2 names HTTP/2 over TLS (RFC 9113, 3.2).
const alpnHTTP2 = "h2"

// Bounds of HTTP2Config.
const (
	MaxH2Streams    = 1000
	MinH2Window     = 65535 // bytes
	MaxH2Window     = 16 << 20
	DefaultH2Stream = 256 << 10
	DefaultH2Window = 8 << 20 // the default Window: room for 100 waiting requests with 64 KiB each
)

// HTTP2Config is for HTTP/2 between a frontend of ModeHTTP and its clients. The zero value turns HTTP/2 off.
type HTTP2Config struct {
	// TLS offers HTTP/2 to clients that speak TLS, by ALPN.
	TLS bool
	// H2C accepts HTTP/2 on plain connections that begin with it (prior knowledge). A connection is never
	// upgraded from HTTP/1.1.
	H2C bool
	// MaxStreams bounds the requests in flight on one connection, 1 to MaxH2Streams; 0 means 100. Further
	// requests are refused in such a way that clients may send them again.
	MaxStreams int
	// StreamWindow and Window are the flow-control windows for request bodies, in bytes: StreamWindow for one request,
	// and Window for a whole connection. Each may be MinH2Window to MaxH2Window. 0 means DefaultH2Stream or
	// DefaultH2Window; such a default window grows if the client is distant and the backend reads fast enough.
	StreamWindow, Window int
}

// windows returns the flow-control windows of a stream and of a connection, in bytes, before any growth.
func (c *HTTP2Config) windows() (stream, conn int) {
	stream = cmp.Or(c.StreamWindow, DefaultH2Stream)
	return stream, cmp.Or(c.Window, max(DefaultH2Window, stream))
}

// quicWindows returns the sizes up to which the flow-control windows of HTTP/3 may grow. growth is how many bytes the
// connection may gain in total. One stream gets only a quarter of that, since quic-go never shrinks a window.
func (c *HTTP2Config) quicWindows(growth int) (stream, conn int) {
	stream, conn = c.windows()
	switch {
	case c.StreamWindow != 0:
		return stream, conn
	case c.Window != 0:
		return stream + min(growth, conn)/4, conn
	}
	return stream + growth/4, conn + growth
}

func (c *HTTP2Config) check(bad func(string, ...any)) {
	if c.MaxStreams == 0 {
		c.MaxStreams = 100
	}
	if c.MaxStreams < 1 || c.MaxStreams > MaxH2Streams {
		bad("%d streams of HTTP/2: want 1 to %d", c.MaxStreams, MaxH2Streams)
	}
	if stream, conn := c.windows(); min(stream, conn) < MinH2Window || max(stream, conn) > MaxH2Window {
		bad("HTTP/2 windows of %d and %d bytes: want %d to %d", stream, conn, MinH2Window, MaxH2Window)
	}
}

// protocols returns the ALPN names that a frontend offers, the preferred one first. A frontend of ModeTCP offers
// TLSConfig.ALPN. If that list is empty, it accepts a client whichever protocols the client offers.
func (c *FrontendConfig) protocols() []string {
	switch {
	case c.Mode == ModeTCP:
		return c.TLS.ALPN
	case c.HTTP2.TLS:
		return []string{alpnHTTP2, "http/1.1"}
	}
	return []string{"http/1.1"}
}

// Protocol is what the backends of a pool speak.
type Protocol string

// The protocols of backends.
const (
	ProtocolHTTP1 Protocol = "http1"
	ProtocolHTTP2 Protocol = "h2"
)

func (c *PoolConfig) checkProtocol(bad func(string, ...any)) {
	switch c.Protocol {
	case "":
		c.Protocol = ProtocolHTTP1
	case ProtocolHTTP1:
	case ProtocolHTTP2:
		if c.SendProxy != 0 {
			bad("a PROXY header cannot be sent with protocol %q: its connections are shared between clients", ProtocolHTTP2)
		}
	default:
		bad("protocol %q: want %q or %q", c.Protocol, ProtocolHTTP1, ProtocolHTTP2)
	}
}

func (c *PoolConfig) http2() bool { return c.Protocol == ProtocolHTTP2 }

// alpn returns the protocol that backends with TLS must agree to.
func (c *PoolConfig) alpn() string {
	if c.http2() {
		return alpnHTTP2
	}
	return "http/1.1"
}

// HTTP2Counters only grow, except for Current.
type HTTP2Counters struct {
	Connections uint64 // connections that have spoken HTTP/2
	Current     int64  // those connections that are open now
	Streams     uint64 // streams that clients have opened
	Refused     uint64 // streams refused because of MaxStreams, or because the client canceled too many early
	ResetsIn    uint64 // streams that clients have reset
	ResetsOut   uint64 // streams that we have reset
	Leaves      uint64 // connections that got a GOAWAY, as in a drain or after their frontend was removed
	Protocol    uint64 // connections that were closed for a client's protocol error
	Floods      HTTP2Floods
}

// HTTP2Floods counts connections that were closed because they cost too much, by the reason.
type HTTP2Floods struct {
	Resets  uint64 // too many streams that ended in a reset
	Frames  uint64 // too many frames without useful content
	Headers uint64 // a header block that did not end
}

// http2Counts is one loop's part of HTTP2Counters. Only that loop writes it.
type http2Counts struct {
	connections, streams, refused, resetsIn, resetsOut, leaves atomic.Uint64
	protocol, floodResets, floodFrames, floodHeaders           atomic.Uint64
	current                                                    atomic.Int64
}

func (c *HTTP2Counters) add(n *http2Counts) {
	c.Connections += n.connections.Load()
	c.Current += n.current.Load()
	c.Streams += n.streams.Load()
	c.Refused += n.refused.Load()
	c.ResetsIn += n.resetsIn.Load()
	c.ResetsOut += n.resetsOut.Load()
	c.Leaves += n.leaves.Load()
	c.Protocol += n.protocol.Load()
	c.Floods.Resets += n.floodResets.Load()
	c.Floods.Frames += n.floodFrames.Load()
	c.Floods.Headers += n.floodHeaders.Load()
}

// HTTP3Config makes a frontend of ModeHTTP with TLS speak HTTP/3, too. Limits on streams and windows are those
// of [HTTP2Config].
type HTTP3Config struct {
	// Socket is the descriptor of a bound UDP socket. The Proxy owns it, as it owns Listeners. If a later SetFrontends
	// leaves the socket out, the Proxy closes it once its last connection has ended.
	Socket int
	// Port is where clients are told to find HTTP/3 (Alt-Svc).
	Port uint16
	// Node is part of the connection ids, so that packets can be forwarded to the node that has the connection.
	Node [4]byte
	// Secret must have at least 16 bytes, and be the same on all nodes that may serve one address. It lets a node tell
	// a client that the client's connection is unknown there (a stateless reset).
	Secret []byte
}

// altSvcAge is how long clients remember that there is HTTP/3, in seconds.
const altSvcAge = 86400

func (c *FrontendConfig) checkHTTP3(bad func(string, ...any)) {
	h := c.HTTP3
	if h == nil {
		return
	}
	if c.TLS == nil || c.Mode != ModeHTTP {
		bad("HTTP/3 needs mode %q with TLS", ModeHTTP)
	}
	if h.Port == 0 || len(h.Secret) < 16 {
		bad("HTTP/3 at port %d with a secret of %d bytes: want a port, and 16 bytes or more", h.Port, len(h.Secret))
	}
	if !slices.ContainsFunc(c.ResponseHeaders, func(nv [2]string) bool { return strings.EqualFold(nv[0], "Alt-Svc") }) {
		c.ResponseHeaders = append(slices.Clip(c.ResponseHeaders), [2]string{"Alt-Svc", fmt.Sprintf(`h3=":%d"; ma=%d`, h.Port, altSvcAge)})
	}
}
