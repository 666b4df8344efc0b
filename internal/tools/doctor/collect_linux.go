package doctor

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

const (
	peerTime   = time.Second // for one attempt to reach a peer's port
	maxTargets = 64          // how many peers are tried
	capNetRaw  = 13          // capabilities(7)
)

// Collect gathers the facts. It listens on the networks of the VIPs for the given time. That should be longer than the
// advert interval of a VRRP router (1 s by default).
func Collect(ctx context.Context, w Wanted, r *Running, listen time.Duration) Facts {
	f := Facts{Wanted: w, Running: r, ARP: map[netip.Addr][]string{}}
	f.Interfaces, f.Ruled = interfacesHere(&f), ruledHere()
	f.Caps = capsHere()
	f.Listeners = listenersHere()
	f.Managers, f.SavedRulesets = managersHere(), savedRulesets("/etc")
	f.NFTables, f.Kernel, f.Synced = speaksNFTables(), kernelHere(), clockSynced()
	if f.NFTables {
		var err error
		if f.Lacks, err = lackedFeatures(w); err != nil {
			f.Unknown = append(f.Unknown, "the features of nftables: "+err.Error())
		}
	}
	pid, proxy := "self", "self"
	if r != nil {
		pid, proxy = strconv.Itoa(r.pid("keeper")), strconv.Itoa(r.pid("proxy"))
	}
	f.NoRing, f.OpenFiles = noRing(), openFiles(proxy)
	f.CPUs, f.Throttled = cpuQuota(pid)
	var wg sync.WaitGroup
	wg.Go(func() { f.Peers = peersThere(ctx, w) })
	wg.Go(func() { f.Paths = pathsThere(ctx, w, f.Interfaces, f.Caps&(1<<capNetRaw) != 0) })
	wg.Go(func() { f.MySQL = mysqlServers(ctx, w.BareChecks) })
	f.listenOnWires(ctx, listen)
	wg.Wait()
	f.Neighbours = parseNeighbours(readText("/proc/net/arp"))
	return f
}

// noRing says what refuses io_uring. It asks for a ring without parameters. The error EFAULT then means that io_uring
// is allowed.
func noRing() string {
	_, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 1, 0, 0)
	switch {
	case readInt("/proc/sys/kernel/io_uring_disabled") > 0: // with 1, only root may use io_uring, and the proxy is not root
		return "kernel.io_uring_disabled"
	case errno == unix.ENOSYS:
		return "this kernel"
	case errno != unix.EFAULT:
		return "a seccomp profile"
	}
	return ""
}

func readText(path string) string {
	b, _ := os.ReadFile(path) // an unreadable file counts as unknown
	return strings.TrimSpace(string(b))
}

func readInt(path string) int {
	n, _ := strconv.Atoi(readText(path))
	return n
}

func interfacesHere(f *Facts) (all []Interface) {
	ifs, err := net.Interfaces()
	if err != nil {
		f.Unknown = append(f.Unknown, "network interfaces: "+err.Error())
	}
	addrs, _ := hostnet.Addrs() // the interfaces then seem to have none
	way := defaultHop()
	for _, i := range ifs {
		if i.Flags&net.FlagLoopback != 0 {
			continue
		}
		conf := func(of, key string) int { return readInt(filepath.Join("/proc/sys/net/ipv4/conf", of, key)) }
		out := Interface{
			Name: i.Name, MAC: i.HardwareAddr.String(), Up: i.Flags&net.FlagUp != 0, MTU: i.MTU, Default: i.Index == way.Index, Addrs: addrs[i.Index],
			Carrier:  readText(filepath.Join("/sys/class/net", i.Name, "carrier")) != "0" && i.Flags&net.FlagRunning != 0,
			RPFilter: max(conf("all", "rp_filter"), conf(i.Name, "rp_filter")),
			ProxyARP: conf("all", "proxy_arp")+conf(i.Name, "proxy_arp") > 0,
		}
		all = append(all, out)
	}
	return all
}

// ruledHere returns the source addresses with policy routing rules.
func ruledHere() (all []netip.Prefix) {
	dump, err := syscall.NetlinkRIB(unix.RTM_GETRULE, unix.AF_INET)
	if err != nil {
		return nil
	}
	return parseRules(dump)
}

