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
	host     *Host
	limit    int
	all, own peakRate
}

// Most returns the highest count of any second since the last call.
func (c *ARPCounter) Most() int { return int(c.all.most.Swap(0)) }

// MostOwn does the same for the frames that a program has sent of its own accord. The kernel's do not count, nor do answers.
func (c *ARPCounter) MostOwn() int { return int(c.own.most.Swap(0)) }

// peakRate finds the most events in any second.
type peakRate struct {
	recent []time.Time // those of the last second
	most   atomic.Int32
}

func (r *peakRate) count(at time.Time) {
	r.recent = append(slices.DeleteFunc(r.recent, func(t time.Time) bool { return at.Sub(t) >= time.Second }), at)
	r.most.Store(max(r.most.Load(), int32(len(r.recent))))
}

const (
	// minFrame is the length to which a program pads its ARP frames. The kernel leaves that to a network card.
	minFrame = 60
	// kernelClass is the traffic class by which the lab's kernels mark their neighbour discovery.
	kernelClass = 0x10
)

// isOwn reports whether a frame counts for MostOwn.
func isOwn(frame []byte) bool {
	const etherType, ipv6Class, arpOperation, ndpFlags = 12, 14, 21, 58 // offsets
	const request, solicited = 1, 0x40
	switch {
	case len(frame) < minFrame:
		return false
	case binary.BigEndian.Uint16(frame[etherType:]) == unix.ETH_P_ARP:
		toAll := frame[0]&1 != 0
		return toAll || frame[arpOperation] == request
	}
	class := uint8(binary.BigEndian.Uint16(frame[ipv6Class:]) >> 4)
	return class != kernelClass && frame[ndpFlags]&solicited == 0
}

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
		{Code: result, K: minFrame},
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
	frame := make([]byte, minFrame)
	for {
		n, from, err := unix.Recvfrom(int(fd), frame, 0)
		if err != nil {
			return false
		}
		c.host.mu.Lock()
		atPort := slices.Contains(c.host.ports, from.(*unix.SockaddrLinklayer).Ifindex)
		c.host.mu.Unlock()
		if atPort {
			c.count(frame[:n], arrivalTime(fd))
		}
	}
}

func (c *ARPCounter) count(frame []byte, at time.Time) {
	c.all.count(at)
	if isOwn(frame) {
		c.own.count(at)
	}
	if c.limit > 0 && len(c.all.recent) > c.limit {
		_ = c.host.PortDown() // it fails only when the lab is being closed
	}
}
