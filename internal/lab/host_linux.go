package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// A Host is one machine of a Lab. Its methods may be called from any goroutine.
type Host struct {
	lab     *Lab
	name    string
	number  byte // in its lab, from 1; part of its MACs
	mac     net.HardwareAddr
	cable   *Cable                  // of eth0; nil: it has none
	running atomic.Pointer[machine] // nil while the power is off

	mu    sync.Mutex // held while power, interfaces or ports change
	nics  []nic      // never empty
	down  bool       // PortDown
	last  *machine   // the running machine, or the one that lost its power; nil before the first
	ports []int      // of last, on the switch: their indices
}

// A nic is one interface of a host, and the port that it is plugged into. It survives a power loss.
type nic struct {
	name    string // in the host: eth0, eth1, …
	port    string // on the switch: the host's name, a dot and a number
	segment string
	mac     net.HardwareAddr
	addrs   []netip.Prefix
	cable   *Cable // nil: the port is the other end of a veth pair
}

// Name returns the host's name, which is also its hostname.
func (h *Host) Name() string { return h.name }

// MAC returns the address of eth0. It stays the same after PowerOff and PowerOn.
func (h *Host) MAC() net.HardwareAddr { return slices.Clone(h.mac) }

// Attach plugs a further interface (eth1, eth2, …; at most 8 in all) into the named segment and gives it these addresses.
func (h *Host) Attach(segment string, addrs ...netip.Prefix) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, err := h.machine(); err != nil {
		return err
	}
	if len(h.nics) == maxNICs {
		return fmt.Errorf("lab: %s: at most %d interfaces are allowed", h.name, maxNICs)
	}
	n := h.newNIC(segment, addrs)
	if err := h.plug(n); err != nil {
		return err
	}
	h.nics = append(h.nics, n)
	return nil
}

func (h *Host) newNIC(segment string, addrs []netip.Prefix) nic {
	i := len(h.nics)
	return nic{
		name:    fmt.Sprintf("eth%d", i),
		port:    fmt.Sprintf("%s.%d", h.name, i),
		segment: segment,
		mac:     net.HardwareAddr{0x02, 'l', 'a', 'b', h.number, byte(i)},
		addrs:   slices.Clone(addrs),
	}
}

// plug makes a cable: a veth pair with one end on the bridge and the other in the host.
func (h *Host) plug(n nic) error {
	bridge := h.lab.segments[n.segment]
	if bridge == 0 {
		return fmt.Errorf("lab: there is no segment %q", n.segment)
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = n.port
	attrs.MasterIndex = bridge
	port := &netlink.Veth{
		LinkAttrs: attrs, PeerName: n.name, PeerHardwareAddr: n.mac,
		PeerNamespace: netlink.NsFd(h.last.net.Fd()),
	}
	var err error
	if n.cable != nil {
		err = n.cable.lay(h, port)
	} else {
		err = h.lab.sw.withNetlink(func(nl *netlink.Handle) error { return nl.LinkAdd(port) })
	}
	if err == nil {
		err = h.last.withNetlink(func(nl *netlink.Handle) error { return bringUp(nl, n) })
	}
	if err == nil && !h.down {
		err = h.connect(n)
	}
	if err != nil {
		if port.Index != 0 {
			err = errors.Join(err, h.lab.unplug(port.Index))
		}
		return fmt.Errorf("lab: %s: plug %s into %s: %w", h.name, n.name, n.segment, err)
	}
	h.ports = append(h.ports, port.Index)
	return nil
}

// unplug removes a port, and with it the host's end of the cable.
func (l *Lab) unplug(port int) error {
	return l.sw.withNetlink(func(nl *netlink.Handle) error {
		return nl.LinkDel(&netlink.Veth{Index: port})
	})
}

// bringUp configures the host's end of a cable.
func bringUp(nl *netlink.Handle, n nic) error {
	link, err := nl.LinkByName(n.name)
	if err != nil {
		return err
	}
	for _, p := range n.addrs {
		if !p.IsValid() {
			return fmt.Errorf("address %v is not valid", p)
		}
		a := &netlink.Addr{IPNet: &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}}
		if p.Addr().Is6() {
			a.Flags = unix.IFA_F_NODAD
		}
		if err := nl.AddrAdd(link, a); err != nil {
			return fmt.Errorf("add %v: %w", p, err)
		}
	}
	return nl.LinkSetUp(link)
}