func parseRules(dump []byte) (all []netip.Prefix) {
	rules, _ := syscall.ParseNetlinkMessage(dump) // an unreadable answer counts as unknown
	for _, r := range rules {
		if r.Header.Type != unix.RTM_NEWRULE || len(r.Data) < unix.SizeofRtMsg {
			continue
		}
		r.Header.Type = unix.RTM_NEWROUTE // syscall cannot parse rules, but a route's header has the same length
		attrs, _ := syscall.ParseNetlinkRouteAttr(&r)
		for _, a := range attrs {
			if addr, ok := netip.AddrFromSlice(a.Value); ok && a.Attr.Type == unix.FRA_SRC {
				all = append(all, netip.PrefixFrom(addr, int(r.Data[2])))
			}
		}
	}
	return all
}

// defaultHop returns where the default route of IPv4 leads; the zero value if there is none.
func defaultHop() hostnet.NextHop {
	if hops := hostnet.NextHops(hostnet.Distant4, 0); len(hops) > 0 {
		return hops[0]
	}
	return hostnet.NextHop{}
}

func capsHere() uint64 {
	for line := range strings.Lines(readText("/proc/self/status")) {
		if mask, ok := strings.CutPrefix(line, "CapEff:"); ok {
			n, _ := strconv.ParseUint(strings.TrimSpace(mask), 16, 64)
			return n
		}
	}
	return 0
}

// listenersHere returns all listening sockets, with their processes if those can be seen.
func listenersHere() (all []Listener) {
	owners := map[string]string{}
	links, _ := filepath.Glob("/proc/[0-9]*/fd/*")
	for _, l := range links {
		if to, err := os.Readlink(l); err == nil && strings.HasPrefix(to, "socket:[") {
			pid := strings.Split(l, "/")[2]
			owners[strings.Trim(to[len("socket:"):], "[]")] = fmt.Sprintf("%s (process %s)", readText("/proc/"+pid+"/comm"), pid)
		}
	}
	for _, table := range []string{"tcp", "tcp6", "udp", "udp6"} {
		for _, l := range parseSockets(table, readText("/proc/net/"+table)) {
			all = append(all, Listener{l.network, l.addr, owners[l.inode], l.inode})
		}
	}
	return all
}

type socket struct {
	network string
	addr    netip.AddrPort
	inode   string
}

// parseSockets parses a table of /proc/net. Its columns are sl, local, remote, state, …; the tenth is the inode.
func parseSockets(table, text string) (all []socket) {
	network := strings.TrimSuffix(table, "6")
	for line := range strings.Lines(text) {
		cells := strings.Fields(line)
		if len(cells) < 10 || network == "tcp" && cells[3] != "0A" { // TCP_LISTEN
			continue
		}
		host, port, _ := strings.Cut(cells[1], ":")
		n, err := strconv.ParseUint(port, 16, 16)
		addr, ok := parseHexAddr(host)
		if err == nil && ok {
			all = append(all, socket{network, netip.AddrPortFrom(addr, uint16(n)), cells[9]})
		}
	}
	return all
}

// parseHexAddr parses words of four bytes in the machine's byte order.
func parseHexAddr(s string) (netip.Addr, bool) {
	var b []byte
	for ; len(s) >= 8; s = s[8:] {
		n, err := strconv.ParseUint(s[:8], 16, 32)
		if err != nil {
			return netip.Addr{}, false
		}
		b = binary.NativeEndian.AppendUint32(b, uint32(n))
	}
	a, ok := netip.AddrFromSlice(b)
	return a.Unmap(), ok && s == ""
}

func managersHere() (all []string) {
	for name, path := range map[string]string{"NetworkManager": "/run/NetworkManager/devices", "systemd-networkd": "/run/systemd/netif/links"} {
		if entries, err := os.ReadDir(path); err == nil && len(entries) > 0 {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	return all
}

func kernelHere() (v [2]int) {
	fmt.Sscanf(readText("/proc/sys/kernel/osrelease"), "%d.%d", &v[0], &v[1]) // after an error, the version is unknown
	return v
}

func clockSynced() *bool {
	var tx unix.Timex
	state, err := unix.Adjtimex(&tx)
	if err != nil {
		return nil
	}
	synced := state != unix.TIME_ERROR && tx.Status&unix.STA_UNSYNC == 0
	return &synced
}

// speaksNFTables reports whether the kernel answers a question about its rule set.
func speaksNFTables() bool {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 1})
	const getGeneration = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETGEN
	ask := binary.NativeEndian.AppendUint32(nil, 20)
	ask = binary.NativeEndian.AppendUint16(ask, getGeneration)
	ask = binary.NativeEndian.AppendUint16(ask, unix.NLM_F_REQUEST)
	ask = append(ask, make([]byte, 12)...) // sequence, port, and an empty nfgenmsg
	if err := unix.Sendto(fd, ask, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return false
	}
	b := make([]byte, 512)
	n, _, err := unix.Recvfrom(fd, b, 0)
	return err == nil && n >= 8 && binary.NativeEndian.Uint16(b[4:]) == unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWGEN
}

