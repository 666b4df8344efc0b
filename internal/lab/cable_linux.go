package lab

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"sync"
	"time"
	"unsafe"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// maxFrames bounds the frames under way in one direction of a cable. Further ones are lost.
const maxFrames = 1 << 14

// A Cable is a link with delay, loss and a rate. This process carries its frames between two veth pairs, so it needs
// neither netem nor the right to make tap devices:
//
//	eth0 ── web1.0h   (Cable)   web1.0s ── web1.0 ── bridge
//
// Its methods may be called from any goroutine.
type Cable struct {
	mu    sync.Mutex
	lines [2]line
	held  chan struct{} // closed by Release; nil: frames flow

	// The host's mu guards these.
	ends     []*os.File // packet sockets
	hostLink int        // the index of web1.0h
	done     chan struct{}
}

// Cable returns the cable of eth0, or nil unless the host is in Config.Cabled.
func (h *Host) Cable() *Cable { return h.cable }

// Set changes what happens to the frames that enter from now on.
func (c *Cable) Set(q Quality) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lines = [2]line{newLine(q, 0), newLine(q, 1)}
}

// Hold queues all frames until Release, as a hypervisor does for a guest that stands still.
func (c *Cable) Hold() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held == nil {
		c.held = make(chan struct{})
	}
}

// Release undoes Hold.
func (c *Cable) Release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held != nil {
		close(c.held)
		c.held = nil
	}
}

// lay makes two pairs in place of port, which would lead straight into the host, and begins to carry frames.
func (c *Cable) lay(h *Host, port *netlink.Veth) error {
	toHost := *port
	toHost.Name = port.Name + "h"
	toHost.MasterIndex = 0
	*port = netlink.Veth{LinkAttrs: port.LinkAttrs, PeerName: port.Name + "s"}
	c.done = make(chan struct{})
	err := h.lab.sw.do(func() error {
		if err := errors.Join(netlink.LinkAdd(port), netlink.LinkAdd(&toHost)); err != nil {
			return err
		}
		c.hostLink = toHost.Index
		return errors.Join(c.open(toHost.Name), c.open(port.PeerName), turnOffOffloads(port.Name))
	})
	if err != nil {
		return err
	}
	for direction, from := range c.ends {
		to, done := c.ends[1-direction], c.done
		frames := make(chan timedFrame, maxFrames)
		h.lab.tasks.Go(func() { c.receive(from, direction, frames) })
		h.lab.tasks.Go(func() { c.deliver(frames, to, done) })
	}
	return h.last.do(func() error { return turnOffOffloads(toHost.PeerName) })
}

// open brings a link up, and adds a socket for all its frames to c.ends.
func (c *Cable) open(name string) error {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	c.ends = append(c.ends, os.NewFile(uintptr(fd), name))
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	const buffer = 8 << 20
	if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, buffer) != nil { // only root may exceed rmem_max
		err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, buffer)
	}
	return errors.Join(err, netlink.LinkSetUp(link),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_QDISC_BYPASS, 1),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: link.Attrs().Index}))
}

// turnOffOffloads makes a link send frames as they are on a wire: with their checksums, and no larger than the MTU.
func turnOffOffloads(name string) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	request := struct {
		name  [unix.IFNAMSIZ]byte
		value *[2]uint32
		_     [16]byte
	}{value: &[2]uint32{unix.ETHTOOL_STXCSUM, 0}}
	copy(request.name[:], name)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request))); errno != 0 {
		return os.NewSyscallError("ethtool", errno)
	}
	return nil
}

// cut stops the frames. It returns the link that is left to remove, or 0. c may be nil.
func (c *Cable) cut() (link int) {
	if c == nil || c.done == nil {
		return 0
	}
	close(c.done)
	for _, end := range c.ends {
		end.Close()
	}
	link = c.hostLink
	c.ends, c.done, c.hostLink = nil, nil, 0
	return link
}

type timedFrame struct {
	due  time.Time
	data []byte
}

func (c *Cable) receive(from *os.File, direction int, frames chan<- timedFrame) {
	defer close(frames)
	buf := make([]byte, 1<<16)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		c.mu.Lock()
		due, passes := c.lines[direction].admit(time.Now(), buf[:n])
		c.mu.Unlock()
		if passes && len(frames) < maxFrames {
			frames <- timedFrame{due, bytes.Clone(buf[:n])}
		}
	}
}

func (c *Cable) deliver(frames <-chan timedFrame, to *os.File, done <-chan struct{}) {
	for f := range frames {
		time.Sleep(time.Until(f.due))
		c.mu.Lock()
		held := c.held
		c.mu.Unlock()
		if held != nil {
			select {
			case <-held:
			case <-done:
				return
			}
		}
		_, _ = to.Write(f.data) // a link that is down loses the frame
	}
}
