package lab

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
	"unsafe"

	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// maxFrames bounds the frames under way in one direction of a cable. Further ones are lost.
const maxFrames = 1 << 14

// A Cable is a link with delay, loss and a rate. It joins two veth pairs, and needs neither netem nor the right to make tap
// devices:
//
//	eth0 ── web1.0h   (Cable)   web1.0s ── web1.0 ── bridge
//
// The kernel passes the frames from one end to the other, and loses a share of them. For anything else it sends them through
// a third pair, the detour, where this process reads them. They then also wait whenever this process waits for a processor,
// which the hosts take for a network that stalls.
//
// Its methods may be called from any goroutine.
type Cable struct {
	mu    sync.Mutex
	lines [2]line
	held  chan struct{} // closed by Release; nil: frames flow

	changing sync.Mutex // held while the frames change their way; it guards laid
	laid     *wiring    // nil while the host is off
}

// wiring is what a cable has in the switch's kernel. The arrays are by direction: from the host, and to it.
type wiring struct {
	table   string
	rules   *nft.Conn
	ends    [2]netlink.Link // where the frames enter
	detour  [2]netlink.Link // where they are sent for this process
	sockets []*os.File
	queues  [2]chan timedFrame
	done    chan struct{}
}

// Cable returns the cable of eth0, or nil unless the host is in Config.Cabled.
func (h *Host) Cable() *Cable { return h.cable }

// Set changes what happens to the frames that enter from now on.
func (c *Cable) Set(q Quality) error {
	return c.change(func() { c.lines = [2]line{{Quality: q}, {Quality: q}} })
}

// Hold queues all frames until Release, as a hypervisor does for a guest that stands still.
func (c *Cable) Hold() error {
	return c.change(func() {
		if c.held == nil {
			c.held = make(chan struct{})
		}
	})
}

// Release undoes Hold.
func (c *Cable) Release() error {
	return c.change(func() {
		if c.held != nil {
			close(c.held)
			c.held = nil
		}
	})
}

// change calls f with c.mu held, and then gives the frames the way that they need.
func (c *Cable) change(f func()) error {
	c.changing.Lock()
	defer c.changing.Unlock()
	c.mu.Lock()
	f()
	q, held := c.lines[0].Quality, c.held != nil
	c.mu.Unlock()
	if c.laid == nil {
		return nil
	}
	return c.laid.route(q, held)
}

// route loses a share of the frames, and sends the others straight to the other end, or by the detour.
func (w *wiring) route(q Quality, held bool) error {
	next := w.detour
	if !held && !q.needsLine() {
		w.awaitQueued()
		next = [2]netlink.Link{w.ends[1], w.ends[0]}
	}
	var b nft.Batch
	b.Flush(nft.Netdev, w.table)
	for direction, end := range w.ends {
		if q.Loss > 0 {
			seed := uint32(q.Seed)<<2 + uint32(direction) + 1 // never 0
			b.Rule(nft.Netdev, w.table, end.Attrs().Name, nft.Share(q.Loss, seed), nft.Drop)
		}
		b.Rule(nft.Netdev, w.table, end.Attrs().Name, nft.SendBy(next[direction].Attrs().Index))
	}
	if err := w.rules.Commit(&b); err != nil {
		return fmt.Errorf("lab: cable of %s (this needs a kernel with nftables' fwd, numgen and hash): %w", w.table, err)
	}
	return nil
}

// awaitQueued returns when the frames that are queued now have left, so that later ones do not overtake them.
func (w *wiring) awaitQueued() {
	for _, queue := range w.queues {
		reached := make(chan struct{})
		queue <- timedFrame{reached: reached}
		<-reached
	}
}