func openFiles(pid string) uint64 {
	for line := range strings.Lines(readText("/proc/" + pid + "/limits")) {
		if rest, ok := strings.CutPrefix(line, "Max open files"); ok {
			if soft := strings.Fields(rest)[0]; soft != "unlimited" {
				n, _ := strconv.ParseUint(soft, 10, 64)
				return n
			}
		}
	}
	return 0
}

// cpuQuota returns the smallest quota between a process's cgroup and the root (cgroup v2).
func cpuQuota(pid string) (cpus float64, throttled uint64) {
	path, ok := strings.CutPrefix(readText("/proc/"+pid+"/cgroup"), "0::")
	if !ok {
		return 0, 0
	}
	for dir := filepath.Join("/sys/fs/cgroup", path); strings.HasPrefix(dir, "/sys/fs/cgroup"); dir = filepath.Dir(dir) {
		var quota, period float64
		if n, _ := fmt.Sscan(readText(filepath.Join(dir, "cpu.max")), &quota, &period); n < 2 || period <= 0 {
			continue
		}
		if c := quota / period; cpus == 0 || c < cpus {
			cpus = c
			for line := range strings.Lines(readText(filepath.Join(dir, "cpu.stat"))) {
				fmt.Sscanf(line, "nr_throttled %d", &throttled)
			}
		}
	}
	return cpus, throttled
}

// peersThere tries the ports of all peers at once.
func peersThere(ctx context.Context, w Wanted) []PeerPort {
	var wg sync.WaitGroup
	targets := w.Peers[:min(len(w.Peers), maxTargets)]
	all := make([]PeerPort, 0, 2*len(targets))
	for _, peer := range targets {
		for _, port := range []uint16{w.GossipPort, w.AdvertPort} {
			all = append(all, PeerPort{Peer: peer, Port: port})
		}
	}
	for i := range all {
		wg.Go(func() { all[i].State = tryPort(ctx, netip.AddrPortFrom(all[i].Peer, all[i].Port)) })
		if w.StatusPort != 0 && all[i].Port == w.GossipPort {
			wg.Go(func() { all[i].Offset, all[i].Page = statusPage(ctx, netip.AddrPortFrom(all[i].Peer, w.StatusPort)) })
		}
	}
	wg.Wait()
	return all
}

func tryPort(ctx context.Context, at netip.AddrPort) string {
	c, err := (&net.Dialer{Timeout: peerTime}).DialContext(ctx, "tcp", at.String())
	switch {
	case err == nil:
		c.Close()
		return PortOpen
	case errors.Is(err, unix.ECONNREFUSED):
		return PortRefused
	}
	return PortSilent
}

// statusPage compares this clock with the Date of a peer's status page. It also reports whether the page is a
// balancer's: its title says so, or its refusal names the configuration key for the refusal.
func statusPage(ctx context.Context, at netip.AddrPort) (offset *time.Duration, ours bool) {
	ctx, cancel := context.WithTimeout(ctx, peerTime)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at.String()+"/", nil)
	if err != nil {
		return nil, false
	}
	began := time.Now()
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, false
	}
	middle := began.Add(time.Since(began) / 2)
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // a part of the page is enough
	ours = bytes.Contains(text, []byte("<title>Tandem</title>")) || bytes.Contains(text, []byte("[control] status_"))
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		offset = new(date.Add(500 * time.Millisecond).Sub(middle)) // Date has whole seconds, so take the middle
	}
	return offset, ours
}

const (
	// echoTries is how often each size is tried, since a packet may be lost.
	echoTries    = 3
	echoInterval = 150 * time.Millisecond
)

// sizes are the packet sizes that are tried on a path, besides the interface's MTU. They are those of common tunnels,
// the minimum of IPv6, and one that gets through anywhere.
var sizes = []int{1500, 1492, 1450, 1400, 1280, 576}

// pathsThere tries the paths to all IPv4 peers at once.
func pathsThere(ctx context.Context, w Wanted, ifs []Interface, mayEcho bool) []PeerPath {
	var (
		wg  sync.WaitGroup
		all []PeerPath
	)
	for _, peer := range w.Peers[:min(len(w.Peers), maxTargets)] {
		if mtu := mtuTowards(ifs, peer); peer.Is4() && mtu > 0 {
			all = append(all, PeerPath{Peer: peer, Want: mtu})
		}
	}
	for i := range all {
		p := &all[i]
		if mayEcho {
			wg.Go(func() { p.MTU = pathMTU(ctx, p.Peer, p.Want) })
		}
		wg.Go(func() { p.UDP = tryUDP(ctx, netip.AddrPortFrom(p.Peer, w.AdvertPort)) })
	}
	wg.Wait()
	return all
}

