// Package connlimit bounds what the connections to a port may cost, so that no source can keep out another.
//
// At a limit it does not refuse the newest connection, since then whoever came first would own the port. It closes one
// of the source that uses the most. So a single source may use everything while no other needs it, such as a host with
// hundreds of agents. Timeouts are left to the server.
package connlimit

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"
)

// logInterval is the shortest time between two log lines about one port.
const logInterval = time.Minute

// The bytes of an evicted connection take memory until they are collected. So after such an eviction, strangers who have sent
// more than bulkBytes wait for evictionPause.
const bulkBytes, evictionPause = 64 << 10, 100 * time.Millisecond

// Config describes the limits of a port. Only Conns is required.
type Config struct {
	Name  string // of the port, for the log
	Conns int    // open at once
	Bytes int    // read from all open connections together before they are authenticated, a quarter of it from strangers; 0: no limit

	// Known reports whether an address is expected at this port. Such a source gets a larger share.
	Known func(netip.Addr) bool
	// Refuse reports whether a connection from an address that is not known must be closed at once.
	Refuse func(net.Conn) bool

	Log *slog.Logger
}

// Limiter applies a Config to connections. It is safe for concurrent use.
type Limiter struct {
	cfg Config

	mu      sync.Mutex // protects what follows
	table   table
	unfreed int // admitted connections that their owner has not closed, evicted ones included
	freed   sync.Cond
	dropped uint64
	logged  time.Time
	evicted time.Time // when a connection last was, for its bytes
}

// New returns a Limiter.
func New(cfg Config) *Limiter {
	l := &Limiter{cfg: cfg, table: table{maxConns: cfg.Conns, maxBytes: cfg.Bytes, sources: map[source]*usage{}}}
	l.freed.L = &l.mu
	return l
}

// Admit returns the connection to use in place of conn, or closes conn and returns nil. The caller must close the result,
// also after it was evicted. Admit waits while Conns evicted connections are not closed yet, which bounds the work that
// their owners still do.
func (l *Limiter) Admit(conn net.Conn) *Conn {
	from := Addr(conn.RemoteAddr())
	known := l.cfg.Known != nil && l.cfg.Known(from)
	if !known && l.cfg.Refuse != nil && l.cfg.Refuse(conn) {
		l.Drop(conn, "not allowed")
		return nil
	}
	c := &Conn{Conn: conn, limiter: l, entry: entry{conn: conn}}
	l.mu.Lock()
	for l.unfreed >= 2*l.cfg.Conns {
		l.freed.Wait()
	}
	l.unfreed++
	evicted := l.table.add(&c.entry, sourceOf(from, known))
	l.mu.Unlock()
	if evicted != nil {
		l.Drop(evicted.conn, "too many connections")
	}
	if evicted == &c.entry {
		c.Close()
		return nil
	}
	return c
}

// Dropped returns how many connections were refused or evicted.
func (l *Limiter) Dropped() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.dropped
}

// Drop counts and logs a connection as dropped, and closes its socket.
func (l *Limiter) Drop(conn net.Conn, reason string) {
	l.mu.Lock()
	l.dropped++
	total, due := l.dropped, time.Since(l.logged) >= logInterval
	if due {
		l.logged = time.Now()
	}
	l.mu.Unlock()
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn() // closing TLS writes, and so may wait for the client
	}
	conn.Close()
	if due && l.cfg.Log != nil {
		l.cfg.Log.Warn("connections are dropped", "at", l.cfg.Name, "reason", reason, "from", Addr(conn.RemoteAddr()), "total", total)
	}
}

// Listener returns a listener that accepts only admitted connections, each a [*Conn].
func (l *Limiter) Listener(inner net.Listener) net.Listener { return listener{inner, l} }

type listener struct {
	net.Listener
	limiter *Limiter
}

func (l listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if c := l.limiter.Admit(conn); c != nil {
			return c, nil
		}
	}
}

// Conn is an admitted connection. When it is evicted, its reads and writes fail with [net.ErrClosed].
type Conn struct {
	net.Conn
	limiter *Limiter
	entry   entry // protected by limiter.mu, like closed
	closed  bool
}

// Read reads from the connection, and counts the bytes.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if l := c.limiter; n > 0 && l.cfg.Bytes > 0 {
		l.mu.Lock()
		evicted := l.table.read(&c.entry, n)
		if len(evicted) > 0 {
			l.evicted = time.Now()
		}
		pause := l.pauseOf(&c.entry)
		l.mu.Unlock()
		for _, e := range evicted {
			l.Drop(e.conn, "too many bytes")
		}
		time.Sleep(pause)
	}
	return n, err
}

// pauseOf returns how long a connection waits before its next read. The caller holds mu.
func (l *Limiter) pauseOf(e *entry) time.Duration {
	if e.usage == nil || e.usage.source.known || e.bytes <= bulkBytes*strangerByteCost {
		return 0
	}
	return evictionPause - time.Since(l.evicted)
}

// SetAuthenticated exempts the connection from eviction, and from the limit of bytes.
func (c *Conn) SetAuthenticated() {
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.limiter.table.authenticate(&c.entry)
}

// Close closes the connection, and frees its place.
func (c *Conn) Close() error {
	err := c.Conn.Close()
	l := c.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.closed {
		c.closed = true
		l.table.remove(&c.entry)
		l.unfreed--
		l.freed.Signal()
	}
	return err
}

// Addr returns the IP address of one end of a TCP connection, unmapped and without a zone.
func Addr(a net.Addr) netip.Addr {
	tcp, _ := a.(*net.TCPAddr)
	return tcp.AddrPort().Addr().Unmap().WithZone("")
}

// Rate allows a number of events in each second. It is safe for concurrent use.
type Rate struct {
	PerSecond int

	mu    sync.Mutex // protects what follows
	start time.Time
	count int
}

// Allow counts an event, and reports whether it is within the rate.
func (r *Rate) Allow(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.start) >= time.Second {
		r.start, r.count = now, 0
	}
	r.count++
	return r.count <= r.PerSecond
}
