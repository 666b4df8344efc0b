package lbcore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/tandem-lb/tandem/lbcore/internal/h3"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
	"golang.org/x/sys/unix"
)

// h3MaxHead bounds the size of a request's header fields in package h3. The loop applies the frontend's own limit
// later.
const h3MaxHead = 2 * 65535

// http3Server serves HTTP/3 on one socket. It uses a copy of the descriptor that the configuration names.
type http3Server struct {
	*h3.Server
	f atomic.Pointer[frontend] // the frontend that gets new connections
}

// http3Servers maps the descriptors in the configuration to their servers. These descriptors stay open although the
// servers use copies, so that the kernel cannot give their numbers to other files.
type http3Servers map[int]*http3Server

// newHTTP3s returns the servers that a set of frontends needs. It reuses existing ones, and makes the others.
func (e *engine) newHTTP3s(set []FrontendConfig, of map[string]*frontend) (http3Servers, error) {
	all := make(http3Servers)
	for _, c := range set {
		if c.HTTP3 == nil {
			continue
		}
		var err error
		s := e.http3[c.HTTP3.Socket]
		switch {
		case all[c.HTTP3.Socket] != nil:
			err = fmt.Errorf("descriptor %d is given twice", c.HTTP3.Socket)
		case s == nil:
			s, err = e.newHTTP3(of[c.Name], c.HTTP3)
		}
		if err != nil {
			e.dropHTTP3s(all)
			return nil, fmt.Errorf("frontend %q: %w", c.Name, err)
		}
		all[c.HTTP3.Socket] = s
	}
	return all, nil
}

// dropHTTP3s undoes newHTTP3s: it closes the given servers, except for those in e.http3. It leaves the descriptors of
// the configuration open, since they still belong to the caller of SetFrontends.
func (e *engine) dropHTTP3s(all http3Servers) {
	for fd, s := range all {
		if e.http3[fd] != s {
			s.Close()
		}
	}
}

// useHTTP3s makes the given servers the current ones, and gives each its frontend. Servers that are no longer needed
// ask their clients to leave.
func (e *engine) useHTTP3s(all http3Servers, set []FrontendConfig, of map[string]*frontend) {
	for _, c := range set {
		if c.HTTP3 != nil {
			all[c.HTTP3.Socket].f.Store(of[c.Name])
		}
	}
	for fd, s := range e.http3 {
		if all[fd] == nil {
			s.Retire(e.acceptStopped.Load())
			loop.Close(fd)
		}
	}
	e.http3 = all
}

// closeHTTP3s closes all servers.
func (e *engine) closeHTTP3s() {
	for fd, s := range e.http3 {
		s.Close()
		loop.Close(fd)
	}
	e.http3 = nil
}

// closeHTTP3Clients closes the HTTP/3 connections to these local addresses, even if their server has been removed from
// the configuration.
func (e *engine) closeHTTP3Clients(addrs []netip.Addr) {
	if len(addrs) == 0 {
		return
	}
	for _, w := range e.workers {
		w.visitClients(0, func(c *client) {
			if from := c.via.h3; from != nil && slices.Contains(addrs, from.To.Addr()) {
				from.Close()
			}
		})
	}
}

func (e *engine) newHTTP3(f *frontend, c *HTTP3Config) (*http3Server, error) {
	socket, err := copyUDP(c.Socket)
	if err != nil {
		return nil, fmt.Errorf("descriptor %d: %w", c.Socket, err)
	}
	s := new(http3Server)
	s.f.Store(f)
	port := strconv.AppendUint(nil, uint64(c.Port), 10)
	s.Server, err = h3.New(h3.Config{
		Socket: socket, Node: c.Node, Secret: c.Secret, Log: e.workers[0].log,
		MemoryLow: e.memoryLow, Paused: e.memory.paused.Load, Refuse: e.memory.refuse, Arriving: &e.arriving,
		TLS:      func(hello *tls.ClientHelloInfo) (*tls.Config, error) { return s.f.Load().http3TLS(hello) },
		Settings: func() h3.Settings { return s.f.Load().http3Settings(e.windowGrowth()) },
		Open:     func(from *h3.Client) (*net.UnixConn, error) { return e.openBridge(s.f.Load(), port, from) },
		HandshakeFailed: func(from netip.AddrPort, err error) {
			f := s.f.Load()
			f.handshakeFailed(e.workers[0].log, &f.slots[len(f.slots)-1].tls, from, "quic", err)
		},
	})
	return s, err
}

