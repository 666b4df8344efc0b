package lbcore

import (
	"net"

	"golang.org/x/sys/unix"
)

// duplicate returns a descriptor of the listener's socket that no garbage collection closes.
func duplicate(l *net.TCPListener) (fd int, err error) {
	raw, err := l.SyscallConn()
	if err != nil {
		return 0, err
	}
	if closed := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); closed != nil {
		return 0, closed
	}
	return fd, err
}

func closeDescriptor(fd int) { unix.Close(fd) }
