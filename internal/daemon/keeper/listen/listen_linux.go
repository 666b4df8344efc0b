// Package listen opens the sockets that need rights, for processes that have none.
package listen

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/user"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/proxy/udp"
)

// deferAccept is how long the kernel holds a new connection back until the client has sent something, in seconds
// (TCP_DEFER_ACCEPT). An HTTP client speaks first, so accept and the first read become one step. After that time the
// connection is accepted anyway.
const deferAccept = 5

// Accepted sockets inherit the listener's TCP keepalive: a probe after each keepInterval seconds of silence. That keeps a
// connection in the table of a NAT gateway that forgets it after four minutes. A client may leave keepProbes of them
// unanswered, so it can be offline for an hour, the default tunnel_timeout. A proxy that drains probes more often.
// A host whose net.ipv4.tcp_keepalive_time is not kernelKeepIdle keeps its own settings, unless that time is too long.
const (
	keepInterval   = 180
	keepProbes     = 21
	kernelKeepIdle = 7200
)

// connections opens n sockets on one address, one for each of the proxy's loops. The kernel spreads connections over
// them (SO_REUSEPORT). IP_FREEBIND lets a backup listen on a VIP that it does not hold. An address without IP means all
// addresses, of both families.
func connections(addr netip.AddrPort, n int) ([]*os.File, error) {
	network, address := listenAddress(addr)
	lc := net.ListenConfig{Control: connectionOptions}
	lc.SetMultipathTCP(false) // an MPTCP socket accepts TCP_DEFER_ACCEPT, but ignores it
	var files []*os.File
	for range n {
		f, err := one(&lc, network, address)
		if err != nil {
			Close(files)
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

// listenAddress returns addr in the form that package net needs.
func listenAddress(addr netip.AddrPort) (network, address string) {
	network, host := "tcp", "" // both families
	switch {
	case addr.Addr().Is4():
		network, host = "tcp4", addr.Addr().String()
	case addr.Addr().Is6():
		network, host = "tcp6", addr.Addr().String()
	}
	return network, net.JoinHostPort(host, strconv.Itoa(int(addr.Port())))
}

// statusWait is how long to wait for the control process of a killed keeper to end and to free the socket of its status
// page. That takes milliseconds.
const statusWait = time.Second

// Status opens the socket of the status page. Unlike a frontend's socket it is never shared: with two balancers
// on a host, either one's page might show up.
func Status(addr netip.AddrPort) (*os.File, error) {
	network, address := listenAddress(addr)
	for end := time.Now().Add(statusWait); ; time.Sleep(20 * time.Millisecond) {
		f, err := one(new(net.ListenConfig), network, address)
		if err == nil {
			return f, nil
		}
		if !errors.Is(err, unix.EADDRINUSE) || time.Now().After(end) {
			return nil, fmt.Errorf(`status page: %w; or set [control] status (--status) to another port, or to "off"`, err)
		}
	}
}

func one(lc *net.ListenConfig, network, address string) (*os.File, error) {
	l, err := lc.Listen(context.Background(), network, address)
	if err != nil {
		return nil, explainListen(address, err)
	}
	f, err := hold(l.(*net.TCPListener), address)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	return f, nil
}

// hold closes a socket of package net, and returns a copy that can be passed to other processes.
func hold(socket interface {
	File() (*os.File, error)
	Close() error
}, address string,
) (*os.File, error) {
	defer socket.Close()
	f, err := socket.File()
	if err != nil {
		return nil, err
	}
	defer f.Close()
	fd, err := ipc.Copy(f)
	if err != nil {
		return nil, err
	}
	return ipc.Hold(fd, address)
}

func connectionOptions(network, _ string, c syscall.RawConn) error {
	var failed error
	set := func(fd uintptr, level, option, value int, name string) {
		if err := unix.SetsockoptInt(int(fd), level, option, value); err != nil {
			failed = errors.Join(failed, fmt.Errorf("set %s: %w", name, err))
		}
	}
	err := c.Control(func(fd uintptr) {
		set(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1, "SO_REUSEPORT")
		set(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1, "IP_FREEBIND")
		if network == "tcp6" {
			set(fd, unix.IPPROTO_IPV6, unix.IPV6_FREEBIND, 1, "IPV6_FREEBIND")
		}
		set(fd, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, deferAccept, "TCP_DEFER_ACCEPT")
		set(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1, "SO_KEEPALIVE")
		idle, _ := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPIDLE)
		if idle > keepInterval {
			set(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, keepInterval, "TCP_KEEPIDLE")
		}
		if idle == kernelKeepIdle {
			set(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, keepInterval, "TCP_KEEPINTVL")
			set(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, keepProbes, "TCP_KEEPCNT")
		}
	})
	return errors.Join(err, failed)
}

// explainListen adds the remedy for the usual causes.
func explainListen(address string, err error) error {
	remedy := ""
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		remedy = "; something else has this port: find it with 'ss -ltnp', stop it, or listen elsewhere"
	case errors.Is(err, unix.EACCES):
		remedy = "; a port below 1024 needs root or CAP_NET_BIND_SERVICE"
	}
	return fmt.Errorf("listen on %s: %w%s", address, err, remedy)
}

// Close closes files.
func Close(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}

// Share allows the members of a group to use a socket.
func Share(path, group string) error {
	gid, err := lookupGroup(group)
	if err != nil {
		return err
	}
	return share(path, gid)
}

// noGroup stands for the empty name of a group.
const noGroup = -1

func lookupGroup(name string) (gid int, err error) {
	if name == "" {
		return noGroup, nil
	}
	g, err := user.LookupGroup(name)
	if err != nil {
		return noGroup, err
	}
	return strconv.Atoi(g.Gid)
}

// share gives a socket to a group. With noGroup, only its owner may use it.
func share(path string, gid int) error {
	if gid == noGroup {
		return os.Chmod(path, 0o600)
	}
	if err := chownToGroup(path, gid); err != nil {
		return err
	}
	return os.Chmod(path, 0o660)
}

// chownToGroup changes the group of a file. The service may use any group, but may not give files away. So it joins that group
// for a moment, which applies only to this thread.
func chownToGroup(path string, gid int) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	unix.Setfsgid(gid) // if this is refused, the next call fails as well
	defer unix.Setfsgid(os.Getegid())
	return os.Chown(path, -1, gid)
}

