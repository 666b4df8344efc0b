// Package fault causes the faults of a rehearsal on this host: it cuts the host's links, blocks the way to a backend, or
// freezes the calling process.
//
// Each fault ends by itself, even if the caller dies. A timer in the process that caused the fault ends it. If that
// process dies first, its netlink socket closes and the kernel removes the nftables table. A frozen process is
// continued by a kernel timer.
package fault

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sys/unix"
)

// Longest is the longest duration of a fault.
const Longest = 15 * time.Second

// ErrBusy says that another fault has not ended.
var ErrBusy = errors.New("another rehearsal is under way on this host")

// Injector causes one fault at a time. The zero value is ready, and safe for concurrent use.
type Injector struct {
	mu      sync.Mutex // protects current
	current *nft.Conn  // owns the table of the present fault; nil: there is none
}

// End ends the present fault, if there is one.
func (d *Injector) End() error { return d.end(nil) }

// end ends the fault of which, or any fault if which is nil.
func (d *Injector) end(which *nft.Conn) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current == nil || which != nil && which != d.current {
		return nil
	}
	err := d.current.Close() // the kernel then removes the table
	d.current = nil
	return err
}

// CutLinks drops every frame to and from this host for the given time, on all interfaces that have an address, except
// the loopback. Carriers, addresses and routes stay as they are. Containers and virtual machines behind a bridge keep
// their own links.
func (d *Injector) CutLinks(last time.Duration) error {
	all, err := net.Interfaces()
	if err != nil {
		return fmt.Errorf("find the interfaces: %w", err)
	}
	addrs, err := hostnet.Addrs()
	if err != nil {
		return fmt.Errorf("find the addresses: %w", err)
	}
	return d.table(last, func(b *nft.Batch, table string) {
		for _, i := range all {
			if len(addrs[i.Index]) == 0 || i.Flags&net.FlagLoopback != 0 || i.Flags&net.FlagUp == 0 {
				continue
			}
			for name, hook := range map[string]uint32{"in": unix.NF_NETDEV_INGRESS, "out": unix.NF_NETDEV_EGRESS} {
				chain := fmt.Sprintf("%s-%d", name, i.Index)
				b.Chain(nft.Netdev, table, nft.Chain{Name: chain, Hook: hook, Device: i.Name})
				b.Rule(nft.Netdev, table, chain, nft.Drop)
			}
		}
	}, nft.Netdev)
}

// Block drops everything that this host sends to a backend's TCP port for the given time, as if the backend had lost
// power.
func (d *Injector) Block(to netip.AddrPort, last time.Duration) error {
	family, offset := nft.Family(unix.NFPROTO_IPV4), uint32(16) // of the destination address in the header
	if to.Addr().Is6() {
		family, offset = nft.IPv6, 24
	}
	return d.table(last, func(b *nft.Batch, table string) {
		b.Chain(family, table, nft.Chain{Name: "out", Hook: nft.HookOut})
		b.Rule(family, table, "out", nft.Protocol(unix.IPPROTO_TCP), nft.Equal(nft.NetworkHeader, offset, to.Addr().AsSlice()),
			nft.Equal(nft.TransportHeader, 2, []byte{byte(to.Port() >> 8), byte(to.Port())}), nft.Drop)
	}, family)
}

// tableName is the name that 'nft list tables' shows during a fault.
const tableName = "tandem-rehearsal"

// table installs a table. The table goes after the given time, or when this process ends.
func (d *Injector) table(last time.Duration, rules func(b *nft.Batch, table string), family nft.Family) error {
	if last <= 0 || last > Longest {
		return fmt.Errorf("a rehearsal's fault lasts %v at most, not %v", Longest, last)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current != nil {
		return ErrBusy
	}
	conn, err := nft.Open()
	if err != nil {
		return err
	}
	var b nft.Batch
	b.Table(family, tableName, nft.Owned)
	rules(&b, tableName)
	if err := conn.Commit(&b); err != nil {
		return errors.Join(fmt.Errorf("this kernel cannot do it in a way that ends by itself (Linux 5.16 can): %w", err), conn.Close())
	}
	d.current = conn
	time.AfterFunc(last, func() { d.end(conn) })
	return nil
}

// Freeze stops this whole process for the given time. A kernel timer continues it. Process 1 of a container cannot be
// stopped.
func Freeze(last time.Duration) error {
	if last <= 0 || last > Longest {
		return fmt.Errorf("a rehearsal's fault lasts %v at most, not %v", Longest, last)
	}
	// struct sigevent of timer_create(2) has 64 bytes: a value, the signal, and the kind of notification; 0 is
	// SIGEV_SIGNAL.
	event := struct {
		value          uintptr
		signal, notify int32
		_              [56 - unsafe.Sizeof(uintptr(0))]byte
	}{signal: int32(unix.SIGCONT)}
	var timer int32
	if _, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&timer))); errno != 0 {
		return fmt.Errorf("make the timer that ends it: %w", errno)
	}
	defer unix.Syscall(unix.SYS_TIMER_DELETE, uintptr(timer), 0, 0)
	when := struct{ interval, value unix.Timespec }{
		interval: unix.NsecToTimespec(int64(time.Second)), // repeat, in case the first SIGCONT comes before the stop
		value:    unix.NsecToTimespec(int64(last)),
	}
	if _, _, errno := unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(timer), 0, uintptr(unsafe.Pointer(&when)), 0, 0, 0); errno != 0 {
		return fmt.Errorf("set the timer that ends it: %w", errno)
	}
	// The process sends the signal to this very thread, so it stops before the call returns. The timer lives until it
	// has continued the process.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	return unix.Tgkill(os.Getpid(), unix.Gettid(), unix.SIGSTOP)
}