// mtuTowards returns the MTU of the interface that leads to a peer.
func mtuTowards(ifs []Interface, peer netip.Addr) (mtu int) {
	for _, i := range ifs {
		if slices.ContainsFunc(i.Addrs, func(p netip.Prefix) bool { return !p.IsSingleIP() && p.Contains(peer) }) {
			return i.MTU
		}
		if i.Default {
			mtu = i.MTU
		}
	}
	return mtu
}

// pathMTU returns the size of the largest packet that comes back from a peer unfragmented; 0: none does.
func pathMTU(ctx context.Context, peer netip.Addr, want int) (mtu int) {
	c, err := icmp.ListenPacket("ip4:icmp", "0.0.0.0")
	if err != nil {
		return 0
	}
	defer c.Close()
	raw, err := c.IPv4PacketConn().PacketConn.(*net.IPConn).SyscallConn()
	if err != nil {
		return 0
	}
	var failed error
	err = raw.Control(func(fd uintptr) { // never fragment, even if the kernel knows a smaller path MTU
		failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE)
	})
	if cmp.Or(err, failed) != nil {
		return 0
	}
	return echoes(ctx, c, peer, want)
}

// echoes sends packets of all sizes and returns the largest size that is answered.
func echoes(ctx context.Context, c *icmp.PacketConn, peer netip.Addr, want int) (mtu int) {
	id := int(time.Now().UnixNano() & 0xffff)
	b := make([]byte, 1<<16)
	for range echoTries {
		for _, size := range append([]int{want}, sizes...) {
			if size > want || size <= mtu {
				continue
			}
			m := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: id, Seq: size, Data: make([]byte, size-echoBytes)}}
			if out, err := m.Marshal(nil); err == nil {
				c.WriteTo(out, &net.IPAddr{IP: peer.AsSlice()}) // a packet that cannot be sent gets no answer, which is enough
			}
		}
		c.SetReadDeadline(time.Now().Add(echoInterval))
		for mtu < want && ctx.Err() == nil {
			n, from, err := c.ReadFrom(b)
			if err != nil {
				break
			}
			m, err := icmp.ParseMessage(unix.IPPROTO_ICMP, b[:n])
			if err != nil || m.Type != ipv4.ICMPTypeEchoReply || from.String() != peer.String() {
				continue
			}
			if e, ok := m.Body.(*icmp.Echo); ok && e.ID == id && e.Seq == n+20 {
				mtu = max(mtu, e.Seq)
			}
		}
	}
	return mtu
}

// tryUDP sends an empty datagram. If no program listens, the host reports that. A balancer does not answer an empty
// datagram, and a firewall may drop it, so silence says little.
func tryUDP(ctx context.Context, at netip.AddrPort) string {
	c, err := (&net.Dialer{}).DialContext(ctx, "udp", at.String())
	if err != nil {
		return PortSilent
	}
	defer c.Close()
	for range echoTries {
		if _, err = c.Write(nil); err == nil {
			c.SetReadDeadline(time.Now().Add(echoInterval))
			_, err = c.Read(make([]byte, 1))
		}
		if errors.Is(err, unix.ECONNREFUSED) {
			return PortRefused
		}
	}
	return PortSilent
}

// probes for each VIP, since one may be lost.
const probes = 3

// probeGap keeps the probes, with a balancer's own frames, below the 15 a second at which ARP inspection shuts a port.
const probeGap = 250 * time.Millisecond

// maxPackets limits the lists of VRRP routers and of a VIP's owners.
const maxPackets = 16