// Unix creates a unix socket, and replaces one that a killed keeper has left.
func Unix(path string, mode os.FileMode) (*net.UnixListener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, mode); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// Frontend opens n sockets for a frontend.
func Frontend(f *settings.Frontend, n int) ([]*os.File, error) {
	switch {
	case f.Forwards():
		return places(f.Listen, n)
	case f.Datagrams(): // a client may change its address, so a single socket receives all datagrams
		files, err := datagrams(f.Addr(), 1)
		if err != nil {
			return nil, err
		}
		for _, option := range []int{unix.SO_RCVBUFFORCE, unix.SO_SNDBUFFORCE} { // the proxy has no right to do this; smaller buffers make large bodies slow
			_ = unix.SetsockoptInt(int(files[0].Fd()), unix.SOL_SOCKET, option, quicBuffer)
		}
		rest, err := places(f.Listen, n-1)
		if err != nil {
			Close(files)
		}
		return append(files, rest...), err
	case !f.UDP():
		return connections(f.Addr(), n)
	}
	return datagrams(f.Addr(), n)
}

// quicBuffer is the buffer size that quic-go wants for a socket, in bytes; the kernel doubles it.
const quicBuffer = 4 << 20

func datagrams(addr netip.AddrPort, n int) ([]*os.File, error) {
	network, address := listenAddress(addr)
	lc := net.ListenConfig{Control: datagramOptions}
	var files []*os.File
	for range n { // the kernel always sends a client's datagrams to the same socket
		file, err := datagramSocket(&lc, strings.Replace(network, "tcp", "udp", 1), address)
		if err != nil {
			Close(files)
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}

// places returns placeholders instead of sockets, for a frontend that needs none.
func places(name string, n int) (files []*os.File, err error) {
	for range n {
		fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
		if err != nil {
			Close(files)
			return nil, os.NewSyscallError("eventfd", err)
		}
		files = append(files, os.NewFile(uintptr(fd), name))
	}
	return files, nil
}

func datagramSocket(lc *net.ListenConfig, network, address string) (*os.File, error) {
	c, err := lc.ListenPacket(context.Background(), network, address)
	if errors.Is(err, unix.EADDRINUSE) {
		return nil, fmt.Errorf("listen on %s (UDP): %w; something else has this port: find it with 'ss -lunp', stop it, or listen elsewhere", address, err)
	}
	if err != nil {
		return nil, explainListen(address, err)
	}
	f, err := hold(c.(*net.UDPConn), address)
	if err != nil {
		return nil, fmt.Errorf("listen on %s (UDP): %w", address, err)
	}
	return f, nil
}

func datagramOptions(network, _ string, c syscall.RawConn) error {
	var failed error
	err := c.Control(func(of uintptr) {
		fd, six := int(of), network == "udp6"
		failed = errors.Join(
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1),
			unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1),
			udp.Options(fd, six),
		)
		if six {
			failed = errors.Join(failed, unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_FREEBIND, 1))
		}
	})
	return errors.Join(err, failed)
}