// machine returns the running machine, or an error if the host is off.
func (h *Host) machine() (*machine, error) {
	if m := h.running.Load(); m != nil {
		return m, nil
	}
	return nil, fmt.Errorf("%w: %s", ErrOff, h.name)
}

// File returns the path by which the caller can reach a file of the host, also in /run, until the power goes. A unix socket can
// be dialled by this path.
func (h *Host) File(name string) (string, error) {
	m, err := h.machine()
	if err != nil {
		return "", err
	}
	return filepath.Join("/proc", strconv.Itoa(m.init.Process.Pid), "root", name), nil
}

// Start runs a program in the host, in a session of its own, with /dev/null as its input.
func (h *Host) Start(c Command) (*Process, error) {
	m, err := h.machine()
	if err != nil {
		return nil, err
	}
	return m.start(c)
}

// Do calls f on this goroutine, which is locked to a thread in the host's network namespace meanwhile. Sockets that f itself
// makes belong to the host and stay there. Goroutines that f starts are not in that namespace. A Do inside a Do works.
func (h *Host) Do(f func() error) error {
	m, err := h.machine()
	if err != nil {
		return err
	}
	return m.do(f)
}

// Dial connects from the host; network is tcp or udp.
func (h *Host) Dial(ctx context.Context, network string, to netip.AddrPort) (c net.Conn, err error) {
	return h.DialWith(ctx, net.Dialer{}, network, to)
}

// DialWith is Dial with the options of a dialer. Only the socket is made in the host, and takes the place of the dialer's
// own. To wait there for the connection would take a thread for each, which a busy machine cannot afford.
func (h *Host) DialWith(ctx context.Context, d net.Dialer, network string, to netip.AddrPort) (net.Conn, error) {
	control := d.Control
	d.Control = func(network, address string, raw syscall.RawConn) (err error) {
		failed := raw.Control(func(fd uintptr) { err = h.Do(func() error { return replaceSocket(int(fd)) }) })
		if err := errors.Join(failed, err); err != nil || control == nil {
			return err
		}
		return control(network, address, raw)
	}
	return d.DialContext(ctx, network, to.String())
}

