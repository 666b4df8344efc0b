package main

import (
	"runtime"
	"runtime/debug"
	"unsafe"

	"golang.org/x/sys/unix"
)

// serveBare does the least that a proxy can do: it connects each client to the backend, and copies the bytes of
// each side to the other. It parses nothing, counts nothing and has no timer. So its cost is what the kernel
// takes from every proxy that reads and writes sockets.
func serveBare(port int, backend [4]byte) error {
	runtime.LockOSThread()
	debug.SetGCPercent(-1)
	listener, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	if err := unix.SetsockoptInt(listener, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return err
	}
	if err := unix.Bind(listener, &unix.SockaddrInet4{Port: port}); err != nil {
		return err
	}
	if err := unix.Listen(listener, 4096); err != nil {
		return err
	}
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return err
	}
	watch := func(fd int, events uint32) error {
		return unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: int32(fd)})
	}
	if err := watch(listener, unix.EPOLLIN); err != nil {
		return err
	}
	peers := make([]int32, 1<<16) // by descriptor; 0: it is closed
	buf := make([]byte, 64<<10)
	events := make([]unix.EpollEvent, 64)
	for {
		n, _, _ := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(epoll), uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), ^uintptr(0), 0, 0)
		for i := range events[:max(0, int(n))] {
			fd := int(events[i].Fd)
			if fd == listener {
				if err := connectBare(listener, backend, peers, watch); err != nil {
					return err
				}
				continue
			}
			peer := int(peers[fd])
			if peer == 0 {
				continue
			}
			got, _, errno := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(&buf[0])), uintptr(len(buf)), unix.MSG_DONTWAIT, 0, 0)
			switch {
			case errno == unix.EAGAIN:
			case errno != 0 || got == 0:
				peers[fd], peers[peer] = 0, 0
				unix.Close(fd)
				unix.Close(peer)
			default: // small messages always fit
				_, _, _ = unix.RawSyscall6(unix.SYS_SENDTO, uintptr(peer), uintptr(unsafe.Pointer(&buf[0])), got, unix.MSG_NOSIGNAL, 0, 0)
			}
		}
	}
}

func connectBare(listener int, backend [4]byte, peers []int32, watch func(int, uint32) error) error {
	client, _, err := unix.Accept4(listener, unix.SOCK_CLOEXEC)
	if err != nil {
		return err
	}
	server, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	if err := unix.Connect(server, &unix.SockaddrInet4{Port: backendPort, Addr: backend}); err != nil { // the backend starts later
		unix.Close(client)
		unix.Close(server)
		return nil
	}
	peers[client], peers[server] = int32(server), int32(client)
	for _, fd := range []int{client, server} {
		if err := unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1); err != nil {
			return err
		}
		if err := watch(fd, unix.EPOLLIN|unix.EPOLLET); err != nil {
			return err
		}
	}
	return nil
}
