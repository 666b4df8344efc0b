package reach

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Kernel has the tables and the socket that all groups of a keeper share. Its zero value is ready, and opens them when they
// are needed. It needs CAP_NET_ADMIN, CAP_NET_RAW and Linux 5.10.
type Kernel struct {
	mu     sync.Mutex // protects what follows, and the site and the meter of each group
	conn   *nft.Conn  // nil: nothing is open
	socket int        // sends frames, and receives none
	trap   table
	groups []*groupHost

	noRewrite bool // the kernel has refused a trap that writes to packets
}

func (k *Kernel) addGroup(log *slog.Logger) *groupHost {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.groups = append(k.groups, &groupHost{kernel: k, log: log, site: new(site)})
	return k.groups[len(k.groups)-1]
}

// Close removes the tables. Call it when no tester runs any more.
func (k *Kernel) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.close()
}

func (k *Kernel) close() error {
	if k.conn == nil {
		return nil
	}
	_, err := removeTables(k.conn)
	err = errors.Join(err, k.conn.Close(), unix.Close(k.socket))
	k.conn = nil
	return err
}

func (k *Kernel) open() (err error) {
	if k.conn != nil {
		return nil
	}
	if k.socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0); err != nil {
		return fmt.Errorf("packet socket: %w", err)
	}
	if k.conn, err = nft.Open(); err != nil {
		unix.Close(k.socket)
	}
	return err
}

// ensure puts a table in force, and removes those that are not in use.
func (k *Kernel) ensure(t *table, want layout) (renewed bool, err error) {
	if err := k.open(); err != nil {
		return false, err
	}
	renewed, err = t.ensure(k.conn, want)
	return renewed, errors.Join(err, k.removeUnused())
}

func (k *Kernel) removeUnused() error {
	if k.conn == nil {
		return nil
	}
	used := []string{k.trap.name}
	for _, g := range k.groups {
		used = append(used, g.meter.name)
	}
	_, err := removeTables(k.conn, used...)
	return err
}

// setTrap puts the trap in force for all groups, on a host with these addresses.
func (k *Kernel) setTrap(local map[netip.Addr]bool) error {
	want := trap{noRewrite: k.noRewrite}
	steered := make(map[netip.Addr]bool)
	for _, g := range k.groups {
		want.devices = appendDevices(want.devices, g.site.Interfaces)
		want.forwarded = append(want.forwarded, g.site.portsWith(Forward)...)
		want.nat = want.nat || g.site.translates()
		for _, ifi := range g.site.Interfaces {
			for _, vip := range ifi.VIPs {
				own := ifi.ownFor(vip)
				for _, to := range []netip.Addr{vip, decoy(vip)} {
					if !local[vip] && own.IsValid() && !steered[to] {
						steered[to], want.absent = true, append(want.absent, detour{to, own.Addr()})
					}
				}
			}
		}
	}
	_, err := k.ensure(&k.trap, want)
	if errors.Is(err, nft.ErrForbidden) && !k.noRewrite {
		k.noRewrite = true
		return k.setTrap(local)
	}
	return err
}

func appendDevices(all []device, interfaces []Interface) []device {
	for _, ifi := range interfaces {
		if d := (device{ifi.Name, ifi.Index}); !slices.Contains(all, d) {
			all = append(all, d)
		}
	}
	return all
}

var errNotPrepared = errors.New("the probes have just been turned off")

func (k *Kernel) send(ifi *Interface, p Probe) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.conn == nil {
		return errNotPrepared
	}
	etherType := uint16(unix.ETH_P_IPV6)
	if p.To.Addr().Is4() {
		etherType = unix.ETH_P_IP
	}
	to := unix.SockaddrLinklayer{Protocol: binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, etherType)), Ifindex: ifi.Index, Halen: macLen}
	copy(to.Addr[:], p.MAC)
	// ENOBUFS says that the frame was dropped on its way out, and so it is lost like any other.
	if err := unix.Sendto(k.socket, p.packet(), 0, &to); err != nil && err != unix.ENOBUFS {
		return fmt.Errorf("send on %s: %w", ifi.Name, err)
	}
	return nil
}

// caught returns what readTrap finds for the families of these probes.
func (k *Kernel) caught(probes []Probe) (map[netip.AddrPort]netip.AddrPort, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.conn == nil {
		return nil, errNotPrepared
	}
	all := make(map[netip.AddrPort]netip.AddrPort)
	for _, f := range families {
		if !slices.ContainsFunc(probes, func(p Probe) bool { return nft.IPOf(p.To.Addr()) == f }) {
			continue
		}
		if err := readTrap(k.conn, k.trap.name, f, all); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// localAddrs returns the addresses that this host has now.
func localAddrs() (map[netip.Addr]bool, error) {
	addrs, err := net.InterfaceAddrs()
	local := make(map[netip.Addr]bool)
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			local[p.Addr()] = true
		}
	}
	return local, err
}

// trackingIsFull reports whether the kernel may drop packets for lack of room to track them. An outsider can cause that.
func trackingIsFull() bool {
	read := func(name string) int {
		text, _ := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_" + name) // without the file nothing is tracked
		n, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		return n
	}
	limit := read("max")
	return limit > 0 && read("count") > limit-limit/10
}
