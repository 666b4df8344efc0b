package lab

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// An ARPCounter counts the ARP frames and the neighbour solicitations and advertisements that the switch gets from a host's eth0.
type ARPCounter struct {
	host   *Host
	limit  int
	recent []time.Time // those of the last second
	most   atomic.Int32
}

// Most returns the highest count of any second since the last call.
func (c *ARPCounter) Most() int { return int(c.most.Swap(0)) }

// CountARP begins to count, until the lab is closed. With a limit above 0 the switch takes the host's ports down at a higher
// count, as ARP inspection does.
func (h *Host) CountARP(limit int) (*ARPCounter, error) {
	var fd int
	err := h.lab.sw.do(func() (err error) {
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("lab: count ARP: %w", err)
	}
	socket := os.NewFile(uintptr(fd), "arp")
	raw, err := socket.SyscallConn()
	if err = errors.Join(err, listenForARP(fd, h.mac)); err != nil || !h.lab.forwards.add(socket) {
		socket.Close()
		return nil, fmt.Errorf("lab: count ARP: %w", cmp.Or(err, ErrClosed))
	}
	c := &ARPCounter{host: h, limit: limit}
	go func() {
		defer h.lab.forwards.done(socket)
		_ = raw.Read(c.readAll) // until the socket is closed
	}()
	return c, nil
}

func listenForARP(fd int, mac []byte) error {
	const loadWord, loadHalf, loadByte, ifEqual, result = 0x20, 0x28, 0x30, 0x15, 0x06
	filter := []unix.SockFilter{
		{Code: loadWord, K: 8}, // the end of the source
		{Code: ifEqual, K: binary.BigEndian.Uint32(mac[2:]), Jf: 9},
		{Code: loadHalf, K: 12},
		{Code: ifEqual, K: unix.ETH_P_ARP, Jt: 6},
		{Code: ifEqual, K: unix.ETH_P_IPV6, Jf: 6},
		{Code: loadByte, K: 20},
		{Code: ifEqual, K: unix.IPPROTO_ICMPV6, Jf: 4},
		{Code: loadByte, K: 54},
		{Code: ifEqual, K: 135, Jt: 1},
		{Code: ifEqual, K: 136, Jf: 1},
		{Code: result, K: 1},
		{Code: result},
	}
	if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}); err != nil {
		return err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1); err != nil {
		return err
	}
	arrivalTime(uintptr(fd)) // the first call turns the stamps on
	return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})})
}

// arrivalTime returns when the kernel got the frame that was read last, since this process may have been kept waiting.
func arrivalTime(fd uintptr) time.Time {
	var at unix.Timespec
	unix.Syscall(unix.SYS_IOCTL, fd, unix.SIOCGSTAMPNS, uintptr(unsafe.Pointer(&at)))
	return time.Unix(at.Unix())
}

// readAll counts the frames that wait. The bridge and a cable show each frame again, so only the port counts.
func (c *ARPCounter) readAll(fd uintptr) (done bool) {
	for {
		_, from, err := unix.Recvfrom(int(fd), make([]byte, 1), 0)
		if err != nil {
			return false
		}
		c.host.mu.Lock()
		atPort := slices.Contains(c.host.ports, from.(*unix.SockaddrLinklayer).Ifindex)
		c.host.mu.Unlock()
		if atPort {
			c.count(arrivalTime(fd))
		}
	}
}

func (c *ARPCounter) count(at time.Time) {
	c.recent = append(slices.DeleteFunc(c.recent, func(t time.Time) bool { return at.Sub(t) >= time.Second }), at)
	c.most.Store(max(c.most.Load(), int32(len(c.recent))))
	if c.limit > 0 && len(c.recent) > c.limit {
		_ = c.host.PortDown() // it fails only when the lab is being closed
	}
}
