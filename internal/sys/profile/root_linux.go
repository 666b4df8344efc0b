package profile

import (
	"net"
	"syscall"
)

// IsRoot reports whether c is a unix socket with root at its other end, as the kernel says.
func IsRoot(c net.Conn) (root bool) {
	u, ok := c.(*net.UnixConn)
	if !ok {
		return false
	}
	if raw, err := u.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) {
			peer, err := syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
			root = err == nil && peer.Uid == 0
		})
	}
	return root
}
