package fence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/sys/rawudp"
)

const (
	tablePrefix = "tandem_fence_"
	// tick is the longest tick of a kernel. A shorter timeout would count as none.
	tick = 10 * time.Millisecond
	// ticketLife is how long the two datagrams of a renewal may be apart.
	ticketLife = 2 * tick
	// steps is how many lengths a lease can have. Each needs a rule.
	steps = 32
	// tries is how often a renewal is tried whose ticket has run out.
	tries = 3
)

// The first byte of a datagram is its order: one of these, or the length of the lease in steps.
const (
	orderShut   = 0
	orderTicket = 255
)

// ErrGone says that something has removed the table, so that nothing is fenced.
var ErrGone = errors.New("something has removed the nftables table of the fence")

// Config describes a fence.
type Config struct {
	VIPs    []netip.Addr
	Device  string        // the interface of the VIPs
	Longest time.Duration // no lease is longer
}

// Fence is the table of one group. It begins shut. Only one goroutine at a time may use it.
type Fence struct {
	mu     sync.Mutex // protects conn
	conn   *nft.Conn
	table  string
	step   time.Duration
	socket int // sends the orders to itself
	self   netip.AddrPort
	ticket uint32

	now func() time.Time
}

// Open installs a fence in the network namespace of the calling thread. It needs CAP_NET_ADMIN and Linux 5.10. The
// table stays if the process dies.
func Open(cfg Config) (_ *Fence, err error) {
	mark := rand.Uint32() | 1 // only a process with rights can set a mark
	f := &Fence{table: fmt.Sprintf("%s%08x", tablePrefix, mark), step: max(cfg.Longest/steps, tick).Truncate(time.Millisecond), now: time.Now}
	if f.socket, f.self, err = openSocket(mark); err != nil {
		return nil, fmt.Errorf("fence: a socket on the loopback interface: %w", err)
	}
	if f.conn, err = nft.Open(); err != nil {
		unix.Close(f.socket)
		return nil, fmt.Errorf("fence: %w", err)
	}
	if err := f.conn.Commit(f.rules(cfg, mark)); err != nil {
		return nil, errors.Join(fmt.Errorf("fence: %w", err), f.release())
	}
	return f, nil
}

// Intact is false if another program has removed the table, or rules of it. Then open another fence. Any goroutine may
// call it.
func (f *Fence) Intact() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.conn.Intact(nft.Inet, f.table)
}

func openSocket(mark uint32) (fd int, self netip.AddrPort, err error) {
	if fd, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0); err != nil {
		return 0, self, err
	}
	loopback := [4]byte{127, 0, 0, 1}
	err = errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(int32(mark))), unix.Bind(fd, &unix.SockaddrInet4{Addr: loopback}))
	bound, nameErr := unix.Getsockname(fd)
	if err = errors.Join(err, nameErr); err != nil {
		unix.Close(fd)
		return 0, self, err
	}
	return fd, netip.AddrPortFrom(netip.AddrFrom4(loopback), uint16(bound.(*unix.SockaddrInet4).Port)), nil
}

// OpenUntil lets packets pass until shortly before end, and never after it. Shortly is 20 ms and a 32nd of
// Config.Longest. If end is that near or has passed, the fence is shut when OpenUntil returns. It never blocks.
func (f *Fence) OpenUntil(end time.Time) error {
	for range tries {
		f.ticket++
		if !f.send(orderTicket) {
			return ErrGone
		}
		order := byte(orderShut)
		if left := end.Sub(f.now()); left > ticketLife {
			order = byte(min((left-ticketLife)/f.step, steps))
		}
		if f.send(order) {
			return nil
		}
	}
	return errors.New("the kernel does not renew the lease of the fence")
}

// send sends an order, and says whether the table has carried it out. It drops the datagram then.
func (f *Fence) send(order byte) bool {
	var b [5]byte
	b[0] = order
	binary.NativeEndian.PutUint32(b[1:], f.ticket)
	return rawudp.Send(uintptr(f.socket), true, b[:], f.self, 0) == unix.EPERM
}

// Close removes the fence, so that all packets pass.
func (f *Fence) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return errors.Join(f.conn.Remove(nft.Inet, f.table), f.release())
}

func (f *Fence) release() error { return errors.Join(f.conn.Close(), unix.Close(f.socket)) }

// RemoveOthers removes the fences that dead processes have left. These are shut for ever.
func RemoveOthers(keep ...*Fence) error {
	conn, err := nft.Open()
	if err != nil {
		return err
	}
	defer conn.Close()
	tables, err := conn.Tables()
	for _, t := range tables {
		kept := slices.ContainsFunc(keep, func(f *Fence) bool { return f.table == t.Name })
		if t.Family == nft.Inet && strings.HasPrefix(t.Name, tablePrefix) && t.Owner == 0 && !kept {
			err = errors.Join(err, conn.Remove(nft.Inet, t.Name))
		}
	}
	return err
}