// listenOnWires asks by ARP which hosts have the VIPs, and listens for VRRP adverts, on each interface that could hold
// a VIP.
func (f *Facts) listenOnWires(ctx context.Context, listen time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, listen)
	defer cancel()
	var (
		wg sync.WaitGroup
		mu sync.Mutex // held while a packet is handled
	)
	wires := map[string][]netip.Addr{}
	for _, vip := range f.Wanted.VIPs {
		for _, i := range f.home(vip) {
			if wires[i.Name] == nil { // also ask for this host's own addresses
				for _, p := range i.Addrs {
					wires[i.Name] = append(wires[i.Name], p.Addr())
				}
			}
			wires[i.Name] = append(wires[i.Name], vip)
		}
	}
	failed := func(what string, err error) {
		mu.Lock()
		defer mu.Unlock()
		f.Unknown = append(f.Unknown, fmt.Sprintf("%s: %v", what, err))
	}
	own := map[string]bool{"": true} // another interface of this host may answer for the first one
	if all, err := net.Interfaces(); err == nil {
		for _, i := range all {
			own[i.HardwareAddr.String()] = true
		}
	}
	for name, vips := range wires {
		ifi, err := net.InterfaceByName(name)
		if err != nil {
			failed(name, err)
			continue
		}
		wg.Go(func() {
			err := capture(ctx, ifi, unix.ETH_P_ARP, nil, func(fd int) { probe(ctx, fd, ifi, vips) }, func(b []byte) {
				mac, addr, ok := parseARP(b)
				if !ok || !slices.Contains(vips, addr) || own[mac.String()] {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				if macs := f.ARP[addr]; !slices.Contains(macs, mac.String()) && len(macs) < maxPackets {
					f.ARP[addr] = append(macs, mac.String())
				}
			})
			if err != nil {
				failed("who answers for the VIP on "+name, err)
			}
		})
		wg.Go(func() {
			err := capture(ctx, ifi, unix.ETH_P_IP, onlyVRRP, nil, func(b []byte) {
				v, ok := parseVRRP(b)
				if v.Interface = name; !ok {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				same := slices.ContainsFunc(f.VRRP, func(o VRRP) bool { return o.From == v.From && o.VRID == v.VRID && o.Interface == name })
				if !same && len(f.VRRP) < maxPackets {
					f.VRRP = append(f.VRRP, v)
				}
			})
			if err != nil {
				failed("VRRP on "+name, err)
			}
		})
	}
	wg.Wait()
	slices.SortFunc(f.VRRP, func(a, b VRRP) int { return a.From.Compare(b.From) })
	slices.Sort(f.Unknown)
}

// onlyVRRP is a packet filter for IPv4 packets of that protocol: load byte 9; accept if it is 112.
var onlyVRRP = []unix.SockFilter{{Code: 0x30, K: 9}, {Code: 0x15, Jf: 1, K: protoVRRP}, {Code: 0x06, K: 0xffff}, {Code: 0x06, K: 0}}

// capture calls back for each packet of one protocol on the interface until ctx ends. begin, if set, runs at the same
// time.
func capture(ctx context.Context, ifi *net.Interface, proto uint16, filter []unix.SockFilter, begin func(fd int), take func([]byte)) error {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if filter != nil {
		if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}); err != nil {
			return err
		}
		// No program on this host has joined VRRP's group. Without this option the interface may drop the frames.
		group := unix.PacketMreq{Ifindex: int32(ifi.Index), Type: unix.PACKET_MR_ALLMULTI}
		if err := unix.SetsockoptPacketMreq(fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, &group); err != nil {
			return err
		}
	}
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 100_000}); err != nil {
		return err
	}
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: htons(proto), Ifindex: ifi.Index}); err != nil {
		return err
	}
	var wg sync.WaitGroup
	if begin != nil {
		wg.Go(func() { begin(fd) })
	}
	b := make([]byte, 2048)
	for ctx.Err() == nil {
		n, _, err := unix.Recvfrom(fd, b, 0)
		switch err {
		case nil:
			take(b[:n])
		case unix.EAGAIN, unix.EINTR:
		default:
			wg.Wait()
			return err
		}
	}
	wg.Wait()
	return nil
}

// probe asks for each IPv4 VIP several times before ctx ends.
func probe(ctx context.Context, fd int, ifi *net.Interface, vips []netip.Addr) {
	if len(ifi.HardwareAddr) != 6 {
		return
	}
	to := unix.SockaddrLinklayer{Protocol: htons(unix.ETH_P_ARP), Ifindex: ifi.Index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
	vips = slices.DeleteFunc(slices.Clone(vips), netip.Addr.Is6)
	gap := probeGap
	if end, ok := ctx.Deadline(); ok {
		gap = min(gap, time.Until(end)/time.Duration(len(vips)+1)) // each is asked for at least once
	}
	for _, vip := range slices.Repeat(vips, probes) {
		unix.Sendto(fd, arpProbe(ifi.HardwareAddr, vip), 0, &to) // after an error, the next one may get through
		select {
		case <-ctx.Done():
			return
		case <-time.After(gap):
		}
	}
}

func htons(n uint16) uint16 { return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, n)) }