// copyUDP returns a connection that uses a copy of the descriptor.
func copyUDP(fd int) (*net.UDPConn, error) {
	dup, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("fcntl", err)
	}
	file := os.NewFile(uintptr(dup), "http3")
	defer file.Close()
	c, err := net.FilePacketConn(file)
	if err != nil {
		return nil, err
	}
	u, ok := c.(*net.UDPConn)
	if !ok {
		c.Close()
		return nil, errors.New("not a UDP socket")
	}
	return u, nil
}

// http3Settings returns the settings for the next connection.
func (f *frontend) http3Settings(growth int64) h3.Settings {
	v := f.view.Load()
	rate := v.cfg.Limits.MinRate
	if rate <= 0 {
		rate = DefaultMinRate
	}
	stream, conn := v.cfg.HTTP2.quicWindows(int(growth))
	return h3.Settings{
		Handshake: v.cfg.Timeouts.Handshake, Head: h3MaxHead,
		Client: v.cfg.Timeouts.Client, MinRate: rate,
		Streams: v.cfg.HTTP2.MaxStreams, StreamWindow: stream, Window: conn,
	}
}

// http3TLS returns the TLS configuration for a handshake.
func (f *frontend) http3TLS(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	s := f.view.Load().tls
	if s == nil {
		return nil, errors.New("this frontend has no TLS any more")
	}
	context.AfterFunc(hello.Context(), func() { runtime.KeepAlive(s) }) // the context ends with the handshake
	return s.configFor(hello), nil
}

// openBridge opens an HTTP/2 connection from inside this process to a loop, for a client of HTTP/3.
func (e *engine) openBridge(f *frontend, port []byte, from *h3.Client) (*net.UnixConn, error) {
	w := e.workers[e.nextLoop.Add(1)%uint64(len(e.workers))]
	if e.maxConnsReached() || !f.hasRoom() || w.total.Load() >= int64(w.maxConns) || !e.hasFile(forClient) {
		f.slots[len(f.slots)-1].full.Add(1)
		return nil, h3.ErrFull
	}
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	file := os.NewFile(uintptr(ends[0]), "inner")
	defer file.Close()
	conn, err := net.FileConn(file)
	if err != nil {
		loop.Close(ends[1])
		return nil, err
	}
	via := &transport{port: port, proto: protoHTTPS, src: from.From, dst: from.To, h3: from}
	if s := f.view.Load().tls; s != nil {
		via.askedBy = s.authoritiesFor(from.ServerName)
		if len(from.Certificates) > 0 {
			via.verifiedBy = s.requiredCAs
		}
	}
	e.arriving.Add(1) // counts the connection until the loop has added it to its own count
	if !w.Post(func() { w.newBridgeClient(f, ends[1], via, from.Resumed) }) {
		e.arriving.Add(-1)
		loop.Close(ends[1])
		conn.Close()
		return nil, errors.New("the proxy has ended")
	}
	return conn.(*net.UnixConn), nil
}

// newBridgeClient is newClient for a connection made by openBridge.
func (w *worker) newBridgeClient(f *frontend, fd int, via *transport, resumed bool) {
	c := w.addClient(&client{w: w, via: via, f: f, fd: int32(fd), peer: via.src.Addr().As16(), port: via.src.Port(), readable: true, writable: true})
	w.engine.arriving.Add(-1)
	n := &c.count().tls
	n.handshakes.Add(1)
	if resumed {
		n.resumed.Add(1)
	}
	if c.checkSource(f.view.Load()) {
		c.startHTTP2(nil)
	}
	c.run()
}
