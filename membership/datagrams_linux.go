package membership

import (
	"net"
	"net/netip"
	"os"
	"syscall"

	"github.com/tandem-lb/tandem/internal/sys/rawudp"
	"golang.org/x/sys/unix"
)

// datagrams sends and receives UDP datagrams by raw system calls, which cost less than the calls of package net. That
// matters because answering datagrams is most of what an idle member does.
type datagrams struct {
	raw   syscall.RawConn
	only4 bool // the socket's family is AF_INET, not AF_INET6
}

func newDatagrams(c *net.UDPConn) (datagrams, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return datagrams{}, err
	}
	var (
		family int
		failed error
	)
	err = raw.Control(func(fd uintptr) { family, failed = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DOMAIN) })
	if err == nil {
		err = os.NewSyscallError("getsockopt", failed)
	}
	return datagrams{raw: raw, only4: family == unix.AF_INET}, err
}

// read waits for a datagram, and returns its length and sender.
func (d datagrams) read(b []byte) (n int, from netip.AddrPort, err error) {
	var (
		errno  syscall.Errno
		sender rawudp.Sender
	)
	err = d.raw.Read(func(fd uintptr) bool {
		n, errno = rawudp.Receive(fd, b, &sender)
		return errno != unix.EAGAIN
	})
	if err == nil && errno != 0 {
		err = os.NewSyscallError("recvfrom", errno)
	}
	if err != nil {
		return 0, from, err
	}
	from = sender.AddrPort()
	return n, netip.AddrPortFrom(from.Addr().Unmap(), from.Port()), nil
}

// write sends a datagram.
func (d datagrams) write(b []byte, to netip.AddrPort) error {
	var errno syscall.Errno
	err := d.raw.Write(func(fd uintptr) bool {
		errno = rawudp.Send(fd, d.only4, b, to, 0)
		return errno != unix.EAGAIN
	})
	if err == nil && errno != 0 {
		err = os.NewSyscallError("sendto", errno)
	}
	return err
}
