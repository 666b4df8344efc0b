package nat

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/mdlayher/netlink"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sys/unix"
)

// The kernel must forward what arrives on the VIPs' interfaces. Where it does not, this file turns that on, for these
// interfaces only. It first enters them in the table's setOpened, whose rule drops all that is not translated. That set
// also tells other groups, and the next process, which interfaces to turn off again when the last table goes.

// routing keeps the groups of a process from turning off what another one is just about to rely on.
var routing sync.Mutex

// sysctl reads a number below /proc/sys/net; -1 if there is none.
func sysctl(path string) int {
	text, _ := os.ReadFile("/proc/sys/net/" + path) // an error leaves no number
	n, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return -1
	}
	return n
}

// forwardingPath is the sysctl by which one interface forwards. That of IPv6 exists since Linux 6.17.
func forwardingPath(f *nft.IP, device string) string {
	if f == nft.IP4 {
		return "ipv4/conf/" + device + "/forwarding"
	}
	return "ipv6/conf/" + device + "/force_forwarding"
}

// isRouter reports whether the host is set up to forward on all interfaces.
func isRouter(f *nft.IP) bool { return sysctl("ipv"+f.Name+"/conf/all/forwarding") > 0 }

// setForwarding uses netlink for IPv4, since /proc/sys is read-only in a container and under Tandem's systemd unit.
func setForwarding(f *nft.IP, ifi Interface, value uint32) error {
	if f == nft.IP6 {
		return os.WriteFile("/proc/sys/net/"+forwardingPath(f, ifi.Name), fmt.Append(nil, value), 0)
	}
	const devconfForwarding = 1 // IPV4_DEVCONF_FORWARDING, linux/ip.h
	return setDevconf(ifi.Index, devconfForwarding, value)
}

// setDevconf changes a setting of IPv4 on an interface.
func setDevconf(index int, setting uint16, value uint32) error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	ae := netlink.NewAttributeEncoder()
	ae.Nested(unix.IFLA_AF_SPEC, func(ae *netlink.AttributeEncoder) error {
		ae.Nested(unix.AF_INET, func(ae *netlink.AttributeEncoder) error {
			ae.Nested(unix.IFLA_INET_CONF, func(ae *netlink.AttributeEncoder) error { ae.Uint32(setting, value); return nil })
			return nil
		})
		return nil
	})
	attrs, err := ae.Encode()
	if err != nil {
		return err
	}
	link := make([]byte, unix.SizeofIfInfomsg)
	binary.NativeEndian.PutUint32(link[4:], uint32(index))
	_, err = conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.RTM_SETLINK, Flags: netlink.Request | netlink.Acknowledge}, Data: append(link, attrs...),
	})
	return err
}

// opening is an interface on which this package has turned on the forwarding of one family.
type opening struct {
	family *nft.IP
	index  int
}

// openingsOf returns what these tables have opened.
func openingsOf(conn *nft.Conn, tables ...string) (all []opening, err error) {
	for _, name := range tables {
		for _, f := range families {
			keys, err := conn.KeyCounts(nft.Inet, name, setOpened+f.Name)
			if err != nil && !errors.Is(err, nft.ErrNotFound) { // a table that is being built has no sets yet
				return nil, err
			}
			for key := range keys {
				all = append(all, opening{f, int(binary.NativeEndian.Uint32([]byte(key)))})
			}
		}
	}
	return all, nil
}

// route makes the kernel forward for the table, and returns what the table has opened. before is the last result, which
// matters if another program has removed the tables.
func (t *table) route(before []opening) (opened []opening, err error) {
	routing.Lock()
	defer routing.Unlock()
	var errs []error
	var shared []opening // read when needed
	for _, f := range families {
		if isRouter(f) || !t.translates(f) {
			continue
		}
		for _, ifi := range t.cfg.Interfaces {
			o, off := opening{f, ifi.Index}, sysctl(forwardingPath(f, ifi.Name)) <= 0
			if !t.routed && shared == nil {
				names, err := tablesOf(t.conn)
				if err == nil {
					shared, err = openingsOf(t.conn, names...)
				}
				if err != nil {
					return before, err
				}
			}
			if !off && !slices.Contains(before, o) && !slices.Contains(shared, o) {
				continue // the operator has turned it on
			}
			opened = append(opened, o)
			if off {
				errs = append(errs, t.open(o, ifi))
			}
		}
	}
	if !t.routed || !slices.Equal(opened, before) {
		b := t.builder()
		for _, f := range families {
			b.Empty(nft.Inet, t.name, setOpened+f.Name)
		}
		for _, o := range opened {
			b.guard(o)
		}
		err = t.conn.Commit(b.Batch)
		t.routed = err == nil
	}
	return opened, errors.Join(append(errs, err)...)
}

// translates reports whether a service has VIPs and backends of the family. IPv6 is not asked for without need, since the
// operator may have to turn it on.
func (t *table) translates(f *nft.IP) bool {
	for i := range t.cfg.Services {
		if len(vipsOf(&t.cfg.Services[i], f)) > 0 {
			return f == nft.IP4 || slices.ContainsFunc(slices.Collect(maps.Keys(t.known)), func(a netip.AddrPort) bool { return a.Addr().Is6() })
		}
	}
	return false
}

func (b builder) guard(o opening) {
	b.add(setOpened+o.family.Name, [][]byte{nft.NumberKey(uint32(o.index))})
}

// open guards an interface, and then turns its forwarding on.
func (t *table) open(o opening, ifi Interface) error {
	b := t.builder()
	b.guard(o)
	err := t.conn.Commit(b.Batch)
	if err == nil {
		err = setForwarding(o.family, ifi, 1)
	}
	if err != nil {
		remedy := "set the sysctl net.ipv4.conf.all.forwarding=1"
		if o.family == nft.IP6 { // a host that forwards ignores router advertisements by default
			remedy = "set the sysctl net.ipv6.conf.all.forwarding=1, but first accept_ra=2 on each interface that gets its routes from router advertisements"
		}
		return fmt.Errorf("IPv%s forwarding is off on %s and cannot be turned on (%w); %s", o.family.Name, ifi.Name, err, remedy)
	}
	return nil
}

// removeTables removes those of this package's tables that unwanted selects. It first turns off the forwarding that no
// other table relies on.
func removeTables(conn *nft.Conn, unwanted func(name string) bool) (removed []string, err error) {
	routing.Lock()
	defer routing.Unlock()
	all, err := tablesOf(conn)
	if err != nil {
		return nil, err
	}
	staying := slices.DeleteFunc(slices.Clone(all), unwanted)
	going := slices.DeleteFunc(all, func(name string) bool { return !unwanted(name) })
	opened, err := openingsOf(conn, going...)
	needed, err2 := openingsOf(conn, staying...)
	if err := errors.Join(err, err2); err != nil {
		return nil, err
	}
	for _, o := range opened {
		ifi, gone := hostnet.LinkByIndex(o.index)
		if gone != nil || slices.Contains(needed, o) || isRouter(o.family) || sysctl(forwardingPath(o.family, ifi.Name)) <= 0 {
			continue
		}
		if err := setForwarding(o.family, Interface{ifi.Name, ifi.Index}, 0); err != nil {
			return nil, fmt.Errorf("turning off the forwarding on %s: %w", ifi.Name, err)
		}
	}
	for _, name := range going {
		if err := errors.Join(restoreAcceptLocal(conn, name), conn.Remove(nft.Netdev, relayTable(name)), conn.Remove(nft.Inet, name)); err != nil {
			return removed, fmt.Errorf("nftables table %s: %w", name, err)
		}
		removed = append(removed, name)
	}
	return removed, nil
}
