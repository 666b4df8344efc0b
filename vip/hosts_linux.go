package vip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unsafe"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sys/unix"
)

// Hosts lists the other hosts on an interface's segment, of both families, as the kernel knows them.
type Hosts struct {
	Gateways   []netip.Addr // for each family, the next hops of the best default route through this interface
	Answered   []netip.Addr // hosts whose hardware address is in the kernel's neighbour table, even if stale
	Unanswered []netip.Addr // hosts that have not answered the kernel's latest ARP or NDP request
}

// SegmentHosts reads the kernel's neighbours and default routes of an interface, in the network
// namespace of the calling thread. The kernel limits its table (gc_thresh3, 1024 entries for each
// family by default). If the table changes while it is read, some entries may be missing.
func SegmentHosts(ifi Interface) (Hosts, error) {
	var h Hosts
	neighbours, err := hostnet.Neighbours(ifi.Index)
	if err != nil {
		return Hosts{}, fmt.Errorf("%s: listing neighbours: %w", ifi.Name, err)
	}
	for _, n := range neighbours {
		switch {
		case n.State&unix.NUD_NOARP != 0: // multicast and loopback need no request
		case n.State&(unix.NUD_INCOMPLETE|unix.NUD_FAILED) != 0:
			h.Unanswered = append(h.Unanswered, n.Addr)
		case len(n.MAC) > 0:
			h.Answered = append(h.Answered, n.Addr)
		}
	}
	for _, distant := range []netip.Addr{hostnet.Distant4, hostnet.Distant6} {
		for _, hop := range hostnet.NextHops(distant, ifi.Index) {
			if hop.Gateway.IsValid() {
				h.Gateways = append(h.Gateways, hop.Gateway)
			}
		}
	}
	return h, nil
}

// ReleaseAll removes what a Tandem that no longer runs left in the network namespace of the calling thread. It removes
// Tandem's nftables tables, so that the kernel answers for the addresses again. It also removes those of the given
// addresses that a Claimer has added, which it recognises by their lease. If it finds such tables, it removes every
// other address that a Claimer has added too, since the kernel would otherwise answer for VIPs that another node holds.
// It continues after an error, returns a line for each thing that it did, and can be repeated. A table that belongs to
// a running process stays, and is an error.
func ReleaseAll(ctx context.Context, vips ...netip.Addr) (did []string, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	conn, tablesErr := nft.Open()
	var tables []nft.Table
	if tablesErr == nil {
		defer conn.Close()
		tables, tablesErr = conn.Tables()
	}
	tables = slices.DeleteFunc(tables, func(t nft.Table) bool { return !strings.HasPrefix(t.Name, tablePrefix) })
	running := slices.ContainsFunc(tables, func(t nft.Table) bool { return t.Owner != 0 })
	// Change nothing if a Tandem still runs. Otherwise this call would remove the ownerless tables but no addresses. A
	// later call could then miss those addresses, because it looks for leftovers only if it finds tables.
	if running && len(vips) == 0 {
		return nil, fmt.Errorf("vip: release: nftables: %w; stop tandem first", nft.ErrOwned)
	}
	// Remove the addresses before the tables, so that the kernel never answers for them.
	did, addrsErr := removeLeased(vips, len(tables) > 0 && !running)
	removed, removeErr := removeTables(conn, tables)
	if err := errors.Join(tablesErr, addrsErr, removeErr); err != nil {
		return append(did, removed...), fmt.Errorf("vip: release: %w", err)
	}
	return append(did, removed...), nil
}

func removeTables(conn *nft.Conn, tables []nft.Table) (did []string, err error) {
	var errs []error
	for _, t := range tables {
		switch err := conn.Remove(t.Family, t.Name); {
		case errors.Is(err, nft.ErrOwned):
			errs = append(errs, fmt.Errorf("nftables table %s %s: %w; stop tandem first", t.Family, t.Name, err))
		case err != nil:
			errs = append(errs, fmt.Errorf("nftables table %s %s: %w", t.Family, t.Name, err))
		default:
			did = append(did, fmt.Sprintf("removed nftables table %s %s", t.Family, t.Name))
		}
	}
	return did, errors.Join(errs...)
}

// bootClock is CLOCK_BOOTTIME: monotonic, and counts the time the machine was suspended.
func bootClock() time.Duration {
	var ts unix.Timespec
	// The clock is read often, so this is a raw system call: an ordinary one wakes the Go runtime's monitor thread.
	if _, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0); errno != 0 {
		panic("vip: CLOCK_BOOTTIME: " + errno.Error()) // Linux has it since 2.6.39
	}
	return time.Duration(ts.Nano())
}

// KnownMACs returns the hardware addresses that the kernel has for the hosts of a segment. It sends nothing.
func KnownMACs(ifi Interface) map[netip.Addr]net.HardwareAddr {
	neighbours, _ := hostnet.Neighbours(ifi.Index) // an error only makes the result incomplete
	macs := make(map[netip.Addr]net.HardwareAddr)
	for _, n := range neighbours {
		if isStation(n.MAC) {
			macs[n.Addr] = n.MAC
		}
	}
	return macs
}