// replaceSocket puts a new socket of the same kind, in the network of the calling thread, in the place of fd.
func replaceSocket(fd int) error {
	family, err1 := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	kind, err2 := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	inside, err := unix.Socket(family, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(inside)
	if kind == unix.SOCK_DGRAM { // as package net does
		if err := unix.SetsockoptInt(inside, unix.SOL_SOCKET, unix.SO_BROADCAST, 1); err != nil {
			return err
		}
	}
	return unix.Dup3(inside, fd, unix.O_CLOEXEC)
}

// Listen accepts connections in the host; network is tcp.
func (h *Host) Listen(network string, at netip.AddrPort) (l net.Listener, err error) {
	err = h.Do(func() error {
		l, err = net.Listen(network, at.String())
		return err
	})
	return l, err
}

// ListenPacket receives datagrams in the host; network is udp.
func (h *Host) ListenPacket(network string, at netip.AddrPort) (c net.PacketConn, err error) {
	err = h.Do(func() error {
		c, err = net.ListenPacket(network, at.String())
		return err
	})
	return c, err
}

// Addrs asks the kernel for all addresses of the host's interfaces, without those of lo and IPv6 link-local ones.
func (h *Host) Addrs() (addrs []netip.Prefix, err error) {
	m, err := h.machine()
	if err != nil {
		return nil, err
	}
	var list []netlink.Addr
	err = m.withNetlink(func(nl *netlink.Handle) (err error) {
		for range 10 { // the list may change while it is read
			if list, err = nl.AddrList(nil, netlink.FAMILY_ALL); !errors.Is(err, netlink.ErrDumpInterrupted) {
				break
			}
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("lab: %s: addresses: %w", h.name, err)
	}
	for _, a := range list {
		ip, ok := netip.AddrFromSlice(a.IP)
		bits, _ := a.Mask.Size()
		if ip = ip.Unmap(); ok && !ip.IsLoopback() && !ip.IsLinkLocalUnicast() {
			addrs = append(addrs, netip.PrefixFrom(ip, bits))
		}
	}
	return addrs, nil
}

// boot starts a machine and plugs it in. The caller holds h.mu, and no machine runs.
func (h *Host) boot() error {
	if err := h.clear(); err != nil {
		return err
	}
	m, err := newMachine(roleHost, h.name, &h.lab.tasks)
	if err != nil {
		return err
	}
	h.last = m
	for _, n := range h.nics {
		if err := h.plug(n); err != nil {
			return errors.Join(err, h.clear())
		}
	}
	h.running.Store(m)
	return nil
}

// halt kills the running machine and waits for its end. The caller holds h.mu.
//
// The ports and the namespace stay until the next boot. To remove them, the kernel holds a lock of the whole system (rtnl) for
// several milliseconds. Meanwhile no process can add an address. But a peer is about to add the VIP now, and the time that it
// takes is measured.
func (h *Host) halt() error {
	h.running.Store(nil)
	if h.last == nil {
		return nil
	}
	h.last.kill()
	return h.last.awaitEnd()
}

// clear removes what halt left. The caller holds h.mu.
func (h *Host) clear() error {
	if h.last == nil {
		return nil
	}
	errs := []error{h.halt()}
	for _, link := range h.cable.cut() {
		errs = append(errs, h.lab.unplug(link))
	}
	for _, port := range h.ports {
		errs = append(errs, h.lab.unplug(port))
	}
	h.last.release()
	h.last, h.ports = nil, nil
	return errors.Join(errs...)
}

// remove ends the host for good. Its ports end with the switch.
func (h *Host) remove() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	err := h.halt()
	h.cable.cut()
	if h.last != nil {
		h.last.release()
		h.last, h.ports = nil, nil
	}
	return err
}

// Neighbour returns the MAC to which the host sends packets for an address on one of its segments, from its ARP or NDP cache,
// or nil if there is none yet. It sends nothing.
func (h *Host) Neighbour(ip netip.Addr) (net.HardwareAddr, error) {
	m, err := h.machine()
	if err != nil {
		return nil, err
	}
	family := netlink.FAMILY_V4
	if ip.Is6() {
		family = netlink.FAMILY_V6
	}
	var list []netlink.Neigh
	err = m.withNetlink(func(nl *netlink.Handle) (err error) {
		for range 10 { // the list may change while it is read
			if list, err = nl.NeighList(0, family); !errors.Is(err, netlink.ErrDumpInterrupted) {
				break
			}
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("lab: %s: neighbours: %w", h.name, err)
	}
	const known = unix.NUD_REACHABLE | unix.NUD_STALE | unix.NUD_DELAY | unix.NUD_PROBE | unix.NUD_PERMANENT
	for _, n := range list {
		if n.IP.Equal(ip.AsSlice()) && n.State&known != 0 {
			return n.HardwareAddr, nil
		}
	}
	return nil, nil
}

const (
	maxForwarded = 128             // connections at a time in one forward; more wait in the backlog
	dialLimit    = 2 * time.Second // for a forwarded connection to reach its host
)

// outerRequestMu is held while the outer process handles a question, so that each answer belongs to its question.
var outerRequestMu sync.Mutex

// forwards are the listeners of a lab's Forward calls and the connections through them.
type forwards struct {
	mu     sync.Mutex
	open   map[io.Closer]bool
	closed bool
	tasks  sync.WaitGroup
}

// add registers something to close at the end. It returns false if the end has come already.
func (f *forwards) add(c io.Closer) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return false
	}
	if f.open == nil {
		f.open = map[io.Closer]bool{}
	}
	f.open[c] = true
	f.tasks.Add(1)
	return true
}

func (f *forwards) done(c io.Closer) {
	c.Close()
	f.mu.Lock()
	delete(f.open, c)
	f.mu.Unlock()
	f.tasks.Done()
}

func (f *forwards) close() {
	f.mu.Lock()
	f.closed = true
	for c := range f.open {
		c.Close()
	}
	f.mu.Unlock()
	f.tasks.Wait()
}

// Forward listens on 127.0.0.1:localPort (0: any port) in the user's own network, in which Enter was called. It pipes every
// connection to the given address as seen from the host. It never listens on any other address, and lasts until Close.
func (h *Host) Forward(localPort int, to netip.AddrPort) (net.Addr, error) {
	l, err := listenOutside(localPort)
	if err != nil {
		return nil, fmt.Errorf("lab: forward to %s %v: %w", h.name, to, err)
	}
	f := &h.lab.forwards
	if !f.add(l) {
		l.Close()
		return nil, ErrClosed
	}
	go h.accept(l, to)
	return l.Addr(), nil
}

// accept serves one forward until its listener is closed.
func (h *Host) accept(l net.Listener, to netip.AddrPort) {
	f := &h.lab.forwards
	defer f.done(l)
	room := make(chan struct{}, maxForwarded)
	for {
		room <- struct{}{}
		c, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			<-room
			time.Sleep(10 * time.Millisecond) // for example because there are no more descriptors
			continue
		}
		if !f.add(c) {
			c.Close()
			return
		}
		go func() {
			defer func() { <-room }()
			defer f.done(c)
			h.pipe(c.(*net.TCPConn), to)
		}()
	}
}

// listenOutside makes the outer process open the socket. A socket stays in the network in which it was opened, whichever
// process has it.
func listenOutside(port int) (net.Listener, error) {
	outerRequestMu.Lock()
	defer outerRequestMu.Unlock()
	if err := outer.send(message{Listen: &port}); err != nil {
		return nil, err
	}
	outer.conn.SetReadDeadline(time.Now().Add(setupLimit)) // only this function reads from outer
	m, fds, err := outer.receive(make([]byte, maxMessage))
	if err != nil {
		return nil, err
	}
	if m.Listening == nil || *m.Listening != "" || len(fds) != 1 {
		closeAll(fds)
		if m.Listening != nil && *m.Listening != "" {
			return nil, errors.New(*m.Listening)
		}
		return nil, errors.New("the outer process answered something unexpected")
	}
	file := os.NewFile(uintptr(fds[0]), "lab-forward")
	defer file.Close()
	return net.FileListener(file)
}

// pipe carries one connection into the host until both sides have ended it, or TCP's keepalive finds that the host is gone.
func (h *Host) pipe(c *net.TCPConn, to netip.AddrPort) {
	ctx, cancel := context.WithTimeout(context.Background(), dialLimit)
	defer cancel()
	d, err := h.Dial(ctx, "tcp", to)
	if err != nil {
		return
	}
	if !h.lab.forwards.add(d) {
		d.Close()
		return
	}
	defer h.lab.forwards.done(d)
	back := make(chan struct{})
	go func() {
		defer close(back)
		io.Copy(c, d)
		c.CloseWrite()
	}()
	io.Copy(d, c)
	d.(*net.TCPConn).CloseWrite()
	<-back
}

// RemoveInterfaces makes pairs of interfaces, and removes all of them with a single request. The kernel needs 0.1 ms
// for each pair, and one of the machine's processors is busy with that all the time.
func (h *Host) RemoveInterfaces(pairs int) error {
	return h.Do(func() error {
		const group = 7
		for i := range pairs {
			pair := &netlink.Veth{Name: fmt.Sprint("many", i), Group: group, PeerName: fmt.Sprint("peer", i)}
			if err := netlink.LinkAdd(pair); err != nil {
				return fmt.Errorf("lab: add interface %d: %w", i, err)
			}
		}
		remove := nl.NewNetlinkRequest(unix.RTM_DELLINK, unix.NLM_F_ACK)
		remove.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
		remove.AddData(nl.NewRtAttr(unix.IFLA_GROUP, nl.Uint32Attr(group)))
		_, err := remove.Execute(unix.NETLINK_ROUTE, 0)
		return err
	})
}

// OwnEveryAddress makes all IPv4 and IPv6 addresses the host's own. The host can listen on any of
// them, and connect from any to any. Nothing leaves the host any more.
func (h *Host) OwnEveryAddress() error {
	m, err := h.machine()
	if err != nil {
		return err
	}
	err = m.withNetlink(func(nl *netlink.Handle) error {
		lo, err := nl.LinkByName("lo")
		if err != nil {
			return err
		}
		for _, all := range []net.IPNet{{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)}, {IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}} {
			if err := nl.RouteReplace(&netlink.Route{LinkIndex: lo.Attrs().Index, Dst: &all, Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL, Scope: unix.RT_SCOPE_HOST}); err != nil {
				return fmt.Errorf("%v: %w", all.IP, err)
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("lab: %s: routes to itself: %w", h.name, err)
	}
	// The routes are enough for IPv4. A kernel without IPv6 has no such file.
	err = h.Do(func() error { return os.WriteFile("/proc/sys/net/ipv6/ip_nonlocal_bind", []byte("1"), 0) })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("lab: %s: %w", h.name, err)
	}
	return nil
}