// lay makes the pairs in place of port, which would lead straight into the host, and begins to carry frames.
func (c *Cable) lay(h *Host, port *netlink.Veth) error {
	toHost := *port
	toHost.Name = port.Name + "h"
	toHost.MasterIndex = 0
	*port = netlink.Veth{LinkAttrs: port.LinkAttrs, PeerName: port.Name + "s"}
	detour := netlink.Veth{LinkAttrs: toHost.LinkAttrs, PeerName: port.Name + "b"}
	detour.Name = port.Name + "a"
	w := &wiring{table: port.Name, done: make(chan struct{})}
	err := h.lab.sw.do(func() (err error) {
		if err := errors.Join(netlink.LinkAdd(port), netlink.LinkAdd(&toHost), netlink.LinkAdd(&detour)); err != nil {
			return err
		}
		if w.ends, err = setUp(toHost.Name, port.PeerName); err != nil {
			return err
		}
		if w.detour, err = setUp(detour.Name, detour.PeerName); err != nil {
			return err
		}
		return errors.Join(w.addChains(), turnOffOffloads(port.Name), c.carry(h.lab, w, 0), c.carry(h.lab, w, 1))
	})
	if err == nil {
		err = h.last.do(func() error { return turnOffOffloads(toHost.PeerName) })
	}
	if err != nil {
		w.close()
		return err
	}
	return c.change(func() { c.laid = w })
}

// setUp brings two links up.
func setUp(names ...string) (links [2]netlink.Link, err error) {
	for i := range links {
		if links[i], err = netlink.LinkByName(names[i]); err != nil {
			return links, err
		}
		if err := netlink.LinkSetUp(links[i]); err != nil {
			return links, err
		}
	}
	return links, nil
}

// addChains makes the table, with an empty chain at each end.
func (w *wiring) addChains() (err error) {
	if w.rules, err = nft.Open(); err != nil {
		return err
	}
	var b nft.Batch
	b.Table(nft.Netdev, w.table, 0) // so that there is something to delete
	b.Delete(nft.Netdev, w.table)
	b.Table(nft.Netdev, w.table, 0)
	for _, end := range w.ends {
		b.Chain(nft.Netdev, w.table, nft.Chain{Name: end.Attrs().Name, Hook: nft.HookIngress, Device: end.Attrs().Name})
	}
	return w.rules.Commit(&b)
}

// carry starts the goroutines that take the frames of one direction from the detour to the other end.
func (c *Cable) carry(l *Lab, w *wiring, direction int) error {
	from, err := w.open(w.detour[1-direction], unix.ETH_P_ALL)
	if err != nil {
		return err
	}
	to, err := w.open(w.ends[1-direction], 0)
	if err != nil {
		return err
	}
	frames := make(chan timedFrame, maxFrames+1) // one more for awaitQueued
	w.queues[direction] = frames
	l.tasks.Go(func() { c.receive(from, direction, frames) })
	l.tasks.Go(func() { c.deliver(frames, to, w.done) })
	return nil
}

// open returns a packet socket on a link. With protocol 0 it only sends.
func (w *wiring) open(link netlink.Link, protocol uint16) (*os.File, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	socket := os.NewFile(uintptr(fd), link.Attrs().Name)
	w.sockets = append(w.sockets, socket)
	protocol = binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, protocol))
	const buffer = 8 << 20
	if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, buffer) != nil { // only root may exceed rmem_max
		err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, buffer)
	}
	return socket, errors.Join(err,
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_QDISC_BYPASS, 1),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: link.Attrs().Index}))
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

// cut stops the frames. It returns the links that are left to remove. c may be nil.
func (c *Cable) cut() (links []int) {
	if c == nil {
		return nil
	}
	c.changing.Lock()
	defer c.changing.Unlock()
	w := c.laid
	if w == nil {
		return nil
	}
	c.laid = nil
	w.close()
	return []int{w.ends[0].Attrs().Index, w.detour[0].Attrs().Index}
}

func (w *wiring) close() {
	close(w.done)
	for _, socket := range w.sockets {
		socket.Close()
	}
	if w.rules != nil {
		w.rules.Close()
	}
}

type timedFrame struct {
	due     time.Time
	data    []byte
	reached chan<- struct{} // in place of data: it is closed when its turn comes
}

func (c *Cable) receive(from *os.File, direction int, frames chan<- timedFrame) {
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
			frames <- timedFrame{due: due, data: bytes.Clone(buf[:n])}
		}
	}
}

func (c *Cable) deliver(frames <-chan timedFrame, to *os.File, done <-chan struct{}) {
	for {
		var f timedFrame
		select {
		case f = <-frames:
		case <-done:
			return
		}
		if f.reached != nil {
			close(f.reached)
			continue
		}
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
