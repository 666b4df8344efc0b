package check

import (
	"context"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// connectOnly connects to addr, and closes the connection. Most checks do only that, once a second for each backend.
// So it leaves out everything that only a connection in use needs.
func connectOnly(ctx context.Context, addr netip.AddrPort) error {
	family, to := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Port: int(addr.Port()), Addr: addr.Addr().As16()})
	if a := addr.Addr().Unmap(); a.Is4() {
		family, to = unix.AF_INET, &unix.SockaddrInet4{Port: int(addr.Port()), Addr: a.As4()}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	failed := unix.Connect(fd, to)
	f := os.NewFile(uintptr(fd), "check")
	defer f.Close()
	if failed == unix.EINPROGRESS {
		defer context.AfterFunc(ctx, func() { _ = f.SetDeadline(time.Unix(1, 0)) })()
		raw, err := f.SyscallConn()
		if err != nil {
			return err
		}
		if err := raw.Write(func(fd uintptr) bool { // a second call reports the result of the first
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

// selfConnected reports whether a socket has connected to itself. The kernel allows that if no program listens at the
// port, and the port is one that it gives to clients.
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
