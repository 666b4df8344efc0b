package check

import (
	"context"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// connectOnly finds out whether a program listens at addr. It sends a reset in place of the last packet of the
// handshake. So the program never accepts a connection, which it might log, or count as an error of this host.
func connectOnly(ctx context.Context, addr netip.AddrPort) error {
	family, to := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Port: int(addr.Port()), Addr: addr.Addr().As16()})
	if a := addr.Addr().Unmap(); a.Is4() {
		family, to = unix.AF_INET, &unix.SockaddrInet4{Port: int(addr.Port()), Addr: a.As4()}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	// On a client socket, TCP_DEFER_ACCEPT holds back the last packet of the handshake. SO_LINGER with a time of 0
	// makes Close send a reset. Errors are ignored, since the check has the same result without these options.
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 1)
	_ = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	failed := unix.Connect(fd, to)
	f := os.NewFile(uintptr(fd), "check")
	defer f.Close()
	if failed == unix.EINPROGRESS {
		defer context.AfterFunc(ctx, func() { _ = f.SetDeadline(time.Unix(1, 0)) })()
		raw, err := f.SyscallConn()
		if err != nil {
			return err
		}
		if err := raw.Write(func(fd uintptr) bool { // a second connect reports the result of the first
			failed = unix.Connect(int(fd), to)
			return failed != unix.EALREADY
		}); err != nil {
			return err
		}
	}
	if failed == nil && selfConnected(fd, addr) {
		failed = unix.ECONNREFUSED
	}
	return os.NewSyscallError("connect", failed)
}

// selfConnected reports whether a socket has connected to itself. That can happen if no program listens at the port,
// and the port is in the kernel's range of ephemeral ports.
func selfConnected(fd int, addr netip.AddrPort) bool {
	own, err := unix.Getsockname(fd)
	if err != nil {
		return false
	}
	switch own := own.(type) {
	case *unix.SockaddrInet4:
		return own.Port == int(addr.Port()) && own.Addr == addr.Addr().Unmap().As4()
	case *unix.SockaddrInet6:
		return own.Port == int(addr.Port()) && own.Addr == addr.Addr().As16()
	}
	return false
}
